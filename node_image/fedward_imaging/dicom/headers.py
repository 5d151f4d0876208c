"""Read what is needed to sort a file into its series and stack, without its pixels."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Literal, TypeAlias

from pydicom import uid

from fedward_imaging.dicom.attributes import (
    PIXEL_TAGS,
    UNDEFINED_LENGTH,
    Attributes,
    functional_groups,
    parse,
    transfer_syntax,
)
from fedward_imaging.dicom.errors import CUT_SHORT, DicomError, parsing
from fedward_imaging.dicom.files import Source, is_dicom, open_source, size_of
from fedward_imaging.dicom.frames import Frame, read_frame
from fedward_imaging.dicom.pixels import PixelFormat, read_format
from fedward_imaging.dicom.skimming import Start, skim

Kind: TypeAlias = Literal["image", "seg", "rtstruct", "other"]

RADIOGRAPHS = frozenset({"CR", "DX", "DR", "MG", "RG", "PX", "IO"})

_LABEL_TAGS = (0x00620002, 0x30060010, 0x30060020)
"""The long sequences of SEG and RTSTRUCT start with one of these."""
_STOP_TAGS = frozenset((*PIXEL_TAGS, *_LABEL_TAGS))
_PLAIN_SYNTAXES = (uid.ImplicitVRLittleEndian, uid.ExplicitVRLittleEndian)
_SKIMMED_BYTES = (1 << 15, 1 << 18)
"""Most headers end within the first; those of Siemens MR within the second."""
_AFTER_SERIES_UID = 0x0020000F


@dataclass(frozen=True, slots=True)
class SeriesInfo:
    """What the files of a series have in common. Any text but `series_uid` may be empty."""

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


@dataclass(frozen=True, slots=True)
class Header:
    """A DICOM file.

    Attributes:
        sop_uid: derived from the content if the file has none.
        pixel_offset: where the pixels start, if they are uncompressed and little-endian.
        damage: why the file cannot be used, or "".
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


class _Stop:
    """Ends parsing before the bulk of a file, and records the element there."""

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
            return Header(source, sop_uid, _sop_class(start), info, read_format(start), damage=str(error))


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
    return Header(source, sop_uid, sop_class, info, pixels, frames, offset if is_plain else None, is_mosaic)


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
    info = SeriesInfo(
        kind=_kind(file),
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
        description=file.text("SeriesDescription"),
        protocol=file.text("ProtocolName"),
        body_part=file.text("BodyPartExamined"),
        manufacturer=file.text("Manufacturer"),
        contrast_agent=file.text("ContrastBolusAgent") or file.first("ContrastBolusAgentSequence").text("CodeMeaning"),
        laterality=file.text("ImageLaterality") or file.text("Laterality"),
        view=file.text("ViewPosition"),
        image_type=file.words("ImageType"),
        burned_in=file.text("BurnedInAnnotation") == "YES",
    )
    return _shared(info)


@lru_cache(maxsize=64)
def _shared(info: SeriesInfo) -> SeriesInfo:
    """Return one object for equal values, to save memory."""
    return info


def _folder_uid(file: Attributes, source: Source) -> str:
    """Identify a series whose UID an anonymiser has removed."""
    keywords = ("PatientID", "StudyInstanceUID", "Modality", "SeriesNumber", "SeriesDescription", "SeriesTime")
    folder = Path(str(source)).parent.resolve()
    return derived_uid(ascii([str(folder), *map(file.text, keywords)]).encode())


def _content_uid(source: Source) -> str:
    with open_source(source) as file:
        return derived_uid(file.read(1 << 26))
