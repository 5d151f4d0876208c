"""The causes for which scans may not suit a model. An external site reports how many patients have each."""

from __future__ import annotations

from collections.abc import Mapping

from fedward_protocol.findings import Code

_EXPORT = "Export these scans again."
_CONVERT = "Convert these scans again from their DICOM."

CAUSES: Mapping[str, tuple[str, str]] = {
    Code.GEOMETRY_MISSING: ("have no geometry in their header", _CONVERT),
    Code.GEOMETRY_ASSUMED: (
        "have no position in their header, so their spacing and axes are assumed",
        "Check that they were converted in the same way as the training scans.",
    ),
    Code.SPACING_UNLIKE_TRAINING: ("have a spacing far from that of the training scans", "Check their headers."),
    Code.SIZE_UNLIKE_TRAINING: (
        "differ far from the training images in their size or their proportions",
        "Bring them to the view and the size of those images.",
    ),
    Code.VIEW_ASSUMED: (
        "are far larger or smaller than the training images, and were resized",
        "That is right if they show the same view. If they show more, cut them into tiles.",
    ),
    Code.INTENSITIES_UNLIKE_TRAINING: (
        "have intensities or colours unlike those of the training scans",
        "Check their modality and their unit.",
    ),
    Code.NOT_HOUNSFIELD: ("do not look like Hounsfield units", _CONVERT),
    Code.CHANNEL_CONSTANT: ("have a channel with a single value", _EXPORT),
    Code.CHANNEL_MISSING: ("lack a channel of the model", "If that channel was acquired, add its files."),
    Code.CHANNEL_COPIED: ("have the same image in two channels", "Give each channel its own file."),
    Code.SLICES_BLANK: ("have blank slices between others", _EXPORT),
    Code.VALUES_EXTREME: ("have extreme values, which reduce the contrast", _EXPORT),
    Code.SCAN_UNLIKE_TRAINING: (
        "are unlike the training scans",
        "Check their body part, modality and channels.",
    ),
}
"""By code, the end of a sentence that begins with "The scans", and the remedy.

Only these counts may leave a site. Add no cause that describes a label, such as the number of a mask's lesions.
"""
