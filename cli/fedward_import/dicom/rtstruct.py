"""Read the contours of an RTSTRUCT, and place them on the planes of a scan."""

from __future__ import annotations

from collections import defaultdict

import numpy as np

from fedward_imaging.io.grids import Affine, affine_of
from fedward_import.dicom.attributes import Attributes
from fedward_import.dicom.errors import CUT_SHORT, DicomError
from fedward_import.dicom.geometry import Floats, Layout, group_depths
from fedward_import.dicom.outlines import fill, joins_centres
from fedward_import.dicom.references import REFERENCED, Images, References, images_of, uids
from fedward_import.dicom.sections import (
    SAME_PLANE_MM,
    Drawing,
    Section,
    plane_gaps,
    slice_affine,
    slice_at,
    widest_gap,
)
from fedward_import.dicom.stacks import Stack

_XOR = "CLOSEDPLANAR_XOR"
_CLOSED = ("CLOSED_PLANAR", _XOR, "INTERPOLATED_PLANAR")
_FLAT_MM = 0.25
_THICKEST_SLICE_MM = 10.5


class RtStruct:
    """The structures of an RTSTRUCT file. ROIs with the same name are one structure.

    An ROI that has only points or open lines is left out. So is an ROI without contours, unless all ROIs of the file
    were generated automatically: then it means that a program looked for the structure and found nothing.
    """

    def __init__(self, file: Attributes) -> None:
        if "ROIContourSequence" not in file:
            raise DicomError(CUT_SHORT)
        self._contours: dict[int, list[Attributes]] = defaultdict(list)
        for item in file.items("ROIContourSequence"):
            self._contours[item.integer("ReferencedROINumber")] += item.items("ContourSequence")
        regions = file.items("StructureSetROISequence")
        if len({region.integer("ROINumber") for region in regions}) < len(regions):
            raise DicomError("several structures of an RTSTRUCT have the same number; export it again")
        self._regions: dict[str, list[Attributes]] = defaultdict(list)
        self.is_automatic = {region.text("ROIGenerationAlgorithm") for region in regions} == {"AUTOMATIC"}
        self.makers = {file.text("Manufacturer"), *(region.text("ROIGenerationDescription") for region in regions)}
        for region in regions:
            number = region.integer("ROINumber")
            contours = self._contours[number]
            if any(map(_is_closed, contours)) or (self.is_automatic and not contours):
                self._regions[region.text("ROIName") or f"ROI {number}"].append(region)
        self.names = tuple(self._regions)

        frames = file.items("ReferencedFrameOfReferenceSequence")
        series = [
            item for frame in frames for item in frame.items("RTReferencedStudySequence", "RTReferencedSeriesSequence")
        ]
        images = [image for item in series for image in item.items("ContourImageSequence")]
        images = images or file.items("ROIContourSequence", "ContourSequence", "ContourImageSequence")
        self.references = References(
            uids(series, "SeriesInstanceUID"),
            uids(images, "ReferencedSOPInstanceUID"),
            uids(regions, "ReferencedFrameOfReferenceUID") | uids([file, *frames], "FrameOfReferenceUID"),
        )
        self._is_of_rt_utils = file.text("ManufacturerModelName") == "rt-utils"
        self._has_several_frames = len(frames) > 1 or len(uids(regions, "ReferencedFrameOfReferenceUID")) > 1

    def drawn_on(self, name: str) -> list[frozenset[tuple[str, int]]]:
        """Return the source images of each contour of a structure."""
        numbers = [region.integer("ROINumber") for region in self._regions[name]]
        return [images_of(each.items("ContourImageSequence")) for number in numbers for each in self._contours[number]]

    def draw(self, name: str, stack: Stack, only: Images | None = None) -> Drawing:
        """Fill the contours of the structure `name`, and return the resulting 2D masks for the volume `stack`.

        With `only`, just the contours that were drawn on one of these images are filled.
        """
        if stack.series.is_picture:
            raise DicomError("contours cannot be placed on an image without a position; export them as a DICOM-SEG")
        frames = uids(self._regions[name], "ReferencedFrameOfReferenceUID")
        if self._has_several_frames and frames - {stack.series.info.frame_of_reference}:
            raise DicomError("a structure lies in another frame of reference than the scan; it needs registration")
        drawn = [self._contours[region.integer("ROINumber")] for region in self._regions[name]]
        if only is not None:
            drawn = [[each for each in own if only & images_of(each.items("ContourImageSequence"))] for own in drawn]
        drawn = list(filter(None, drawn))
        if not drawn:
            return Drawing([])
        sections = []
        notes: tuple[str, ...] = ()
        for contours in drawn:
            own, remarks = self._fill(contours, stack)
            sections += own
            notes += remarks
        if not sections:
            raise DicomError("the contours of a structure enclose nothing; draw it again, or leave it out")

        gaps = plane_gaps(np.array([section.affine[:, 3] @ sections[0].affine[:, 2] for section in sections]))
        slice_gap = widest_gap(stack.layout)
        gaps = gaps[gaps <= max(_THICKEST_SLICE_MM, 2.5 * slice_gap)]  # wider ones lie between islands
        spacing = float(np.quantile(gaps, 0.5, method="lower")) if len(gaps) else 0
        skips_slices = len(gaps) > 1 and spacing > 1.5 * slice_gap
        is_coarse = skips_slices and self.references.match(stack.series) != REFERENCED
        if is_coarse:
            notes += ("a structure was drawn on thicker slices; each slice takes the nearest contour",)
        elif skips_slices:
            notes += (
                "the contours of a structure skip slices; if it is solid, interpolate it before the export, or, if all "
                'structures skip the same slices, add "emptySlices": "undrawn" to dataset.json',
            )
        return Drawing(sections, spacing, is_coarse, notes)

    def _fill(self, contours: list[Attributes], stack: Stack) -> tuple[list[Section], tuple[str, ...]]:
        """Fill the contours of one ROI, and return its 2D masks, one for each plane, with notes for the user."""
        polygons = _polygons(contours)
        notes: tuple[str, ...] = ()
        if self._is_of_rt_utils and self.references.match(stack.series) == REFERENCED:
            polygons, notes = _as_rt_utils_meant(polygons, stack.layout)
        if not all(map(_is_closed, contours)):
            notes += ("open contours of a structure were left out",)
        is_xor = any(contour.text("ContourGeometricType").upper() == _XOR for contour in contours)
        sections, has_crossing = _sections(polygons, stack.layout, is_xor)
        if has_crossing:
            notes += ("contours of a structure cross each other, and were joined",)
        return sections, notes


