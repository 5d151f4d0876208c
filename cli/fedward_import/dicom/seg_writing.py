"""Write predicted masks as a binary DICOM-SEG.

Its frames are the planes of the label map. Those are the scan's slices, unless these are tilted or unevenly spaced:
readers would build no volume from such frames, or one with gaps.

highdicom's writer refuses sources without a frame of reference or other attributes that anonymisers remove.
"""

from __future__ import annotations

import math
import warnings
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
from pydicom import uid
from pydicom.dataset import Dataset, FileMetaDataset
from pydicom.tag import Tag
from pydicom.valuerep import format_number_as_ds

from fedward_imaging.io.grids import LPS_TO_RAS
from fedward_import.dicom.attributes import Attributes, read_attributes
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
from fedward_import.dicom.stacks import Stack

_TISSUE = ("85756007", "SCT", "Tissue")


class _Bits:
    """Packs binary masks, frame by frame, into the pixel data of a DICOM-SEG, with one bit for each pixel.

    The DICOM standard requires that frames follow each other without padding, so a frame may start within a byte.
    """

    def __init__(self) -> None:
        self._packed: list[bytes] = []
        self._rest = np.empty(0, bool)

    def add(self, frame: NDArray[np.bool_]) -> None:
        bits = np.concatenate([self._rest, frame.ravel(order="F")])
        whole = len(bits) // 8 * 8
        self._packed.append(np.packbits(bits[:whole], bitorder="little").tobytes())
        self._rest = bits[whole:]

    def __bytes__(self) -> bytes:
        return b"".join([*self._packed, np.packbits(self._rest, bitorder="little").tobytes()])


def write_seg(path: Path, stack: Stack, masks: Iterable[tuple[str, NDArray[np.bool_]]], algorithm: Algorithm) -> None:
    """Write a DICOM-SEG file for the scan `stack`, with a segment for each name and mask (X, Y, Z) in `masks`.

    The masks lie on the scan's grid, and may overlap or be empty.
    """
    segments = []
    frames = []
    bits = _Bits()
    shape = (*stack.layout.size, 1) if stack.series.is_picture else stack.grid.shape
    taken = np.zeros(shape, bool, order="F")
    overlap = False
    # pydicom warns of invalid values of the source, which must stay as they are to identify it.
    with warnings.catch_warnings(action="ignore"):
        for number, (name, mask) in enumerate(masks, 1):
            segments.append(_segment(number, name, algorithm))
            slices = stack.layout.to_slices(mask) if stack.series.is_picture else mask
            # An empty segment gets one frame, because a SEG without frames is invalid.
            for index in np.flatnonzero(slices.any(axis=(0, 1))).tolist() or [0]:
                frame = slices[:, :, index]
                overlap = overlap or bool((taken[:, :, index] & frame).any())
                taken[:, :, index] |= frame
                bits.add(frame)
                frames.append(_frame(number, index, stack))

        source = read_attributes(stack.slices[0].header.source)
        seg = item(**_study(source, stack), **_series(algorithm), **_image(source, shape), **_space(source, stack))
        seg.SegmentSequence = segments
        seg.SegmentsOverlap = "YES" if overlap else "NO"
        seg.NumberOfFrames = len(frames)
        seg.PerFrameFunctionalGroupsSequence = frames
        seg.add_new("PixelData", "OB", bytes(bits))
        seg.file_meta = FileMetaDataset(item(TransferSyntaxUID=uid.ExplicitVRLittleEndian))
        seg.save_as(path, enforce_file_format=True)


def _code(value: str, scheme: str, meaning: str) -> list[Dataset]:
    return [item(CodeValue=value, CodingSchemeDesignator=scheme, CodeMeaning=meaning)]


def _decimals(values: Sequence[float]) -> list[str]:
    return [format_number_as_ds(float(value)) for value in values]


def _study(source: Attributes, stack: Stack) -> dict[str, Any]:
    series = [
        item(SeriesInstanceUID=series_uid, ReferencedInstanceSequence=images)
        for series_uid, images in files_by_series(stack.slices).items()
    ]
    body_part = {"BodyPartExamined": part} if (part := source.text("BodyPartExamined")) else {}
    return study_of(source, stack) | body_part | {"ReferencedSeriesSequence": series}


def _series(algorithm: Algorithm) -> dict[str, Any]:
    return new_series(algorithm, "Content") | {
        "SOPClassUID": uid.SegmentationStorage,
        "Modality": "SEG",
        "SeriesNumber": 9000,
        "ContentLabel": "RESEARCH_ONLY",
        "ContentDescription": PURPOSE,
        "ContentCreatorName": "",
        "ContentQualification": "RESEARCH",
    }


