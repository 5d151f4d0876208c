"""The warnings about a single scan, for checks and predictions."""

from fedward_protocol.datasets.notices import NoticeCode

FINDINGS = {
    NoticeCode.VALUES_FILLED: (
        "images hold NaN or infinity; NaN is read as background, and infinity as the most extreme value",
        "If these voxels lie inside the body, export the images again.",
    ),
    NoticeCode.QFORM_USED: (
        "files of a case differ in their NIfTI sform, and were matched by the qform",
        "Check that the labels fit the images, and give both the same sform.",
    ),
    NoticeCode.EXIF_APPLIED: (
        "pictures and their labels differ in EXIF orientation; each is read as a viewer shows it",
        "Check that the labels fit the pictures, and save both upright.",
    ),
    NoticeCode.COLOUR_DROPPED: (
        "colour pictures are read as grey",
        "To use the colours, set data.modalities to [red, green, blue].",
    ),
    NoticeCode.LABEL_COVERS_MOST: (
        "a label covers most of the scan and its border; the value 0 is read as background, whatever its name",
        'If these masks are inverted, invert them. If all have another background, give its value under "labels" in '
        'dataset.json, as in {"background": 255, "lesion": 0}.',
    ),
    NoticeCode.SEGMENTS_ABSENT: (
        "segmentations have no segment for some labels, which count as not present in those scans",
        'Check the names of the segments. If they are right, set "missingMasks": "empty" in dataset.json.',
    ),
}
"""The message and the remedy of each warning that reading a case can give, by the warning's code."""