def _is_closed(contour: Attributes) -> bool:
    return contour.text("ContourGeometricType").upper() in _CLOSED


def _polygons(contours: list[Attributes]) -> list[Floats]:
    """Return each closed contour as a matrix (4, points) of homogeneous coordinates.

    A repeated contour is returned once, because two equal contours would cancel each other when they are filled.
    """
    polygons = {}
    for contour in filter(_is_closed, contours):
        numbers = contour.numbers("ContourData")
        count, rest = divmod(len(numbers), 3)
        # Writers differ in whether they count a repeated first point.
        if rest or count < contour.integer("NumberOfContourPoints") - 1:
            raise DicomError("a contour lacks points; export the RTSTRUCT again, with implicit VR if it is long")
        if count:
            polygons[numbers] = np.vstack([np.reshape(numbers, (count, 3)).T, np.ones(count)])
    return list(polygons.values())


def _as_rt_utils_meant(polygons: list[Floats], layout: Layout) -> tuple[list[Floats], tuple[str, ...]]:
    """Correct contours that the library rt-utils has misplaced, and return them with notes for the user.

    rt-utils exchanges the width and height of pixels, and its early versions round to whole millimetres. The points are
    moved back to the pixel centres that it traced, as its own reader does.
    """
    planes = _on_slices(polygons, layout)
    outlines = [(outline, affine) for found, affine in planes for outline in _in_pixels(found, affine)]
    if joins_centres([outline for outline, _ in outlines]):
        return polygons, ()
    width, height = np.linalg.norm(layout.grid.affine[:3, :2], axis=0)
    exchange = np.array([width / height, height / width])
    is_exchanged = joins_centres([outline * exchange for outline, _ in outlines])
    is_rounded = all(np.array_equal(polygon[:2], np.rint(polygon[:2])) for polygon in polygons)
    if not is_exchanged and not is_rounded:
        return polygons, ()
    moved = [affine[:, :2] @ np.rint(outline * exchange).T + affine[:, 3:] for outline, affine in outlines]
    note = "rt-utils has misplaced contours on pixels that are not square; they were moved back, so look at them"
    return moved, () if np.isclose(width, height, rtol=1e-3) else (note,)


