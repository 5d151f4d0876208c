"""One 2D image of a file: where it lies, and what distinguishes it from others at the same place."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import NamedTuple

from fedward_import.dicom.attributes import Attributes, FunctionalGroups
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.ultrasound import is_resized, pixel_spacing

SCOUT_TYPES = frozenset({"LOCALIZER", "SCOUT", "TOPOGRAM", "SURVIEW", "REF_SURVIEW"})

_COMPONENTS = {
    "adc": {"ADC"},
    "water": {"W", "WATER"},
    "fat": {"F", "FAT"},
    "in_phase": {"IP", "IN_PHASE"},
    "out_phase": {"OP", "OUT_PHASE", "OPP_PHASE", "OUT_OF_PHASE"},
    "phase": {"P", "SW_P", "PHASE", "PHASE MAP"},
    "real": {"R", "REAL"},
    "imaginary": {"I", "IMAGINARY"},
}
_GE_COMPONENTS = {1: "phase", 2: "real", 3: "imaginary"}


class Moment(NamedTuple):
    """A sort key that orders the images at one slice position by the time of their acquisition."""

    temporal_position: int
    acquired: str
    acquisition: int
    delay: float
    instance: int


@dataclass(frozen=True, slots=True)
class Frame:
    """A 2D image. Lengths are in millimetres, on DICOM's left-posterior-superior (LPS) axes.

    Attributes:
        index: the frame's index in its file.
        position: the centre of the first pixel; empty if unknown, as are `orientation` and `spacing`.
        orientation: the direction along a row, then that along a column.
        spacing: the distance between rows, then that between columns.
        declared_gap: SpacingBetweenSlices, or 0.
        number: the slice's number in its stack: InStackPositionNumber, or else InstanceNumber.
        echo: the echo time and the echo number.
    """

    index: int
    position: tuple[float, ...]
    orientation: tuple[float, ...]
    spacing: tuple[float, ...]
    thickness: float
    declared_gap: float
    slope: float
    intercept: float
    has_rescale: bool
    number: int
    image_type: tuple[str, ...]
    component: str
    echo: tuple[float, int]
    b_value: int | None
    moment: Moment

    @property
    def has_position(self) -> bool:
        """Whether the frame has a position and an orientation in patient coordinates."""
        return len(self.position) == 3 and len(self.orientation) == 6

    @property
    def is_cross_section(self) -> bool:
        """Whether the frame can be part of a volume."""
        return self.has_position and SCOUT_TYPES.isdisjoint(self.image_type) and "SCREEN SAVE" not in self.image_type


def read_frame(groups: FunctionalGroups, index: int) -> Frame:
    """Describe a frame of a classic or an enhanced file."""
    file = groups.file
    measures = groups["PixelMeasuresSequence"]
    content = groups["FrameContentSequence"]
    is_mr = file.text("Modality") == "MR"
    kind = groups["MRImageFrameTypeSequence" if is_mr else "CTImageFrameTypeSequence"]
    image_type = kind.words("FrameType") or file.words("ImageType")
    slope, intercept = _rescale(groups)
    echo_time = groups["MREchoSequence"].number("EffectiveEchoTime", "EchoTime") or 0
    delay = groups["CardiacSynchronizationSequence"].number(
        "NominalCardiacTriggerDelayTime", "TriggerTime", "FrameReferenceTime"
    )
    moment = Moment(
        temporal_position=content.integer("TemporalPositionIndex", "TemporalPositionIdentifier"),
        acquired=content.text("FrameAcquisitionDateTime") or acquired_at(file),
        acquisition=content.integer("FrameAcquisitionNumber", "AcquisitionNumber"),
        delay=delay or 0,
        instance=file.integer("InstanceNumber"),
    )
    return Frame(
        index=index,
        position=groups["PlanePositionSequence"].numbers("ImagePositionPatient"),
        orientation=groups["PlaneOrientationSequence"].numbers("ImageOrientationPatient"),
        # The header of a resized image describes its former pixels.
        spacing=() if is_resized(file) else pixel_spacing(file) or _spacing(measures) or _spacing(file),
        thickness=abs(measures.number("SliceThickness") or 0),
        declared_gap=abs(measures.number("SpacingBetweenSlices") or 0),
        slope=slope,
        intercept=intercept,
        has_rescale=bool(groups["PixelValueTransformationSequence"].text("RescaleIntercept")),
        number=content.integer("InStackPositionNumber") or moment.instance,
        image_type=image_type,
        component=_component(file, kind, image_type) if is_mr else "magnitude",
        echo=(round(echo_time, 2), file.integer("EchoNumbers")),
        b_value=_b_value(groups) if is_mr else None,
        moment=moment,
    )


def acquired_at(file: Attributes) -> str:
    """Return when an image was acquired, as YYYYMMDDHHMMSS with zeros for an unknown date, or ""."""
    if time := file.text("AcquisitionTime"):
        return file.text("AcquisitionDate").zfill(8) + time.replace(":", "")
    return file.text("AcquisitionDateTime")


def _spacing(measures: Attributes) -> tuple[float, ...]:
    for keyword in ("PixelSpacing", "ImagerPixelSpacing", "NominalScannedPixelSpacing"):
        spacing = measures.numbers(keyword)
        if len(spacing) == 2 and min(spacing) > 0:
            return spacing
    return ()


def _rescale(groups: FunctionalGroups) -> tuple[float, float]:
    holder = groups["PixelValueTransformationSequence"]
    keywords = ("RescaleSlope", "RescaleIntercept")
    if groups.file.text("Modality") == "PT" and not groups.file.text("Units"):
        # Enhanced PET states its unit only for this mapping.
        mapping = groups["RealWorldValueMappingSequence"]
        if "RealWorldValueSlope" in mapping:
            holder = mapping
            keywords = ("RealWorldValueSlope", "RealWorldValueIntercept")
    values = {keyword: holder.number(keyword) for keyword in keywords}
    if any(value is None and holder.text(keyword) for keyword, value in values.items()):
        raise DicomError("an image's rescale slope or intercept is not a number; export the series again")
    slope, intercept = values.values()
    is_empty_pet_slice = slope == 0 and groups.file.text("Modality") == "PT"
    return 0 if is_empty_pet_slice else slope or 1, intercept or 0


def _component(file: Attributes, kind: Attributes, image_type: tuple[str, ...]) -> str:
    words = {*image_type[2:], kind.text("ComplexImageComponent")}
    for name, marks in _COMPONENTS.items():
        if marks & words:
            return name
    return _GE_COMPONENTS.get(file.integer("GEImageType"), "magnitude")


def _b_value(groups: FunctionalGroups) -> int | None:
    keywords = ("DiffusionBValue", "SiemensBValue", "PhilipsBValue", "GEBValue", "UIHBValue")
    value = groups["MRDiffusionSequence"].number(*keywords)
    if value is not None:
        return round(value) % 1_000_000  # GE adds multiples of a million
    # Siemens' name of the sequence remains where private attributes were removed.
    named = re.search(r"(?:ep|re|ez)_b(\d+)t?(?:#|$)", groups.file.text("SequenceName"))
    return int(named[1]) if named else None
