"""Write predicted masks as a binary DICOM-SEG on the slices of their scan.

highdicom's writer refuses sources without a frame of reference or other attributes that anonymisers remove.
"""

from __future__ import annotations

import math
import warnings
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
from pydicom import uid
from pydicom.dataset import Dataset, FileMetaDataset
from pydicom.tag import Tag
from pydicom.valuerep import format_number_as_ds

from fedward_imaging.dicom.attributes import Attributes, read_attributes
from fedward_imaging.dicom.headers import derived_uid
from fedward_imaging.dicom.series import Slice
from fedward_imaging.dicom.stacks import Stack

_COPIED = (
    *("PatientName", "PatientID", "PatientBirthDate", "PatientSex"),
    *("StudyDate", "StudyTime", "AccessionNumber", "ReferringPhysicianName"),
)
_COPIED_IF_SET = ("IssuerOfPatientID", "StudyDescription", "BodyPartExamined")
_IMAGE_CLASSES = {"CT": uid.CTImageStorage, "MR": uid.MRImageStorage, "PT": uid.PositronEmissionTomographyImageStorage}
_TISSUE = ("85756007", "SCT", "Tissue")


@dataclass(frozen=True, slots=True)
class Algorithm:
    """What made a segmentation: the version of Fedward, and the weights' SHA-256 in hexadecimal."""

    version: str
    digest: str


class _Bits:
    """Packs frames without padding between them, as the standard requires."""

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
    """Write one segment for each name and mask (X, Y, Z) on the stack's grid. Masks may overlap or be empty."""
    segments = []
    frames = []
    bits = _Bits()
    taken = np.zeros((*stack.layout.size, len(stack.slices)), bool, order="F")
    overlap = False
    # pydicom warns of invalid values of the source, which must stay as they are to identify it.
    with warnings.catch_warnings(action="ignore"):
        for number, (name, mask) in enumerate(masks, 1):
            segments.append(_segment(number, name, algorithm))
            slices = stack.layout.to_slices(mask)
            # An empty segment gets one frame, because a SEG without frames is invalid.
            for index in np.flatnonzero(slices.any(axis=(0, 1))).tolist() or [0]:
                frame = slices[:, :, index]
                overlap = overlap or bool((taken[:, :, index] & frame).any())
                taken[:, :, index] |= frame
                bits.add(frame)
                frames.append(_frame(number, index, stack))

        source = read_attributes(stack.slices[0].header.source)
        seg = _item(**_study(source, stack), **_series(algorithm), **_image(source, stack), **_space(source, stack))
        seg.SegmentSequence = segments
        seg.SegmentsOverlap = "YES" if overlap else "NO"
        seg.NumberOfFrames = len(frames)
        seg.PerFrameFunctionalGroupsSequence = frames
        seg.add_new("PixelData", "OB", bytes(bits))
        seg.file_meta = FileMetaDataset(_item(TransferSyntaxUID=uid.ExplicitVRLittleEndian))
        seg.save_as(path, enforce_file_format=True)


def _item(**attributes: Any) -> Dataset:
    item = Dataset()
    for keyword, value in attributes.items():
        setattr(item, keyword, value)
    return item


def _code(value: str, scheme: str, meaning: str) -> list[Dataset]:
    return [_item(CodeValue=value, CodingSchemeDesignator=scheme, CodeMeaning=meaning)]


def _decimals(values: Sequence[float]) -> list[str]:
    return [format_number_as_ds(float(value)) for value in values]


def _reference(each: Slice) -> Dataset:
    header = each.header
    sop_class = header.sop_class or _IMAGE_CLASSES.get(header.info.modality, uid.SecondaryCaptureImageStorage)
    return _item(ReferencedSOPClassUID=sop_class, ReferencedSOPInstanceUID=header.sop_uid)


def _study(source: Attributes, stack: Stack) -> dict[str, Any]:
    info = stack.series.info
    files = {each.header.sop_uid: each for each in stack.slices}
    images = [_reference(each) for each in files.values()]
    return {
        "SpecificCharacterSet": "ISO_IR 192",
        **{keyword: source.text(keyword) for keyword in (*_COPIED, *filter(source.text, _COPIED_IF_SET))},
        "StudyID": source.text("StudyID")[:16],
        "StudyInstanceUID": info.study_uid or derived_uid(f"study {info.series_uid}".encode()),
        "ReferencedSeriesSequence": [_item(SeriesInstanceUID=info.series_uid, ReferencedInstanceSequence=images)],
    }


def _series(algorithm: Algorithm) -> dict[str, Any]:
    now = datetime.now()
    return {
        "SOPClassUID": uid.SegmentationStorage,
        "SOPInstanceUID": uid.generate_uid(None),
        "SeriesInstanceUID": uid.generate_uid(None),
        "Modality": "SEG",
        "SeriesNumber": 9000,
        "InstanceNumber": 1,
        "SeriesDescription": "Automatic segmentation, for research only",
        "ContentLabel": "RESEARCH_ONLY",
        "ContentDescription": "Automatic segmentation, not for diagnosis or treatment",
        "ContentCreatorName": "",
        "ContentQualification": "RESEARCH",
        **dict.fromkeys(("SeriesDate", "ContentDate"), f"{now:%Y%m%d}"),
        **dict.fromkeys(("SeriesTime", "ContentTime"), f"{now:%H%M%S}"),
        "Manufacturer": "Fedward",
        "ManufacturerModelName": "fedward predict",
        "DeviceSerialNumber": algorithm.digest,
        "SoftwareVersions": algorithm.version,
    }


