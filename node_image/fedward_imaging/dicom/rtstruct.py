"""Read the contours of an RTSTRUCT, and fill them by the even-odd rule at the centres of pixels."""

from __future__ import annotations

from collections import defaultdict

import numpy as np

from fedward_imaging.dicom.attributes import Attributes
from fedward_imaging.dicom.errors import CUT_SHORT, DicomError
from fedward_imaging.dicom.geometry import Floats, Layout, group_depths
from fedward_imaging.dicom.pixels import MOST_PIXELS
from fedward_imaging.dicom.references import REFERENCED, References, images_of, uids
from fedward_imaging.dicom.sections import (
    SAME_PLANE_MM,
    Drawing,
    Section,
    plane_gaps,
    slice_affine,
    slice_at,
    widest_gap,
)
from fedward_imaging.dicom.stacks import Stack
from fedward_imaging.io.grids import Affine, affine_of

_CLOSED = ("CLOSED_PLANAR", "CLOSEDPLANAR_XOR", "INTERPOLATED_PLANAR")
_FLAT_MM = 0.25
_THICKEST_SLICE_MM = 10.5


class RtStruct:
    """An RTSTRUCT file. Regions of the same name are one structure; points, lines and undrawn regions are none."""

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
        for region in regions:
            number = region.integer("ROINumber")
            if any(map(_is_closed, self._contours[number])):
                self._regions[region.text("ROIName") or f"ROI {number}"].append(region)
        self.names = tuple(self._regions)
        self.is_automatic = {region.text("ROIGenerationAlgorithm") for region in regions} == {"AUTOMATIC"}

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
        self._has_several_frames = len(frames) > 1 or len(uids(regions, "ReferencedFrameOfReferenceUID")) > 1

    def drawn_on(self, name: str) -> list[frozenset[tuple[str, int]]]:
        """Return the source images of each contour of a structure."""
        numbers = [region.integer("ROINumber") for region in self._regions[name]]
        return [images_of(each.items("ContourImageSequence")) for number in numbers for each in self._contours[number]]

    def draw(self, name: str, stack: Stack) -> Drawing:
        """Fill the contours of a structure."""
        if stack.series.is_radiograph:
            raise DicomError("contours cannot be placed on a radiograph; export them as a DICOM-SEG")
        frames = uids(self._regions[name], "ReferencedFrameOfReferenceUID")
        if self._has_several_frames and frames - {stack.series.info.frame_of_reference}:
            raise DicomError("a structure lies in another frame of reference than the scan; it needs registration")
        sections = []
        notes: tuple[str, ...] = ()
        for region in self._regions[name]:
            contours = self._contours[region.integer("ROINumber")]
            if not all(map(_is_closed, contours)):
                notes = ("open contours of a structure were left out",)
            sections += _sections(_polygons(contours), stack.layout)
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
            notes += ("the contours of a structure skip slices; if it is solid, interpolate it before the export",)
        return Drawing(sections, spacing, is_coarse, notes)


def _is_closed(contour: Attributes) -> bool:
    return contour.text("ContourGeometricType").upper() in _CLOSED


def _polygons(contours: list[Attributes]) -> list[Floats]:
    """Return closed contours as homogeneous columns, without repeats, which would cancel each other."""
    polygons = {}
    for contour in filter(_is_closed, contours):
        numbers = contour.numbers("ContourData")
        count, rest = divmod(len(numbers), 3)
        # Writers differ in whether they count a repeated first point.
        if rest or count < contour.integer("NumberOfContourPoints") - 1:
            raise DicomError("a contour lacks points; export the RTSTRUCT again, with implicit VR if it is long")
        if count >= 3:
            polygons[numbers] = np.vstack([np.reshape(numbers, (count, 3)).T, np.ones(count)])
    return list(polygons.values())


def _sections(polygons: list[Floats], layout: Layout) -> list[Section]:
    by_slice = defaultdict(list)
    for polygon in polygons:
        by_slice[slice_at(polygon, layout)].append(polygon)
    if None not in by_slice:
        return [_fill(found, slice_affine(layout, index)) for index, found in by_slice.items() if index is not None]
    affine = _drawing_plane(polygons, layout)
    depths = np.array([np.linalg.solve(affine, polygon)[2].mean() for polygon in polygons])
    sections = []
    for group in group_depths(depths, SAME_PLANE_MM):
        moved = affine.copy()
        moved[:, 3] += depths[group[0]] * affine[:, 2]
        sections.append(_fill([polygons[index] for index in group], moved))
    return sections


def _drawing_plane(polygons: list[Floats], layout: Layout) -> Affine:
    """Return a raster parallel to all contours: the scan's own, or else a finer one."""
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


def _fill(polygons: list[Floats], affine: Affine) -> Section:
    """Mark the pixels that have an odd number of edges to their left, which also cuts out holes."""
    outlines = [np.round(np.linalg.solve(affine, polygon)[:2].T, 9) for polygon in polygons]
    starts = np.vstack(outlines)
    ends = np.vstack([np.roll(outline, -1, axis=0) for outline in outlines])
    corner = np.floor(starts.min(axis=0))
    size = np.ceil(starts.max(axis=0)) - corner + 2
    if max(size.prod(), np.abs(ends - starts).sum()) > MOST_PIXELS:
        raise DicomError("a contour is far larger than its scan; export the RTSTRUCT again")
    starts -= corner
    ends -= corner

    first_rows = np.ceil(np.minimum(starts[:, 1], ends[:, 1])).astype(int)
    counts = np.ceil(np.maximum(starts[:, 1], ends[:, 1])).astype(int) - first_rows
    edges = np.repeat(np.arange(len(starts)), counts)  # one entry for each row that an edge crosses
    earlier = np.cumsum(counts) - counts
    rows = first_rows[edges] + np.arange(len(edges)) - earlier[edges]
    across, down = (ends - starts)[edges].T
    columns = starts[edges, 0] + (rows - starts[edges, 1]) * across / down
    crossings = np.zeros(size.astype(int), bool)
    np.logical_xor.at(crossings, (np.ceil(columns - 1e-9).astype(int), rows), True)

    moved = affine.copy()
    moved[:, 3] = affine @ [*corner, 0, 1]
    return Section(np.logical_xor.accumulate(crossings, axis=0), moved)