def _sections(polygons: list[Floats], layout: Layout, is_xor: bool) -> tuple[list[Section], bool]:
    """Fill an ROI's contours, and return one 2D mask for each plane, and whether any contours cross each other."""
    planes = _on_slices(polygons, layout)
    is_traced = bool(planes) and all(joins_centres(_in_pixels(found, affine)) for found, affine in planes)
    if not is_traced:
        # Without the centres on them, points and lines enclose nothing. A repeat may run the other way.
        distinct = {frozenset(map(tuple, polygon.T.tolist())): polygon for polygon in polygons if polygon.shape[1] >= 3}
        if len(distinct) < len(polygons):
            polygons = list(distinct.values())
            planes = _on_slices(polygons, layout)
        if polygons and not planes:
            planes = _on_own_planes(polygons, layout)
    sections = []
    has_crossing = False
    for found, affine in planes:
        filled = fill(_in_pixels(found, affine), is_traced=is_traced, is_xor=is_xor)
        moved = affine.copy()
        moved[:, 3] = affine @ [*filled.corner, 0, 1]
        sections.append(Section(filled.pixels, moved))
        has_crossing = has_crossing or filled.has_crossing
    return sections, has_crossing


def _in_pixels(polygons: list[Floats], affine: Affine) -> list[Floats]:
    return [np.asarray(np.linalg.solve(affine, polygon)[:2].T, float) for polygon in polygons]


def _on_slices(polygons: list[Floats], layout: Layout) -> list[tuple[list[Floats], Affine]]:
    """Group contours by the scan's slice that they lie on, and return each group with that slice's affine.

    The result is empty if any contour lies on no slice.
    """
    by_slice = defaultdict(list)
    for polygon in polygons:
        index = slice_at(polygon, layout)
        if index is None:
            return []
        by_slice[index].append(polygon)
    return [(found, slice_affine(layout, index)) for index, found in by_slice.items()]


def _on_own_planes(polygons: list[Floats], layout: Layout) -> list[tuple[list[Floats], Affine]]:
    affine = _drawing_plane(polygons, layout)
    depths = np.array([np.linalg.solve(affine, polygon)[2].mean() for polygon in polygons])
    planes = []
    for group in group_depths(depths, SAME_PLANE_MM):
        moved = affine.copy()
        moved[:, 3] += depths[group[0]] * affine[:, 2]
        planes.append(([polygons[index] for index in group], moved))
    return planes


def _drawing_plane(polygons: list[Floats], layout: Layout) -> Affine:
    """Return the affine of a pixel grid that is parallel to all contours, on which they can be filled.

    That is the grid of the scan's slices or, for oblique contours, one with pixels a third as wide.
    """
    own = slice_affine(layout, 0)
    centred = np.hstack([polygon[:3] - polygon[:3].mean(axis=1, keepdims=True) for polygon in polygons])
    if np.abs(own[:3, 2] @ centred).max() <= SAME_PLANE_MM:
        return own
    normal, *directions = np.linalg.eigh(centred @ centred.T)[1].T
    if np.abs(normal @ centred).max() > _FLAT_MM:
        raise DicomError("the contours of a structure are not parallel; export it on the slices of its scan")
    normal = normal * np.sign(normal[np.abs(normal).argmax()])
    pixel = np.linalg.norm(own[:, :2], axis=0).min() / 3
    return affine_of(np.vstack([np.array(directions) * pixel, normal]), polygons[0][:3, 0])
