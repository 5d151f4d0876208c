"""Write predicted masks as an RT Structure Set, for planning systems."""

from __future__ import annotations

import colorsys
import math
import warnings
from collections.abc import Iterable, Iterator
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from pydicom import uid
from pydicom.dataset import Dataset, FileMetaDataset

from fedward_import.dicom.attributes import read_attributes
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.geometry import Floats, axes_of
from fedward_import.dicom.results import (
    PURPOSE,
    Algorithm,
    files_by_series,
    frame_of_reference,
    frame_reference,
    item,
    new_series,
    study_of,
)
from fedward_import.dicom.series import Slice
from fedward_import.dicom.stacks import Stack

_LEVEL = 0.52
"""The contour level at which masks are traced, so that outlines run just inside the pixels' edges.

Readers that test the centres of pixels then get the same mask as those that round each point to a pixel.
"""
_BESIDE_CENTRES = 0.25
"""How far the cut to a hole runs from the centres of its pixels, because readers differ about a centre on a line."""
_STUDY_CLASS = "1.2.840.10008.3.1.2.3.1"
"""Detached Study Management, which planning systems expect in the reference to a study."""


def write_rtstruct(
    path: Path, stack: Stack, masks: Iterable[tuple[str, NDArray[np.bool_]]], algorithm: Algorithm
) -> None:
    """Write one region for each name and mask (X, Y, Z) on the stack's grid. Masks may overlap or be empty.

    Raises:
        DicomError: the scan is a 2D image without a position.
    """
    if stack.series.is_picture:
        raise DicomError("an image without a position can have no RT Structure Set; use its DICOM-SEG")
    frame = frame_of_reference(stack)
    # pydicom warns of invalid values of the source, which must stay as they are to identify it.
    with warnings.catch_warnings(action="ignore"):
        source = read_attributes(stack.slices[0].header.source)
        file = item(
            **study_of(source, stack),
            **new_series(algorithm, "StructureSet"),
            SOPClassUID=uid.RTStructureSetStorage,
            Modality="RTSTRUCT",
            SeriesNumber=9001,
            OperatorsName="",
            StructureSetLabel="RESEARCH_ONLY",
            StructureSetName=PURPOSE,
            ApprovalStatus="UNAPPROVED",
            FrameOfReferenceUID=frame,
            PositionReferenceIndicator=source.text("PositionReferenceIndicator"),
            StructureSetROISequence=[],
            ROIContourSequence=[],
            RTROIObservationsSequence=[],
        )
        series = [
            item(SeriesInstanceUID=series_uid, ContourImageSequence=images)
            for series_uid, images in files_by_series(stack.slices).items()
        ]
        study = item(
            ReferencedSOPClassUID=_STUDY_CLASS,
            ReferencedSOPInstanceUID=file.StudyInstanceUID,
            RTReferencedSeriesSequence=series,
        )
        file.ReferencedFrameOfReferenceSequence = [item(FrameOfReferenceUID=frame, RTReferencedStudySequence=[study])]
        for name, mask in masks:
            _add_region(file, name, list(_contours(stack, mask)), algorithm)
        # With explicit value representations, a contour could not exceed 64 KiB.
        file.file_meta = FileMetaDataset(item(TransferSyntaxUID=uid.ImplicitVRLittleEndian))
        file.save_as(path, enforce_file_format=True)


def _add_region(file: Dataset, name: str, contours: list[Dataset], algorithm: Algorithm) -> None:
    number = len(file.StructureSetROISequence) + 1
    region = item(
        ROINumber=number,
        ROIName=name[:64],
        ReferencedFrameOfReferenceUID=file.FrameOfReferenceUID,
        ROIGenerationAlgorithm="AUTOMATIC",
        ROIGenerationDescription=algorithm.name,
    )
    outlines = item(ReferencedROINumber=number, ROIDisplayColor=_colour(number))
    if contours:
        outlines.ContourSequence = contours
    # Whether a region is a target or an organ at risk is the planner's decision.
    observation = item(ObservationNumber=number, ReferencedROINumber=number, RTROIInterpretedType="", ROIInterpreter="")
    file.StructureSetROISequence.append(region)
    file.ROIContourSequence.append(outlines)
    file.RTROIObservationsSequence.append(observation)


