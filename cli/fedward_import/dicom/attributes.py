"""Tolerant and quick access to what pydicom has parsed.

pydicom validates each value and wraps it in classes, which takes longer than parsing the file and fails on values
that scanners do write. Numbers and plain text are therefore taken from the raw bytes.
"""

from __future__ import annotations

import math
import struct
import zlib
from collections.abc import Callable
from functools import cache, cached_property
from typing import Any, BinaryIO

from pydicom import uid
from pydicom.datadict import dictionary_VR
from pydicom.dataelem import RawDataElement
from pydicom.dataset import Dataset, FileDataset
from pydicom.filereader import read_dataset, read_partial, read_preamble
from pydicom.multival import MultiValue
from pydicom.tag import Tag

from fedward_import.dicom.errors import CUT_SHORT, DicomError
from fedward_import.dicom.files import Source, open_source
from fedward_import.dicom.text import repaired

UNDEFINED_LENGTH = 0xFFFFFFFF
PIXEL_TAGS = (0x7FE00008, 0x7FE00009, 0x7FE00010)
"""The tags of pixel data as 32-bit floats, 64-bit floats and integers."""

_MAX_INFLATED_BYTES = 1 << 30
_BINARY = {"US": "H", "SS": "h", "UL": "I", "SL": "i", "FL": "f", "FD": "d"}
_PRIVATE = {
    "GEScanDateTime": (0x0009100D, "DT", "GEMS_PETD_01"),
    "GEImageType": (0x0043102F, "SS", "GEMS_PARM_01"),
    "GEBValue": (0x00431039, "IS", "GEMS_PARM_01"),
    "PhilipsBValue": (0x20011003, "FL", "PHILIPS IMAGING DD 001"),
    "PhilipsSUVFactor": (0x70531000, "DS", "PHILIPS PET PRIVATE GROUP"),
    "PhilipsActivityFactor": (0x70531009, "DS", "PHILIPS PET PRIVATE GROUP"),
    "SiemensBValue": (0x0019100C, "IS", "SIEMENS MR HEADER"),
    "SiemensDecayDateTime": (0x00711022, "DT", "SIEMENS MED PT"),
    "SiemensImagesInMosaic": (0x0019100A, "US", "SIEMENS MR HEADER"),
    "UIHBValue": (0x00651009, "FD", "IMAGE PRIVATE HEADER"),
    "UIHImagesInMosaic": (0x00651050, "DS", "IMAGE PRIVATE HEADER"),
}
"""Tag, value representation and creator of the vendors' own attributes. The tag is that in block 10."""


class Attributes:
    """The attributes of a DICOM file, or of one item of a DICOM sequence.

    An absent or malformed attribute gives an empty value instead of an error.
    """

    def __init__(self, dataset: Dataset) -> None:
        self.dataset = dataset
        self._elements: dict[int, Any] = {int(tag): element for tag, element in dataset.items()}
        self._sequences: dict[str, list[Attributes]] = {}

    def __contains__(self, keyword: str) -> bool:
        return self._find(keyword) is not None

    def text(self, keyword: str) -> str:
        """Return a value as text; backslashes separate several values."""
        return self._text(self._find(keyword))

    def words(self, keyword: str) -> tuple[str, ...]:
        """Return the values of a code string in capitals."""
        text = self.text(keyword).upper()
        return tuple(word.strip() for word in text.split("\\")) if text else ()

    def numbers(self, keyword: str) -> tuple[float, ...]:
        """Return all values, or none unless all are finite numbers."""
        element = self._find(keyword)
        if element is None:
            return ()
        code = _BINARY.get(_entry(keyword)[1] if element.VR in (None, "UN") else element.VR)
        try:
            if code and isinstance(element.value, bytes):
                order = "<" if getattr(element, "is_little_endian", True) else ">"
                values = tuple(value for (value,) in struct.iter_unpack(order + code, element.value))
            else:
                values = tuple(map(float, self._text(element).replace(",", ".").split("\\")))
        except (ValueError, struct.error):
            return ()
        return values if all(map(math.isfinite, values)) else ()

    def number(self, *keywords: str) -> float | None:
        """Return the first number of the first attribute among `keywords` that holds valid numbers, or None."""
        for keyword in keywords:
            if values := self.numbers(keyword):
                return values[0]
        return None

    def integer(self, *keywords: str) -> int:
        """Return the first value of the first attribute that has one as an integer, or 0."""
        return int(self.number(*keywords) or 0)

    def items(self, *path: str) -> list[Attributes]:
        """Return the items of the DICOM sequence that the keywords in `path` lead to.

        Each further keyword names a sequence nested in the items of the one before. The items of all innermost
        sequences are returned in one list.
        """
        keyword, *rest = path
        element = self._find(keyword)
        if element is None:
            return []
        if keyword not in self._sequences:
            if element.VR == "UN" and isinstance(element, RawDataElement):  # pydicom converts only short ones
                self.dataset[element.tag] = element._replace(VR="SQ", is_implicit_VR=True)
            self._sequences[keyword] = [Attributes(item) for item in self.dataset[element.tag].value or ()]
        items = self._sequences[keyword]
        return [inner for item in items for inner in item.items(*rest)] if rest else items

    def first(self, *path: str) -> Attributes:
        """Return the first item of the sequence at a path, or an empty item."""
        return next(iter(self.items(*path)), EMPTY)

    def is_cut_short(self) -> bool:
        """Return whether the file ends within its last value, which pydicom accepts."""
        last = next(reversed(self._elements.values()), None)
        if not isinstance(last, RawDataElement) or last.length == UNDEFINED_LENGTH:
            return False
        return len(last.value or b"") < last.length

    def _find(self, keyword: str) -> Any:
        tag, _, creator = _entry(keyword)
        if not creator:
            return self._elements.get(tag)
        group = tag >> 16
        # An archive may move a vendor's block to make room for its own.
        if block := self._private_blocks.get((group, creator)):
            return self._elements.get(group << 16 | block << 8 | tag & 0xFF)
        if tag not in self._elements or self._text(self._elements.get(group << 16 | 0x10)):
            return None
        # Some anonymisers remove only the creator. Each keyword starts with its vendor.
        return self._elements[tag] if self.text("Manufacturer")[:2].upper() == keyword[:2].upper() else None

    @cached_property
    def _private_blocks(self) -> dict[tuple[int, str], int]:
        """The number of each private block, by its group and creator."""
        creators = [tag for tag in self._elements if tag & 0x1FF00 == 0x10000 and tag & 0xFF >= 0x10]
        return {(tag >> 16, self._text(self._elements[tag]).upper()): tag & 0xFF for tag in reversed(creators)}

    def _text(self, element: Any) -> str:
        if element is None:
            return ""
        value = element.value
        if isinstance(value, bytes):
            if value.isascii() and b"\x1b" not in value:
                return value.decode().strip("\0 ")
            value = self.dataset[element.tag].value
        if isinstance(value, MultiValue | list):
            return repaired("\\".join(map(str, value)))
        return "" if value is None else repaired(str(value).strip("\0 "))


