"""Recognise what the DICOM imports of earlier releases have left in a dataset and in its state.

A case cannot be converted without its source, so the next import of that source reads it again.
"""

from __future__ import annotations

import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from fedward_import.dicom.headers import SeriesInfo
from fedward_import.importing.state import MARKER, READER, RECORDS, ImportedCase, find_records

NOT_READ_AGAIN = (
    "a case is still as Fedward 0.2 read it, unlike newer ones; import its source again to correct contours that "
    "lost their edge or cross, labels on another phase or with a garbled name, SUV, maps and raw images among "
    "others, inverted radiographs, and volumes that fell into slices"
)
READ_AGAIN = "a case of Fedward 0.2 was read again, and now has other voxels or labels"
REMOVED = "a case of Fedward 0.2 was removed: it is left out now, or joined"
_FIRST_NUMBERED = 6
"""The first `user_version` of an import database. One that a release up to 0.5 created keeps 0."""


def is_of_earlier_reader(record: ImportedCase) -> bool:
    """Return whether a case was written by a version that may have read its files differently."""
    return not record.fingerprint.startswith(READER)


def is_begun_by_earlier_release(root: Path, out: Path) -> bool:
    """Return whether a release up to 0.5 made the first import into a dataset."""
    if not (out / MARKER).exists() or (folder := find_records(root, out)) is None:
        return False
    with closing(sqlite3.connect(folder / RECORDS)) as database:
        return bool(database.execute("PRAGMA user_version").fetchone()[0] < _FIRST_NUMBERED)


def with_misread_name(info: SeriesInfo) -> SeriesInfo:
    """Return a series with its patient's UTF-8 name read as Latin-1, from which 0.2 could derive a pseudonym."""
    return replace(info, patient_name=info.patient_name.encode(errors="replace").decode("latin-1"))
