"""Finish a dataset that was imported from an annotation tool.

This removes the patients who have opted out, and declares which mask belongs to which image.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path, PureWindowsPath

from fedward_imaging.datasets import UNNAMED_CHANNEL, Case, Snapshot, Volume, parse_description, stem_of
from fedward_imaging.datasets.opening import with_common_patients
from fedward_imaging.datasets.writing import (
    PERHAPS_PATIENT,
    RowIndex,
    TableFile,
    are_collections,
    columns_with,
    folders_of,
    group_cases,
    grouping_folders,
    guess_pairs,
    names_by_path,
    read_label_table,
    read_rows,
    relative_path,
    splits_of_folders,
)
from fedward_import.importing.report import CannotImportError
from fedward_protocol.datasets.name_index import Named
from fedward_protocol.datasets.opt_out_matching import match_lines
from fedward_protocol.datasets.opt_outs import Line
from fedward_protocol.reasons import RefusedError
from fedward_protocol.spreadsheets import copied_csv

_TABLE = "imported-cases.csv"


def list_pairs(folder: Path, masks: Mapping[Path, Path | None]) -> list[Case]:
    """Return a case for each entry of `masks`, which maps an image's path to that of its mask, if it has one.

    If the images lie in folders that look like one folder per patient, the folder's name becomes the case's patient.
    """
    cases = []
    for path, mask in masks.items():
        cases.append(Case(stem_of(path.name), {UNNAMED_CHANNEL: Volume(path)}, Volume(mask) if mask else None))
    patients = grouping_folders(folder, cases)
    if not patients or are_collections(set(filter(None, patients))):
        return cases
    return [replace(case, patient=patient) for case, patient in zip(cases, patients, strict=True)]


def remove_withdrawn(
    folder: Path, cases: Sequence[Case], lines: Sequence[Line], tables: Sequence[Path] = ()
) -> list[Case]:
    """Delete the images and masks of every patient who may match a line of the opt-out list; return the other cases.

    Raises:
        CannotImportError: one of the export's `tables` may assign images to patients, but is invalid.
    """
    # Images of one name in different folders are different people, unless a folder joins them.
    counts = Counter(case.name for case in cases)
    paths = names_by_path([case.files[0] for case in cases]) if cases else []
    distinct = [
        case if counts[case.name] == 1 else replace(case, name=path) for case, path in zip(cases, paths, strict=True)
    ]
    joined = distinct
    for table in tables:
        joined = _with_patients_of(table, folder, joined)
    names = group_cases(joined, None)
    patients = list(zip(distinct, names, strict=True))
    named = [
        Named([case.name, *case.aliases], [name], [relative_path(folder, path) for path in case.files])
        for case, name in zip(joined, names, strict=True)
    ]
    excluded = match_lines(lines, named).excluded
    for path in (path for case, patient in patients if patient in excluded for path in case.files):
        path.unlink()
        for parent in path.relative_to(folder).parents[:-1]:
            with suppress(OSError):  # it has other files
                (folder / parent).rmdir()
    return [case for case, patient in patients if patient not in excluded]


def _with_patients_of(path: Path, folder: Path, cases: Sequence[Case]) -> list[Case]:
    """Return the cases with the patients that the table at `path` gives them.

    Cases that belonged to the same patient before still do, even if the table separates them.
    """
    index = RowIndex(folder, [replace(case, patient=None) for case in cases])
    try:
        table = read_label_table(TableFile(path), [])
        cells = (PureWindowsPath(cell).name for row in table.rows for cell in row.cells)
        if not (columns_with(table, PERHAPS_PATIENT) or any(index.find(cell, is_loose=True) for cell in cells)):
            return list(cases)
        reading = read_rows([table], index, {}, parse_description(folder, {}))
    except RefusedError as refused:
        raise _unknown_patients(path, refused.cause) from None
    if "patients" not in reading.use.columns:
        raise _unknown_patients(path, "no column is named for the patients")
    names = group_cases(cases, None)
    before = [replace(case, patient=name) for case, name in zip(cases, names, strict=True)]
    after = [
        replace(case, patient=row.patient or name, aliases=(*case.aliases, name))
        for case, row, name in zip(cases, reading.cases[: len(cases)], names, strict=True)
    ]
    return with_common_patients(after, before)


def _unknown_patients(table: Path, cause: str) -> CannotImportError:
    return CannotImportError(
        f"the opt-outs cannot be applied, because {table} may assign images to patients, but {cause}; save it as CSV "
        'with the columns "image" and "patient", or move it out of the export if it names no patients'
    )


def declare_pairs(folder: Path, cases: Sequence[Case]) -> dict[str, str]:
    """Return the dataset.json fields that pair these images with their masks, and write a table of cases if needed.

    If the images lie in sub-folders and would be paired correctly without any field, none is returned. `data check`
    then asks which folders are patients.
    """
    if all(len(folders_of(folder, case.files[0])) == 1 for case in cases):
        return {"scanPath": "images/{case}.*", "maskPath": "masks/{case}.png"}
    if _are_guessed(folder, cases):
        return {}
    columns = {
        "image": [relative_path(folder, case.files[0]) for case in cases],
        "mask": [relative_path(folder, case.label.path) if case.label else "" for case in cases],
        "patient": [case.patient or "" for case in cases],
        "split": [split or "" for split in splits_of_folders(folder, cases)],
    }
    filled = [[name, *cells] for name, cells in columns.items() if any(cells)]
    (folder / _TABLE).write_bytes(copied_csv(list(map(list, zip(*filled, strict=True)))).encode())
    return {"caseTable": _TABLE}


def _are_guessed(folder: Path, cases: Sequence[Case]) -> bool:
    """Return whether the names of the files give these cases, including those that lack a mask."""
    try:
        guess = guess_pairs(Snapshot(folder, sorted(path for each in cases for path in each.files)))
    except RefusedError:
        return False
    if guess is None:
        return False
    guessed = {tuple(path for _, path in each.scans + each.masks) for each in guess.description.listed}
    return guessed == {case.files for case in cases}
