"""Find and erase what the state of DICOM imports holds of a patient."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from fedward_import.importing.state import (
    COLUMNS,
    FINDINGS,
    MAPPING,
    READER,
    RECORDS,
    ImportedCase,
    State,
    downloads_in,
)
from fedward_protocol.datasets.erasure import Content, Copy
from fedward_protocol.datasets.identifiers import caseless

_ERASED = {"erased": 1}
"""Replaces the UIDs of the series and drawings in the record of an erased case."""


def state_folders(place: Path) -> list[Path]:
    """Return the folders in which DICOM imports keep their records, one for each dataset.

    `place` is either such a folder or the parent of such folders.
    """
    return sorted(path.parent for pattern in (RECORDS, f"*/{RECORDS}") for path in place.glob(pattern))


def copies_in(state: State, patient: str) -> list[Copy]:
    """Return the files in a DICOM import's state folder that hold data of the patient with this pseudonym.

    Each comes with a function that erases that data. The file that lists the imported cases comes last, because it is
    needed to find the others.
    """
    records = [each for each in state.records() if each.patient == patient and each.inputs != _ERASED]
    if not records:
        return []
    copies = [Copy.whole(folder, Content.DOWNLOADS) for folder in _downloads(state, records)]
    if (state.folder / FINDINGS).exists():
        copies.append(Copy.whole(state.folder / FINDINGS, Content.SOURCE_PATHS))
    copies.append(Copy(state.folder / MAPPING, Content.IDENTITY, partial(state.remove_from_mapping, patient)))
    return [*copies, Copy(state.folder / RECORDS, Content.IDENTITY, partial(_erase_records, state, records))]


def _erase_records(state: State, records: Sequence[ImportedCase]) -> None:
    """Remove the patient's identifiers and classes from what a DICOM import has stored about these cases.

    The entries themselves stay as long as the cases' files do, so that a later import with other rules can see which
    labels the files have, and does not mix two kinds.
    """
    names = {record.name for record in records}
    for setting in ("accessions", "cells", "headers", "origins"):
        state.store(setting, {case: each for case, each in state.setting(setting).items() if case not in names})
    for record in records:
        state.keep_pseudonym(record)
        state.put(replace(record, origin=[""] * len(COLUMNS), inputs=_ERASED, fingerprint=READER))


def _downloads(state: State, records: Sequence[ImportedCase]) -> Iterator[Path]:
    """Yield the folders of the studies that were downloaded from a PACS for the patient of these imported cases.

    This includes the patient's studies from which no case was imported.
    """
    origins = [dict(zip(COLUMNS, record.origin, strict=True)) for record in records]
    studies = {each["study_uid"] for each in origins}
    identifiers = {caseless(each["patient_id"]) for each in origins} - {""}
    for uid, folder in downloads_in(state.folder.parent).items():
        if uid in studies or caseless(_patient_id(folder)) in identifiers:
            yield folder


def _patient_id(study: Path) -> str:
    # A machine without downloads needs no DICOM library.
    from fedward_import.dicom.errors import DicomError
    from fedward_import.dicom.headers import read_header

    for path in study.glob("*.dcm"):
        with suppress(DicomError):
            if header := read_header(path):
                return header.info.patient_id
    return ""
