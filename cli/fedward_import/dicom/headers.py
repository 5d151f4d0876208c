"""Read what is needed to sort a file into its series and stack, without its pixels."""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Literal, TypeAlias

from pydicom import uid

from fedward_import.dicom.attributes import (
    PIXEL_TAGS,
    UNDEFINED_LENGTH,
    Attributes,
    functional_groups,
    parse,
    transfer_syntax,
)
from fedward_import.dicom.errors import CUT_SHORT, DicomError, parsing
from fedward_import.dicom.files import Source, is_dicom, open_source, size_of
from fedward_import.dicom.frames import Frame, read_frame
from fedward_import.dicom.photographs import PHOTOGRAPHS, Origin, read_origin
from fedward_import.dicom.pixels import PixelFormat, read_format
from fedward_import.dicom.skimming import Start, skim
from fedward_import.dicom.ultrasound import Box, image_box

Kind: TypeAlias = Literal["image", "seg", "rtstruct", "other"]
Content: TypeAlias = Literal["image", "raw", "map", "tomosynthesis", "volume"]
"""What an image series holds.

"image" is an ordinary image, "raw" an unprocessed radiograph, "map" a CT in another unit than Hounsfield's,
"tomosynthesis" a radiograph with several slices, and "volume" 3D ultrasound.
"""

RADIOGRAPHS = frozenset({"CR", "DX", "DR", "MG", "RG", "PX", "IO"})

_LABEL_TAGS = (0x00620002, 0x30060010, 0x30060020)
"""The tags at which the long sequences of SEG and RTSTRUCT files start. Reading a header stops there."""
_STOP_TAGS = frozenset((*PIXEL_TAGS, *_LABEL_TAGS))
_PLAIN_SYNTAXES = (uid.ImplicitVRLittleEndian, uid.ExplicitVRLittleEndian)
_SKIMMED_BYTES = (1 << 15, 1 << 18)
"""The bytes read in each attempt to skim a header. Most headers fit the first size, and Siemens MR the second."""
_AFTER_SERIES_UID = 0x0020000F
_HOUNSFIELD = re.compile(r"|US|UNSPECIFIED|NONE|UNKNOWN|NORMALIZED|\d+|H\.?U\.?|HU[ (].*|HOUN.*|CT.*")
"""Values of RescaleType that name no other unit."""
_MAP_TYPES = frozenset(
    {"MAT_SPECIFIC", "MAT_FRACTIONAL", "MAT_VALUE_BASED", "MAT_MODIFIED", "EFF_ATOMIC_NUM", "ELECTRON_DENSITY"}
    | {"IODINE", "CBF", "CBV", "RCBF", "RCBV", "MTT", "TTP", "TMAX"}
)
_VIEWS = {
    "CC": ("craniocaudal", "399162004", "R-10242"),
    "MLO": ("mediolateraloblique", "399368009", "R-10226"),
    "ML": ("mediolateral", "399260004", "R-10224"),
    "LM": ("lateromedial", "399352003", "R-10228"),
    "XCCL": ("craniocaudalexaggeratedlaterally", "399192008", "R-1024A"),
    "XCCM": ("craniocaudalexaggeratedmedially", "399101009", "R-1024B"),
    "AP": ("anteroposterior", "399348003", "R-10206"),
    "PA": ("posteroanterior", "272479007", "R-10214"),
}
"""The values of ViewPosition, each with its meaning and its codes in SNOMED CT and SNOMED RT."""


@dataclass(frozen=True, slots=True)
class SeriesInfo:
    """What the files of a series have in common. Any text but `series_uid` may be empty.

    Attributes:
        view: the view position, such as CC; `view_meaning` is its name in words.
        created: date and time of a SEG or RTSTRUCT.
    """

    kind: Kind
    patient_id: str
    issuer: str
    patient_name: str
    birth_date: str
    study_uid: str
    study_date: str
    series_uid: str
    series_number: str
    frame_of_reference: str
    modality: str
    description: str
    protocol: str
    body_part: str
    manufacturer: str
    contrast_agent: str
    laterality: str
    view: str
    image_type: tuple[str, ...]
    burned_in: bool
    view_meaning: str = ""
    content: Content = "image"
    sex: str = ""
    age: str = ""
    created: str = ""
    accession: str = ""


