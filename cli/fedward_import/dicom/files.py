"""Open DICOM files, on disk or in a zip archive."""

from __future__ import annotations

import bz2
import gzip
import lzma
import os
import zipfile
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from io import BufferedReader, RawIOBase
from pathlib import Path
from typing import Any, BinaryIO, TypeAlias, cast

from fedward_import.dicom.errors import DicomError

_ENDINGS = ("dcm", "dic", "dicom", "ima")
_COMPRESSORS: dict[bytes, tuple[str, Callable[..., Any]]] = {
    b"\x1f\x8b": ("gzip", gzip.open),
    b"BZh": ("bzip2", bz2.open),
    b"\xfd7zXZ": ("xz", lzma.open),
}


@dataclass(frozen=True, slots=True)
class Member:
    """A file in a zip archive."""

    archive: Path
    name: str

    def __str__(self) -> str:
        return f"{self.archive}/{self.name}"


Source: TypeAlias = Path | Member


def open_source(source: Source) -> BinaryIO:
    """Open a file for reading."""
    if isinstance(source, Path):
        return source.open("rb")
    # pydicom often steps back, and without a buffer each step unpacks the member again.
    return BufferedReader(cast(RawIOBase, _archive(source).open(source.name)), 1 << 15)


def size_of(source: Source) -> int:
    """Return a file's size in bytes."""
    if isinstance(source, Path):
        return source.stat().st_size
    return _archive(source).getinfo(source.name).file_size


def is_dicom(source: Source) -> bool:
    """Return whether a file starts like DICOM, with or without the preamble.

    Raises:
        DicomError: the file is a compressed DICOM file, or what a failed copy has left of a DICOM file.
    """
    if isinstance(source, Path) and not source.is_file():  # opening a pipe would block
        return False
    with open_source(source) as file:
        start = file.read(132)
    if _starts_like_dicom(start):
        return True
    if program := _compressor_of_dicom(source, start):
        raise DicomError(f"a DICOM file is compressed with {program}; unpack it first with `{program} -d`")
    if _is_remnant(Path(str(source)), start):
        raise DicomError("a file is empty, cut short or not DICOM; copy or export it again, or remove it")
    return False


def _compressor_of_dicom(source: Source, start: bytes) -> str:
    for signature, (program, unpack) in _COMPRESSORS.items():
        if start.startswith(signature):
            try:
                with open_source(source) as file, unpack(file) as unpacked:
                    return program if _starts_like_dicom(unpacked.read(132)) else ""
            except (OSError, EOFError, zlib.error, lzma.LZMAError):
                return ""
    return ""


def _is_remnant(path: Path, start: bytes) -> bool:
    """Return whether a file that is not DICOM is named like one, and so is probably a failed copy.

    Empty files such as LOCKFILE and export.log are no images, unlike IM0005 and 1.2.840.5.
    """
    if path.name.startswith("."):
        return False
    ending = path.suffix[1:].lower()
    is_numbered = any(map(str.isdecimal, path.name)) and (not ending or ending.isdecimal())
    return ending in _ENDINGS or (is_numbered and not any(start))


def _starts_like_dicom(start: bytes) -> bool:
    if start[128:] == b"DICM":
        return True
    first_elements = (0x00, 0x01, 0x02, 0x05, 0x08, 0x12, 0x16)
    if len(start) < 132:
        return False
    is_little_endian = start[:2] in (b"\2\0", b"\10\0") and start[2] in first_elements and start[3] == 0
    is_big_endian = start[:3] == b"\0\10\0" and start[3] in first_elements
    return is_little_endian or is_big_endian


def _archive(member: Member) -> zipfile.ZipFile:
    status = member.archive.stat()
    # Forked processes must not share a position in the file.
    return _open_archive(member.archive, (os.getpid(), status.st_mtime_ns, status.st_size))


@lru_cache(maxsize=4)
def _open_archive(path: Path, _version: tuple[int, ...]) -> zipfile.ZipFile:
    return zipfile.ZipFile(path)
