"""Tell a camera's images from screenshots and scanned documents, which DICOM stores in much the same way."""

from __future__ import annotations

from typing import Literal, TypeAlias

from fedward_import.dicom.attributes import Attributes

Origin: TypeAlias = Literal["camera", "capture", "screen", ""]
"""What a file's header says about the source of its image.

"camera" is a photograph, and "screen" a screenshot or a scanned document. A "capture" can be either, because programs
that wrap a JPEG in DICOM write the same header as those that save a window. It is "" for the modalities of scanners.
"""

PHOTOGRAPHS = frozenset({"OP", "XC", "DMS", "ES", "GM"})
"""The modalities of ophthalmic photography, external cameras, dermoscopy, endoscopy and general microscopy.

Slide microscopy (SM) is not among them: its single frames are overviews, and images of the label with the name.
"""

UNSPECIFIC_MODALITIES = frozenset({"OT", "SC", ""})
"""The modalities that say nothing about the device."""

_SCREEN_TYPES = frozenset({"SCREEN SAVE", "SCREEN_SAVE", "SCREENSHOT", "SCREEN SHOT", "SCREEN CAPTURE"})
_SCANNED_DOCUMENT = "SD"
_DOUBTFUL_CONVERSIONS = frozenset({"WSD", "SI", "DRW", "SYN"})
"""The values of ConversionType for a workstation, a scanned image, a drawing and a synthetic image."""


def read_origin(file: Attributes, class_name: str) -> Origin:
    """Return the origin of a file's image. `class_name` is the name of its SOP class."""
    modality = file.text("Modality").upper()
    conversion = file.text("ConversionType").upper()
    if modality not in PHOTOGRAPHS | UNSPECIFIC_MODALITIES:
        return ""
    if conversion == _SCANNED_DOCUMENT or not _SCREEN_TYPES.isdisjoint(file.words("ImageType")):
        return "screen"
    if modality in UNSPECIFIC_MODALITIES:
        return "capture"
    if "Secondary Capture" in class_name and conversion in _DOUBTFUL_CONVERSIONS:
        return "capture"
    return "camera"
