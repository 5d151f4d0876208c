"""Parse the header of a well-formed little-endian DICOM image faster than pydicom does.

All other files are left to pydicom. With its parser, converting real series takes 1.1 (MR of 256 × 256) to 2.2 (PET of
30 × 27) times the CPU time.
"""

from __future__ import annotations

import struct
from typing import Any, NamedTuple

from pydicom import uid
from pydicom.dataelem import RawDataElement
from pydicom.dataset import Dataset
from pydicom.tag import BaseTag
from pydicom.valuerep import EXPLICIT_VR_LENGTH_32, STANDARD_VR

from fedward_import.dicom.attributes import PIXEL_TAGS, UNDEFINED_LENGTH, Attributes

_EXPLICIT = struct.Struct("<HH2sH").unpack_from
_LENGTH = struct.Struct("<I").unpack_from
_REPRESENTATIONS = {each.value.encode(): each.value for each in STANDARD_VR}
_LONG = frozenset(each.value for each in EXPLICIT_VR_LENGTH_32)
_ITEM_GROUP = 0xFFFE
_ITEM_END = 0xFFFEE00D
_SEQUENCE_END = 0xFFFEE0DD
_TRANSFER_SYNTAX = 0x00020010
_AFTER_META = 0x00030000


class Start(NamedTuple):
    """A DICOM file's parsed header, and the tag, offset and length of the element at which parsing stopped.

    `tag` is 0 if parsing reached the end of the file.
    """

    attributes: Attributes
    syntax: str
    tag: int
    offset: int
    length: int


def skim(data: bytes) -> Start | None:
    """Parse a DICOM header from the first bytes of a file, up to the pixel data.

    Return None if anything is unusual, or if the pixel data do not start within `data`.
    """
    if data[128:132] != b"DICM":
        return None
    try:
        meta, position = _walk(data, 132, False, _AFTER_META)
        syntax = meta[_TRANSFER_SYNTAX].value.decode().strip("\0 ")
        if syntax in (uid.ExplicitVRBigEndian, uid.DeflatedExplicitVRLittleEndian):
            return None
        is_implicit = syntax == uid.ImplicitVRLittleEndian
        elements, position = _walk(data, position, is_implicit, PIXEL_TAGS[0])
        group, number, _, _ = _EXPLICIT(data, position)
        offset = position + (8 if is_implicit else 12)
        (length,) = _LENGTH(data, offset - 4)
    except (KeyError, ValueError, RecursionError, struct.error):
        return None
    tag = group << 16 | number
    return Start(Attributes(Dataset(meta | elements)), syntax, tag, offset, length) if tag in PIXEL_TAGS else None


def _walk(data: bytes, position: int, is_implicit: bool, last_tag: int) -> tuple[dict[Any, Any], int]:
    """Parse DICOM elements from `position` until one has a tag of at least `last_tag`.

    Return the parsed elements by tag, and the position of the element that ended the parsing.
    """
    elements: dict[Any, Any] = {}
    while True:
        group, number, code, length = _EXPLICIT(data, position)
        tag = group << 16 | number
        if tag >= last_tag:
            return elements, position
        start = position + 8
        representation = None if is_implicit or group == _ITEM_GROUP else _REPRESENTATIONS[code]
        if representation is None:
            (length,) = _LENGTH(data, position + 4)
        elif representation in _LONG:
            (length,) = _LENGTH(data, start)
            start += 4
        position = start + length
        if length == UNDEFINED_LENGTH:
            closing = _ITEM_END if group == _ITEM_GROUP else _SEQUENCE_END
            _, end = _walk(data, start, is_implicit or representation == "UN", closing)
            length = end - start
            position = end + 8
        value = data[start : start + length]
        elements[tag] = RawDataElement(BaseTag(tag), representation, length, value, start, is_implicit, True)
