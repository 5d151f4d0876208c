"""The warnings about a single scan, for checks and predictions."""

from fedward_protocol.findings import Code

FINDINGS = {
    Code.VALUES_FILLED: (
        "images contain NaN or infinity; NaN is read as background, and infinity as the most extreme value",
        "If these voxels lie inside the body, export the images again.",
    ),
    Code.QFORM_USED: (
        "a NIfTI sform contradicts the file's voxel size or the case's other files, so the qform was used",
        "Check the spacing and that the labels fit the images, and give both the right sform.",
    ),
    Code.VOXEL_SIZE_ASSUMED: (
        "a NIfTI header has different voxel sizes in its sform and in pixdim; the one that is not 1 × 1 × 1 was used",
        "Check the spacing. Programs differ in how they read such files, so write the right size into both fields.",
    ),
    Code.CHANNEL_PADDED: (
        "a resampled channel covers only a part of the scan, and the rest of it was filled with background",
        "If its field of view is smaller by design, no action is needed. Otherwise export all of its slices.",
    ),
    Code.LABEL_OUTSIDE_CHANNEL: (
        "a label reaches beyond the field of view of a channel, which was filled with background there",
        "Check that the channel has all of its slices and the right position, or set these cases aside.",
    ),
    Code.LABEL_CUT_OFF: (
        "a label reaches beyond the grid onto which its mask was resampled, and was cut off there",
        'Check the position of the mask, or give "resampleTo" the channel on which it was drawn.',
    ),
    Code.EXIF_APPLIED: (
        "images and their masks differ in EXIF orientation; each is read as an image viewer would show it",
        "Check that the masks line up with the images, and save both upright.",
    ),
    Code.COLOUR_DROPPED: (
        "colour images are read as greyscale",
        "To use the colours, set data.modalities to [red, green, blue].",
    ),
    Code.LABEL_COVERS_MOST: (
        "a label covers most of the scan and its border; the value 0 is read as background, whatever its name",
        "If these masks are inverted, invert them. If all masks use a different background value, declare it under "
        '"labels" in dataset.json, as in {"background": 255, "lesion": 0}.',
    ),
    Code.LESION_ABSENT: (
        "cases have no mask, or no lesion in their mask, so they are left out of training and evaluation",
        "If these scans show a lesion, segment it.",
    ),
    Code.SEVERAL_LESIONS: (
        "a mask has several connected components, and only the largest is classified",
        (
            "If the class refers to a smaller lesion, erase the others. To classify every lesion, give each its own "
            "mask and copy of the scan."
        ),
    ),
    Code.SEGMENTS_ABSENT: (
        "segmentations have no segment for some labels, which count as not present in those scans",
        'Check the names of the segments. If they are right, set "missingMasks": "empty" in dataset.json.',
    ),
}
"""The message and the remedy of each warning that reading a case can give, by the warning's code."""