@dataclass(frozen=True, slots=True)
class Header:
    """A DICOM file.

    Attributes:
        sop_uid: the SOPInstanceUID, or a UID derived from the content if the file has none.
        pixel_offset: where the pixels start, if they are uncompressed and little-endian.
        damage: why the file cannot be used, or "".
        region: the part of an ultrasound image that shows the patient.
        origin: whether the image is a photograph, a screenshot, or possibly either.
    """

    source: Source
    sop_uid: str
    sop_class: str
    info: SeriesInfo
    format: PixelFormat
    frames: tuple[Frame, ...] = ()
    pixel_offset: int | None = None
    is_mosaic: bool = False
    damage: str = ""
    region: Box | None = None
    origin: Origin = ""

    @property
    def is_slice(self) -> bool:
        """Whether this is a greyscale image with a position in the patient."""
        return self.format.is_grey and any(frame.has_position for frame in self.frames)

    @property
    def may_be_photograph(self) -> bool:
        """Whether this is a camera's image or video, or a secondary capture that can hold one."""
        if self.damage and self.info.modality not in PHOTOGRAPHS:
            # Its position is unknown, so it may be a slice of a volume.
            return False
        return self.info.kind == "image" and self.origin in ("camera", "capture") and not self.is_slice

    @property
    def is_ultrasound(self) -> bool:
        """Whether this is an ultrasound image or loop, and no part of a volume."""
        return self.info.modality == "US" and not any(frame.has_position for frame in self.frames)


class _Stop:
    """A `stop_when` callback for pydicom that ends parsing at the pixel data or the label data of a file.

    It records the tag and length of the element at which it stopped.
    """

    tag = 0
    length = 0
    prefix = 0

    def __call__(self, tag: int, representation: str | None, length: int) -> bool:
        if int(tag) not in _STOP_TAGS:
            return False
        self.tag = int(tag)
        self.length = length
        self.prefix = 12 if representation else 8
        return True


def read_header(source: Source) -> Header | None:
    """Read a file's header; return None for a DICOMDIR and for what is no DICOM.

    Raises:
        DicomError: the file is so damaged that its series is unknown.
    """
    with parsing():
        if not is_dicom(source):
            return None
    try:
        with parsing():
            return _read(source)
    except DicomError as error:
        with parsing(), open_source(source) as file:
            start = Attributes(parse(file, lambda tag, *_: tag >= _AFTER_SERIES_UID))
            if start.is_cut_short() or not start.text("SeriesInstanceUID"):
                raise
            info = _info(start, source)
            sop_uid = start.text("SOPInstanceUID")
            sop_class = _sop_class(start)
            origin = read_origin(start, _class_name(sop_class))
            return Header(source, sop_uid, sop_class, info, read_format(start), damage=str(error), origin=origin)


def derived_uid(content: bytes) -> str:
    """Return a UID that depends only on `content`."""
    return f"2.25.{int.from_bytes(hashlib.sha256(content).digest()[:16])}"


def _read_start(source: Source) -> Start:
    with open_source(source) as file:
        data = b""
        for size in _SKIMMED_BYTES:
            data += file.read(size - len(data))
            if start := skim(data):
                return start
        file.seek(0)
        stop = _Stop()
        dataset = parse(file, stop)
        return Start(Attributes(dataset), transfer_syntax(dataset), stop.tag, file.tell() + stop.prefix, stop.length)


def _read(source: Source) -> Header | None:
    file, syntax, tag, offset, length = _read_start(source)
    sop_class = _sop_class(file)
    if sop_class == uid.MediaStorageDirectoryStorage:
        return None
    if file.is_cut_short() or not (tag or "Modality" in file):
        raise DicomError(CUT_SHORT)
    info = _info(file, source)
    sop_uid = file.text("SOPInstanceUID") or _content_uid(source)
    pixels = read_format(file, tag)
    if info.kind != "other" and not tag:
        raise DicomError(CUT_SHORT)
    if info.kind != "image":
        return Header(source, sop_uid, sop_class, info, pixels)

    pixels.check_size()
    is_plain = syntax in _PLAIN_SYNTAXES and length != UNDEFINED_LENGTH
    if is_plain and pixels.is_grey:
        pixels.check_length(min(length, size_of(source) - offset))
    frames = tuple(read_frame(groups, index) for index, groups in enumerate(functional_groups(file)))
    is_mosaic = "MOSAIC" in info.image_type or file.integer("SiemensImagesInMosaic", "UIHImagesInMosaic") > 1
    pixel_offset = offset if is_plain else None
    region = image_box(file)
    origin = read_origin(file, _class_name(sop_class))
    return Header(source, sop_uid, sop_class, info, pixels, frames, pixel_offset, is_mosaic, "", region, origin)


def _sop_class(file: Attributes) -> str:
    meta = getattr(file.dataset, "file_meta", file.dataset)
    return file.text("SOPClassUID") or str(meta.get("MediaStorageSOPClassUID") or "")