EMPTY = Attributes(Dataset())


class FunctionalGroups:
    """The attributes of one frame: its own, else those that all frames share, else the file's."""

    def __init__(self, file: Attributes, own: Attributes) -> None:
        self.file = file
        self._levels = [level for level in (own, file.first("SharedFunctionalGroupsSequence")) if level is not EMPTY]

    def __getitem__(self, sequence: str) -> Attributes:
        for level in self._levels:
            if items := level.items(sequence):
                return items[0]
        return self.file


def functional_groups(file: Attributes) -> list[FunctionalGroups]:
    """List the frames that a file describes; a classic image has one."""
    return [FunctionalGroups(file, own) for own in file.items("PerFrameFunctionalGroupsSequence") or [EMPTY]]


def parse(file: BinaryIO, stop_when: Callable[[int, str | None, int], bool] | None = None) -> FileDataset:
    """Parse a file until `stop_when(tag, value representation, length)`."""
    if uid.DeflatedExplicitVRLittleEndian.encode() in file.read(1024):
        _check_inflated_size(file)
    file.seek(0)
    return read_partial(file, stop_when, force=True)


def read_attributes(source: Source, *, pixels: bool = False) -> Attributes:
    """Parse a whole file, by default without its pixels."""
    with open_source(source) as file:
        attributes = Attributes(parse(file, None if pixels else lambda tag, *_: int(tag) in PIXEL_TAGS))
    if attributes.is_cut_short() and "PixelData" not in attributes:
        raise DicomError(CUT_SHORT)
    return attributes


def transfer_syntax(dataset: Dataset) -> str:
    """Return the transfer syntax, also of a file without meta information."""
    is_little_endian = dataset.original_encoding[1]
    guessed = uid.ExplicitVRLittleEndian if is_little_endian else uid.ExplicitVRBigEndian
    return str(dataset.file_meta.get("TransferSyntaxUID") or guessed)


def _check_inflated_size(file: BinaryIO) -> None:
    file.seek(0)
    read_preamble(file, force=True)
    meta = read_dataset(file, False, True, stop_when=lambda tag, *_: tag.group != 2)
    if meta.get("TransferSyntaxUID") != uid.DeflatedExplicitVRLittleEndian:
        return
    inflater = zlib.decompressobj(-zlib.MAX_WBITS)
    size = 0
    while block := file.read(1 << 14):
        size += len(inflater.decompress(block))
        if size > _MAX_INFLATED_BYTES:
            raise DicomError("a deflated file unpacks to more than 1 GiB; export it uncompressed")


@cache
def _entry(keyword: str) -> tuple[int, str, str]:
    return _PRIVATE.get(keyword) or (int(Tag(keyword)), dictionary_VR(keyword), "")
