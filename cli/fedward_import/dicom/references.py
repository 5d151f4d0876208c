"""The images that a SEG or RTSTRUCT was drawn on."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TypeAlias

from fedward_import.dicom.attributes import Attributes
from fedward_import.dicom.series import Series

UNRELATED, SAME_FRAME_OF_REFERENCE, REFERENCED = range(3)

Images: TypeAlias = frozenset[tuple[str, int]]
"""The UID and the frame's index of each image."""


@dataclass(frozen=True, slots=True)
class References:
    """The UIDs of the series, images and frames of reference by which a SEG or RTSTRUCT refers to its scan.

    Any of the three kinds may be out of date, because an anonymiser may have changed only the scan's UIDs.
    """

    series_uids: frozenset[str]
    sop_uids: frozenset[str]
    frames_of_reference: frozenset[str]

    def match(self, series: Series) -> int:
        """Return how closely the SEG or RTSTRUCT is tied to a series.

        The result is REFERENCED (2) if it names the series or its images, SAME_FRAME_OF_REFERENCE (1), or UNRELATED
        (0).
        """
        if series.info.kind != "image":
            return UNRELATED
        if self.sop_uids & series.sop_uids:
            return REFERENCED
        if series.is_picture:  # the others of its series are other views
            return UNRELATED
        if series.series_uids & self.series_uids:
            return REFERENCED
        return SAME_FRAME_OF_REFERENCE if series.info.frame_of_reference in self.frames_of_reference else UNRELATED


def images_of(items: Iterable[Attributes]) -> Images:
    """Return the SOP Instance UID and the frame's index, from 0, of each image that these DICOM items reference."""
    return frozenset(
        (item.text("ReferencedSOPInstanceUID"), max(int(number) - 1, 0))
        for item in items
        for number in item.numbers("ReferencedFrameNumber") or (1,)
    )


def uids(items: Iterable[Attributes], keyword: str) -> frozenset[str]:
    """Collect the values of an attribute that are not empty."""
    return frozenset(item.text(keyword) for item in items) - {""}