def _kind(file: Attributes) -> Kind:
    modality = file.text("Modality")
    name = _class_name(_sop_class(file))
    if modality == "RTSTRUCT" or name == "RT Structure Set Storage":
        return "rtstruct"
    if "Surface" in name or "Spectroscopy" in name or modality == "RTDOSE":
        return "other"
    if modality == "SEG" or name == "Segmentation Storage":
        return "seg"
    return "image" if "Image Storage" in name or "BitsAllocated" in file else "other"


@lru_cache(maxsize=64)
def _class_name(sop_class: str) -> str:
    return uid.UID(sop_class).name


def _info(file: Attributes, source: Source) -> SeriesInfo:
    kind = _kind(file)
    is_drawing = kind in ("seg", "rtstruct")
    label = (file.text("StructureSetLabel") or file.text("ContentLabel")) if is_drawing else ""
    view = file.first("ViewCodeSequence")
    info = SeriesInfo(
        kind=kind,
        patient_id=file.text("PatientID"),
        issuer=file.text("IssuerOfPatientID"),
        patient_name=file.text("PatientName"),
        birth_date=file.text("PatientBirthDate"),
        study_uid=file.text("StudyInstanceUID"),
        study_date=file.text("StudyDate"),
        series_uid=file.text("SeriesInstanceUID") or _folder_uid(file, source),
        series_number=file.text("SeriesNumber"),
        frame_of_reference=file.text("FrameOfReferenceUID"),
        modality=file.text("Modality").upper(),
        description=file.text("SeriesDescription") or label,
        protocol=file.text("ProtocolName"),
        body_part=file.text("BodyPartExamined"),
        manufacturer=file.text("Manufacturer"),
        contrast_agent=file.text("ContrastBolusAgent") or file.first("ContrastBolusAgentSequence").text("CodeMeaning"),
        laterality=file.text("ImageLaterality") or file.text("Laterality"),
        view=file.text("ViewPosition") or _view_position(view),
        image_type=file.words("ImageType"),
        burned_in=file.text("BurnedInAnnotation") == "YES",
        view_meaning=view.text("CodeMeaning"),
        content=_content(file),
        sex=file.text("PatientSex").upper(),
        age=file.text("PatientAge").upper(),
        created=_created(file) if is_drawing else "",
        accession=file.text("AccessionNumber"),
    )
    return _shared(info)


def _view_position(view: Attributes) -> str:
    meaning = view.text("CodeMeaning")
    names = {re.sub(r"\W", "", meaning.lower()), view.text("CodeValue")}
    return next((position for position, known in _VIEWS.items() if not names.isdisjoint(known)), meaning)


def _content(file: Attributes) -> Content:
    if file.text("PresentationIntentType") == "FOR PROCESSING" or "For Processing" in _class_name(_sop_class(file)):
        return "raw"
    if file.text("Modality").upper() in RADIOGRAPHS and file.integer("NumberOfFrames") > 1:
        return "tomosynthesis"
    if file.text("Modality").upper() == "US":
        has_position = any(read_frame(groups, 0).has_position for groups in functional_groups(file))
        return "volume" if has_position else "image"
    if file.text("Modality") != "CT":
        return "image"
    groups = functional_groups(file)[0]
    unit = groups["PixelValueTransformationSequence"].text("RescaleType").upper()
    mapped = groups["RealWorldValueMappingSequence"].first("MeasurementUnitsCodeSequence").text("CodeValue")
    has_other_unit = not _HOUNSFIELD.fullmatch(unit) or mapped not in ("", "1", "HU", "[hnsf'U]")
    return "map" if has_other_unit or not _MAP_TYPES.isdisjoint(file.words("ImageType")) else "image"


def _created(file: Attributes) -> str:
    for event in ("StructureSet", "Content", "InstanceCreation", "Series"):
        if day := file.text(f"{event}Date"):
            return day + file.text(f"{event}Time").replace(":", "")
    return ""


@lru_cache(maxsize=64)
def _shared(info: SeriesInfo) -> SeriesInfo:
    """Return an equal `SeriesInfo` from the cache if there is one, so that a series' files share one object."""
    return info


def _folder_uid(file: Attributes, source: Source) -> str:
    """Return a substitute UID for a series whose UID an anonymiser has removed.

    It is derived from the file's folder, patient and study, and the series' modality, number, description and time.
    """
    keywords = ("PatientID", "StudyInstanceUID", "Modality", "SeriesNumber", "SeriesDescription", "SeriesTime")
    folder = Path(str(source)).parent.resolve()
    return derived_uid(ascii([str(folder), *map(file.text, keywords)]).encode())


def _content_uid(source: Source) -> str:
    with open_source(source) as file:
        return derived_uid(file.read(1 << 26))