def _image(source: Attributes, stack: Stack) -> dict[str, Any]:
    return {
        "ImageType": ["DERIVED", "PRIMARY"],
        "SegmentationType": "BINARY",
        "Columns": stack.layout.size[0],
        "Rows": stack.layout.size[1],
        "SamplesPerPixel": 1,
        "PhotometricInterpretation": "MONOCHROME2",
        "PixelRepresentation": 0,
        "BitsAllocated": 1,
        "BitsStored": 1,
        "HighBit": 0,
        "LossyImageCompression": "01" if source.text("LossyImageCompression") == "01" else "00",
    }


def _space(source: Attributes, stack: Stack) -> dict[str, Any]:
    """Describe the geometry that all frames share, and their order."""
    organization = uid.generate_uid(None)

    def dimension(keyword: str, group: str) -> Dataset:
        return _item(
            DimensionOrganizationUID=organization, DimensionIndexPointer=Tag(keyword), FunctionalGroupPointer=Tag(group)
        )

    frame = stack.slices[0].frame
    shared = Dataset()
    dimensions = [dimension("ReferencedSegmentNumber", "SegmentIdentificationSequence")]
    space: dict[str, Any] = {
        "SharedFunctionalGroupsSequence": [shared],
        "DimensionOrganizationSequence": [_item(DimensionOrganizationUID=organization)],
        "DimensionIndexSequence": dimensions,
    }
    if stack.series.is_radiograph:
        return space | {"PatientOrientation": source.text("PatientOrientation")}

    step = _decimals([round(float(np.linalg.norm(stack.grid.affine[:, 2])), 6)])
    measures = _item(PixelSpacing=_decimals(frame.spacing), SliceThickness=step)
    if np.all(np.diff(stack.layout.corners[:, 2]) == 1):
        measures.SpacingBetweenSlices = step
    shared.PixelMeasuresSequence = [measures]
    shared.PlaneOrientationSequence = [_item(ImageOrientationPatient=_decimals(frame.orientation))]
    dimensions.append(dimension("ImagePositionPatient", "PlanePositionSequence"))
    info = stack.series.info
    return space | {
        "FrameOfReferenceUID": info.frame_of_reference or derived_uid(f"frame {info.series_uid}".encode()),
        "PositionReferenceIndicator": source.text("PositionReferenceIndicator"),
    }


def _segment(number: int, name: str, algorithm: Algorithm) -> Dataset:
    identification = _item(
        AlgorithmFamilyCodeSequence=_code("123110", "DCM", "Artificial Intelligence"),
        AlgorithmName="Fedward",
        AlgorithmVersion=algorithm.digest,
    )
    return _item(
        SegmentNumber=number,
        SegmentLabel=name[:64],
        SegmentDescription=name,
        SegmentAlgorithmType="AUTOMATIC",
        SegmentAlgorithmName=f"Fedward model {algorithm.digest[:12]}",
        SegmentationAlgorithmIdentificationSequence=[identification],
        SegmentedPropertyCategoryCodeSequence=_code(*_TISSUE),
        SegmentedPropertyTypeCodeSequence=_code(*_TISSUE),
        RecommendedDisplayCIELabValue=_colour(number),
    )


def _colour(number: int) -> list[int]:
    """Return CIELab in 16 bits; the golden angle keeps the hues of any number of segments apart."""
    hue = math.radians(30 + 137.5 * (number - 1))
    return [round(0.65 * 0xFFFF), *(round((128 + 55 * part) * 257) for part in (math.cos(hue), math.sin(hue)))]


def _frame(number: int, index: int, stack: Stack) -> Dataset:
    each = stack.slices[index]
    image = _reference(each)
    if each.header.format.frames > 1:
        image.ReferencedFrameNumber = each.frame.index + 1
    image.SpatialLocationsPreserved = "YES"
    image.PurposeOfReferenceCodeSequence = _code("121322", "DCM", "Source image for image processing operation")
    derivation = _item(SourceImageSequence=[image], DerivationCodeSequence=_code("113076", "DCM", "Segmentation"))
    frame = _item(
        DerivationImageSequence=[derivation],
        SegmentIdentificationSequence=[_item(ReferencedSegmentNumber=number)],
    )
    if stack.series.is_radiograph:
        frame.FrameContentSequence = [_item(DimensionIndexValues=[number])]
    else:
        frame.FrameContentSequence = [_item(DimensionIndexValues=[number, index + 1])]
        frame.PlanePositionSequence = [_item(ImagePositionPatient=_decimals(each.frame.position))]
    return frame
