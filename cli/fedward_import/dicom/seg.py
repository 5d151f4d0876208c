"""Read the segments of a DICOM-SEG: binary, fractional, or a label map."""

from __future__ import annotations

from collections import defaultdict
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.grids import Affine, affine_of
from fedward_import.dicom.attributes import Attributes, FunctionalGroups, functional_groups
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.frames import Frame, read_frame
from fedward_import.dicom.geometry import axes_of, depths_of
from fedward_import.dicom.pixels import Decoder, read_format
from fedward_import.dicom.references import Images, References, images_of, uids
from fedward_import.dicom.sections import Drawing, Section, plane_gaps, slice_affine, widest_gap
from fedward_import.dicom.stacks import Stack


class Seg:
    """Reads the masks of a DICOM-SEG file. Segments with the same label and type are merged into one structure."""

    def __init__(self, file: Attributes) -> None:
        self._file = file
        self._kind = file.text("SegmentationType")
        self._format = read_format(file)
        self._decoder = Decoder(file, self._format)
        self._groups = functional_groups(file)
        if len(self._groups) != self._format.frames:
            raise DicomError("a SEG does not describe each of its frames; export it again")
        self._owners = list(map(_segment_number, self._groups))
        segments = file.items("SegmentSequence")
        if self._kind == "LABELMAP":
            background = file.integer("PixelPaddingValue")
            segments = [segment for segment in segments if segment.integer("SegmentNumber") != background]
        elif set(self._owners) - {segment.integer("SegmentNumber") for segment in segments}:
            raise DicomError("a SEG has frames that belong to none of its segments; export it again")
        self._numbers = _numbers_by_name(segments)
        self.names = tuple(self._numbers)
        self.is_automatic = {segment.text("SegmentAlgorithmType") for segment in segments} == {"AUTOMATIC"}
        self.makers = {file.text("Manufacturer"), *(segment.text("SegmentAlgorithmName") for segment in segments)}

        images = file.items("ReferencedSeriesSequence", "ReferencedInstanceSequence")
        images = images or [image for groups in self._groups for image in _sources(groups)]
        self.references = References(
            uids(file.items("ReferencedSeriesSequence"), "SeriesInstanceUID"),
            uids(images, "ReferencedSOPInstanceUID"),
            uids([file], "FrameOfReferenceUID"),
        )

    def drawn_on(self, name: str) -> list[frozenset[tuple[str, int]]]:
        """Return the source images of each frame of a structure."""
        return [images_of(_sources(self._groups[index])) for index in self._indices(name)]

    def draw(self, name: str, stack: Stack, only: Images | None = None) -> Drawing:
        """Return the non-empty frames of the structure `name`, each with its position in space.

        With `only`, frames that were not drawn on one of those source images are left out.
        """
        numbers = self._numbers[name]
        sections = []
        for index in self._indices(name):
            if only is not None and only.isdisjoint(images_of(_sources(self._groups[index]))):
                continue
            pixels = self._marked(index, numbers).T
            if pixels.any() and (affine := self._affine(index, stack)) is not None:
                sections.append(_cropped(pixels, affine))
        if stack.series.is_picture or not all(frame.has_position for frame in self._frames):
            return Drawing(sections)
        declared = self._frames[0].declared_gap or self._frames[0].thickness
        gaps = plane_gaps(depths_of(self._frames))
        narrowest = float(gaps.min()) if len(gaps) else declared
        # Empty frames may be left out, so wide gaps alone do not show a wide spacing.
        spacing = declared if declared and narrowest > 1.9 * declared else narrowest
        # Writers copy the scan's thickness, which exceeds the spacing where slices overlap.
        of_scan = [(each.frame.thickness, each.frame.declared_gap) for each in stack.slices]
        is_own = declared > 0 and not np.isclose(of_scan, declared, rtol=0.01).any()
        return Drawing(sections, spacing, is_own and spacing > 1.5 * widest_gap(stack.layout))

    @cached_property
    def _frames(self) -> list[Frame]:
        return [read_frame(groups, index) for index, groups in enumerate(self._groups)]

    def _indices(self, name: str) -> list[int]:
        if self._kind == "LABELMAP":
            return list(range(len(self._groups)))
        return [index for index, number in enumerate(self._owners) if number in self._numbers[name]]

    def _marked(self, index: int, numbers: list[int]) -> NDArray[np.bool_]:
        stored = self._decoder.frame(index)
        if self._kind == "LABELMAP":
            return np.isin(stored, numbers)
        if self._kind == "FRACTIONAL":
            return stored >= self._threshold
        return stored.astype(bool)

    @cached_property
    def _threshold(self) -> float:
        # Some programs store masks of 0 and 1 as fractions of 255.
        is_binary = all(self._decoder.frame(index).max() <= 1 for index in range(self._format.frames))
        return 1 if is_binary else (self._file.integer("MaximumFractionalValue") or 255) / 2

    def _affine(self, index: int, stack: Stack) -> Affine | None:
        """Return the affine of a SEG frame, from its own position or else from that of its source image.

        The result is None if the frame was drawn on another 2D image than the one in `stack`.
        """
        frame = self._frames[index]
        if frame.has_position and frame.spacing and not stack.series.is_picture:
            steps = axes_of(frame.orientation) * np.array([[frame.spacing[1]], [frame.spacing[0]], [1]])
            return affine_of(steps, np.array(frame.position))
        images = _sources(self._groups[index])
        sources = images_of(images) or {(sop_uid, 0) for sop_uid in self.references.sop_uids}
        found = [at for at, each in enumerate(stack.slices) if (each.header.sop_uid, each.frame.index) in sources]
        if not found and stack.series.is_picture and len(self.references.sop_uids) > 1:
            return None
        is_moved = any(image.text("SpatialLocationsPreserved") in ("NO", "REORIENTED_ONLY") for image in images)
        if len(found) != 1 or is_moved or (self._format.columns, self._format.rows) != stack.layout.size:
            raise DicomError("a SEG has neither positions nor the pixels of its images; export it with its scan again")
        return slice_affine(stack.layout, found[0])


def _segment_number(groups: FunctionalGroups) -> int:
    return groups["SegmentIdentificationSequence"].integer("ReferencedSegmentNumber")


def _sources(groups: FunctionalGroups) -> list[Attributes]:
    return groups["DerivationImageSequence"].items("SourceImageSequence")


def _numbers_by_name(segments: list[Attributes]) -> dict[str, list[int]]:
    labelled: dict[str, dict[str, list[int]]] = defaultdict(lambda: defaultdict(list))
    for segment in segments:
        number = segment.integer("SegmentNumber")
        code = segment.first("SegmentedPropertyTypeCodeSequence")
        side = code.first("SegmentedPropertyTypeModifierCodeSequence")
        meaning = f"{side.text('CodeMeaning')} {code.text('CodeMeaning')}".strip()
        label = segment.text("SegmentLabel") or segment.text("SegmentDescription") or meaning or f"Segment {number}"
        labelled[label][meaning].append(number)
    return {
        label if len(meanings) == 1 else f"{label} ({meaning})": numbers
        for label, meanings in labelled.items()
        for meaning, numbers in meanings.items()
    }


def _cropped(pixels: NDArray[np.bool_], affine: Affine) -> Section:
    columns = np.flatnonzero(pixels.any(axis=1))
    rows = np.flatnonzero(pixels.any(axis=0))
    moved = affine.copy()
    moved[:, 3] = affine @ [columns[0], rows[0], 0, 1]
    return Section(pixels[columns[0] : columns[-1] + 1, rows[0] : rows[-1] + 1].copy(order="F"), moved)