def _colour(number: int) -> list[int]:
    """Return red, green and blue; the golden angle keeps the hues of any number of regions apart."""
    return [round(255 * part) for part in colorsys.hsv_to_rgb(137.5 / 360 * (number - 1) % 1, 0.8, 1)]


def _contours(stack: Stack, mask: NDArray[np.bool_]) -> Iterator[Dataset]:
    slices = stack.layout.to_slices(mask)
    for index in np.flatnonzero(slices.any(axis=(0, 1))):
        each = stack.slices[index]
        for outline in _outlines(slices[:, :, index]):
            yield item(
                ContourImageSequence=[frame_reference(each)],
                ContourGeometricType="CLOSED_PLANAR",
                NumberOfContourPoints=len(outline),
                ContourData=[f"{value:.5f}" for value in _in_patient(outline, each).ravel()],
            )


def _outlines(pixels: NDArray[np.bool_]) -> Iterator[Floats]:
    """Yield the corners (N, 2) of one outline for each island, which includes its holes."""
    from skimage.measure import find_contours  # slow to load, and only installed for prediction

    columns = np.flatnonzero(pixels.any(axis=1))
    rows = np.flatnonzero(pixels.any(axis=0))
    box = np.pad(pixels[columns[0] : columns[-1] + 1, rows[0] : rows[-1] + 1], 1)
    traced = [closed[:-1] for closed in find_contours(box.astype(float), _LEVEL)]
    for outline in _with_keyholes(traced, box):
        points = outline + np.array([columns[0] - 1, rows[0] - 1])
        before = points - np.roll(points, 1, axis=0)
        after = np.roll(before, -1, axis=0)
        is_corner = np.abs(before[:, 0] * after[:, 1] - before[:, 1] * after[:, 0]) > 1e-9
        yield points[is_corner]


def _with_keyholes(traced: list[Floats], pixels: NDArray[np.bool_]) -> Iterator[Floats]:
    """Join each hole to the next outline on its left by a cut without width (PS3.3 C.8.8.6.3), and yield the islands.

    Some readers would fill a hole that is a contour of its own. `traced` has a point on each edge between a marked
    and an unmarked pixel.
    """
    detours: dict[tuple[int, int], list[list[float]]] = {}
    # From right to left, because a cut may end at another hole.
    for outline in sorted(traced, key=lambda outline: -outline[:, 0].min()):
        points = []
        for point in np.roll(outline, -outline[:, 0].argmin(), axis=0).tolist():
            points.append(point)
            if detour := detours.pop(_edge_at(*point), None):
                points += [*detour, point]
        leftmost = points[0]
        column = math.floor(leftmost[0])
        row = round(leftmost[1])
        is_hole = pixels[column, row]
        if is_hole:
            start = int(np.flatnonzero(~pixels[:column, row])[-1]) + 1
            cut = [[each, row + _BESIDE_CENTRES] for each in sorted({start, column})]
            detours[_edge_at(start - 0.5, row)] = [*cut, *points, leftmost, *reversed(cut)]
        else:
            yield np.array(points)


def _edge_at(column: float, row: float) -> tuple[int, int]:
    """Identify the edge between two pixels on which a point lies, by its position in half pixels."""
    return round(2 * column), round(2 * row)


def _in_patient(outline: Floats, each: Slice) -> Floats:
    """Convert an outline's pixel coordinates (N, 2) on a slice to DICOM patient coordinates (N, 3).

    The slice's own position and orientation are used, so that the points lie exactly in its plane.
    """
    frame = each.frame
    steps = axes_of(frame.orientation)[:2] * np.array([[frame.spacing[1]], [frame.spacing[0]]])
    return np.asarray(outline @ steps + frame.position)
