"""Read the list of studies and the token for a PACS."""

from __future__ import annotations

import re
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_import.importing.report import CannotImportError
from fedward_protocol.parsing.text import readable_text

_MAX_NBYTES = 16 << 20
_UID = re.compile(r"[0-9]+(\.[0-9]+){3,}|2\.25\.[0-9]{5,}")
_MAX_UID_LENGTH = 128
"""The longest UID that is accepted. DICOM allows 64 characters, but some anonymisers exceed that."""


def read_studies(path: Path) -> list[str]:
    """Read one Study Instance UID from each line of a list or table, and skip headings above the first UID."""
    studies: dict[str, None] = {}
    for number, line in enumerate(_read(path).splitlines(), 1):
        cells = re.findall(r"[^\s,;|\"'=\ufeff\u200b\x1a]+", line)
        uids = {cell for cell in cells if _UID.fullmatch(cell) and len(cell) <= _MAX_UID_LENGTH}
        is_title = not studies and not re.search(r"\d\.\d+\.(\d+\.|\d{5})", line)
        if not cells or cells[0].startswith("#") or is_title:
            continue
        if len(uids) != 1:
            raise InputError(f"{path}, line {number}: found {len(uids)} UIDs; give one Study Instance UID on each line")
        studies[uids.pop()] = None
    if not studies:
        raise InputError(f"{path} lists no study; give one Study Instance UID, such as 1.2.840.1.5, on each line")
    return list(studies)


def read_token(path: Path) -> str:
    """Read a bearer token."""
    token = _read(path).strip().removeprefix("Bearer ")
    if not re.fullmatch(r"[!-~]+", token):
        raise CannotImportError(f"{path} must hold only the token, on one line")
    return token


def _read(path: Path) -> str:
    try:
        with path.open("rb") as file:
            content = file.read(_MAX_NBYTES + 1)
    except OSError as error:
        raise CannotImportError(f"{path}: {error.strerror}; check the path") from None
    if len(content) > _MAX_NBYTES:
        raise CannotImportError(f"{path} is larger than {_MAX_NBYTES >> 20} MiB; check that it is the right file")
    return readable_text(content)