def _image(source: Attributes, shape: tuple[int, ...]) -> dict[str, Any]:
    return {
        "ImageType": ["DERIVED", "PRIMARY"],
        "SegmentationType": "BINARY",
        "Columns": shape[0],
        "Rows": shape[1],
        "SamplesPerPixel": 1,
        "PhotometricInterpretation": "MONOCHROME2",
        "PixelRepresentation": 0,
        "BitsAllocated": 1,
        "BitsStored": 1,
        "HighBit": 0,
        "LossyImageCompression": "01" if source.text("LossyImageCompression") == "01" else "00",
    }


def _space(source: Attributes, stack: Stack) -> dict[str, Any]:
    """Return the attributes of a DICOM-SEG that give its frames' common spacing and orientation, and their ordering."""
    organization = uid.generate_uid(None)

    def dimension(keyword: str, group: str) -> Dataset:
        return item(
            DimensionOrganizationUID=organization, DimensionIndexPointer=Tag(keyword), FunctionalGroupPointer=Tag(group)
        )

    frame = stack.slices[0].frame
    shared = Dataset()
    dimensions = [dimension("ReferencedSegmentNumber", "SegmentIdentificationSequence")]
    space: dict[str, Any] = {
        "SharedFunctionalGroupsSequence": [shared],
        "DimensionOrganizationSequence": [item(DimensionOrganizationUID=organization)],
        "DimensionIndexSequence": dimensions,
    }
    if stack.series.is_picture:
        return space | {"PatientOrientation": source.text("PatientOrientation")}

    step = _decimals([round(float(np.linalg.norm(stack.grid.affine[:, 2])), 6)])
    measures = item(PixelSpacing=_decimals(frame.spacing), SliceThickness=step, SpacingBetweenSlices=step)
    shared.PixelMeasuresSequence = [measures]
    shared.PlaneOrientationSequence = [item(ImageOrientationPatient=_decimals(frame.orientation))]
    dimensions.append(dimension("ImagePositionPatient", "PlanePositionSequence"))
    return space | {
        "FrameOfReferenceUID": frame_of_reference(stack),
        "PositionReferenceIndicator": source.text("PositionReferenceIndicator"),
    }


def _segment(number: int, name: str, algorithm: Algorithm) -> Dataset:
    identification = item(
        AlgorithmFamilyCodeSequence=_code("123110", "DCM", "Artificial Intelligence"),
        AlgorithmName="Fedward",
        AlgorithmVersion=algorithm.digest,
    )
    return item(
        SegmentNumber=number,
        SegmentLabel=name[:64],
        SegmentDescription=name,
        SegmentAlgorithmType="AUTOMATIC",
        SegmentAlgorithmName=algorithm.name,
        SegmentationAlgorithmIdentificationSequence=[identification],
        SegmentedPropertyCategoryCodeSequence=_code(*_TISSUE),
        SegmentedPropertyTypeCodeSequence=_code(*_TISSUE),
        RecommendedDisplayCIELabValue=_colour(number),
    )


def _colour(number: int) -> list[int]:
    """Return the display colour of the segment with this number, as DICOM's three 16-bit CIELab values.

    The hue advances by the golden angle from one segment to the next, so that any number of segments differ in colour.
    """
    hue = math.radians(30 + 137.5 * (number - 1))
    return [round(0.65 * 0xFFFF), *(round((128 + 55 * part) * 257) for part in (math.cos(hue), math.sin(hue)))]


def _frame(number: int, index: int, stack: Stack) -> Dataset:
    """Describe the frame of a segment on the plane `index` of the grid. Its source is the nearest slice."""
    layout = stack.layout
    nearest = int(layout.nearest_slices()[index])
    each = stack.slices[nearest]
    is_on_slice = layout.grid.shape[:2] == layout.size and layout.corners[nearest, 2] == index
    image = frame_reference(each)
    image.SpatialLocationsPreserved = "YES" if is_on_slice or stack.series.is_picture else "NO"
    image.PurposeOfReferenceCodeSequence = _code("121322", "DCM", "Source image for image processing operation")
    derivation = item(SourceImageSequence=[image], DerivationCodeSequence=_code("113076", "DCM", "Segmentation"))
    frame = item(
        DerivationImageSequence=[derivation],
        SegmentIdentificationSequence=[item(ReferencedSegmentNumber=number)],
    )
    if stack.series.is_picture:
        frame.FrameContentSequence = [item(DimensionIndexValues=[number])]
    else:
        frame.FrameContentSequence = [item(DimensionIndexValues=[number, index + 1])]
        on_grid = (LPS_TO_RAS @ layout.grid.affine @ [0, 0, index, 1])[:3].round(6).tolist()
        position = each.frame.position if layout.is_regular else on_grid
        frame.PlanePositionSequence = [item(ImagePositionPatient=_decimals(position))]
    return frame
