"""Read the files in which a hospital declares its data, whatever the layout of its folder.

The code that guesses a layout tries several readings, and discards the errors of those that fail. They look the same
as the errors of a damaged declaration. So `read_declared_files` comes first on every path, and its errors are never
discarded.

    dataset.json, the files that it names, labels.csv    are refused if they cannot be opened or parsed
    a list of excluded cases, such as exclude.txt        is refused if it cannot be opened or read to its end
    a list of a split, such as test.txt                  likewise, but not by a job whose split is already fixed
    a table that may have patients or splits             is refused if it exceeds a limit, or its encoding or a formula
                                                         leaves cells unclear
    any other table or list                              gets a warning if it cannot be opened

A dangling link cannot be opened, and neither can the pointer that Git LFS or git-annex leaves in a file's place.
Opt-outs and tables of consent are read in `fedward_protocol`, because the trainer reads them before every task.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import PAIRS_FORMAT
from fedward_imaging.datasets.declarations.file_names import Kind, Suspect, suspect_of
from fedward_imaging.datasets.description import DESCRIPTION, Description, meant_key, own_keys, read_description
from fedward_imaging.datasets.parsing.documents import READABLE_ENDINGS, documents_among, format_of, title_of
from fedward_imaging.datasets.parsing.split_names import is_plain, mentions_split, plain_split_of, split_of
from fedward_imaging.datasets.parsing.table import TableError, TableFile, first_cells, is_table
from fedward_imaging.datasets.parsing.words import relative_path
from fedward_imaging.datasets.refusals import ExplainedError
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.lists.contents import UnreadableError, find_damage, read_document
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.table_search import (
    declared_name,
    declared_tables,
    may_be_about_scans,
    may_name_scans,
    named_tables,
    table_in,
)
from fedward_imaging.io.formats import ending_of, without_ending
from fedward_protocol.datasets.name_index import PATIENT, has_role
from fedward_protocol.datasets.unopened import RESTORE, why_unopened
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.parsing.json_text import JsonError, parse_json
from fedward_protocol.parsing.rows import MAX_TABLE_BYTES
from fedward_protocol.parsing.text import NotTextError, decode_text
from fedward_protocol.parsing.workbooks import LargeWorkbookError, WorkbookError, read_sheets
from fedward_protocol.plan.data import UNLABELLED
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.text import listed

_DECLARING_COLUMNS = (PATIENT, columns.PERHAPS_PATIENT, columns.ACCESSION, columns.SPLIT, columns.PERHAPS_SPLIT)
_PROTECTING_KEYS = ("patientpattern", "patientcolumn", "patientfolder", "setaside", "splitfrom")
"""The keys of dataset.json that count as Fedward's in any spelling, because patients depend on them."""
_PLACING_KEYS = frozenset(
    ("scanPath", "caseTable", "labelTable", "scanColumn", "splitColumn", "validationFold", "oneCasePerPatient")
)
"""The further keys that can decide a scan's patient or split. The others only concern voxels and labels."""


@dataclass(frozen=True, slots=True)
class DeclaredFiles:
    """What a dataset's declarations show before its layout is known.

    Attributes:
        describes_patients: dataset.json declares patients, or names a table that has them.
        foreign: The files that are named like a declaration, cannot be read as one, and declare no patient or split.
        has_damaged_classes: One of the `foreign` files may be a table of classes with a mistake.
        split_fault: The error for a list of a split that cannot be opened.
        unopened: The other tables and lists that cannot be opened, each with the cause.
        table_fault: The error of one of them that would have been searched for patients.
        has_unread_patients: A `foreign` dataset.json relates scans to patients in a form that is not read.
    """

    describes_patients: bool = False
    foreign: tuple[Path, ...] = ()
    has_damaged_classes: bool = False
    split_fault: RefusedError | None = None
    unopened: tuple[tuple[Path, str], ...] = ()
    table_fault: RefusedError | None = None
    has_unread_patients: bool = False

    def record_in(self, table: CaseTable) -> CaseTable:
        """Return the dataset with the fault of its split, and with a warning about the files that cannot be opened."""
        root = table.root
        table = replace(table, split_fault=table.split_fault or self.split_fault)
        if table.format in (PAIRS_FORMAT, UNLABELLED) or (table.case_tables and table.has_masks):
            # In these layouts, any table can give the patients.
            table = replace(
                table, tables=replace(table.tables, patients_fault=table.tables.patients_fault or self.table_fault)
            )
        if not self.unopened:
            return table
        message = "tables or lists cannot be opened, so any patients, classes or splits in them are not used"
        names = listed(f"{relative_path(root, path)} {cause}" for path, cause in self.unopened)
        remedy = "Restore them, or move them out of the dataset:"
        count = len(self.unopened)
        notice = SiteFinding.of(Code.FILES_UNUSED, count, message, remedy, hint=names, is_about_unread_file=True)
        return replace(table, notices=(*table.notices, notice))


def read_declared_files(snapshot: Snapshot) -> DeclaredFiles:
    """Open and parse a dataset's declarations.

    Raises:
        RefusedError: a declaration is damaged. The error names the file, and the line if there is one.
    """
    if not snapshot.images:
        # Only a researcher's program can read this folder, and its files may have any form.
        return DeclaredFiles()
    files = [*snapshot.files, *snapshot.lost]
    description, foreign = _read_description(snapshot, files)
    headings = _read_named_tables(snapshot, description, files)
    found = DeclaredFiles(describes_patients=_describes_patients(description, headings), foreign=foreign)
    if foreign and _relates_scans_to_patients(foreign[0], files):
        found = replace(found, has_unread_patients=True)
    if not description.tables:
        found = _with_label_tables(found, snapshot, files, description)
    return _with_unopened_lists(found, snapshot, files, description)


def read_own_description(path: Path, needed: Collection[str] = ()) -> Description | None:
    """Read a dataset.json; None if it is intact, but has the form of another program's.

    Raises:
        RefusedError: the file is damaged, or has a mistake beside one of Fedward's own keys or of the `needed` ones.
    """
    return _read_unless_foreign(Snapshot(path.parent), path, {*own_keys(), *needed})


def _read_unless_foreign(snapshot: Snapshot, path: Path, keys: Set[str]) -> Description | None:
    try:
        return snapshot.read(read_description, path)
    except RefusedError:
        _check_opens(path)
        if not _is_of_another_program(path, keys):
            raise
    return None


def _check_opens(path: Path, reason: Reason = Reason.DATASET_FORMAT_UNKNOWN, title: str = "") -> None:
    """Refuse a declaration that cannot be opened. Outside the site it is called `title`, if that is given."""
    if cause := why_unopened(path):
        raise ExplainedError(reason, f"{title or path.name} {cause}", f"{path.name} {cause}", RESTORE)


def _check_table_opens(snapshot: Snapshot, path: Path, title: str = "") -> None:
    """Call `_check_opens`, but spare a table that can be read a second opening."""
    if path.is_file():  # opening a pipe would block
        with suppress(RefusedError):  # the snapshot keeps the error for whoever needs the table
            snapshot.read(TableFile, path)
    if not snapshot.has_read(path):
        _check_opens(path, title=title)


def _read_description(snapshot: Snapshot, files: Sequence[Path]) -> tuple[Description, tuple[Path, ...]]:
    """Return the dataset's description, and the path of a dataset.json that is another program's."""
    root = snapshot.root
    topmost = snapshot.topmost_descriptions(files)
    if len(topmost) != 1:
        # A folder of several datasets has no description, unless a broken link hides all but one of them.
        for path in topmost:
            _check_opens(path)
        return Description(root), ()
    keys = _PLACING_KEYS
    if set(_lists_among(root, files)).difference(topmost, named_tables(files)):
        # Any mistake keeps the cases from being found, and so these lists from being followed.
        keys = own_keys()
    if description := _read_unless_foreign(snapshot, topmost[0], keys):
        return description, ()
    return Description(root), (topmost[0],)


def _is_of_another_program(path: Path, keys: Set[str]) -> bool:
    """Return whether a dataset.json is intact JSON or JSON Lines, and has neither patients nor any of the `keys`."""
    documents = _documents_in(path)
    return bool(documents) and not any(_has_own_key(document, keys) for document in documents)


def _documents_in(path: Path) -> list[Any]:
    """Parse JSON or JSON Lines. A damaged file has no documents."""
    try:
        text = decode_text(path.read_bytes())
    except NotTextError:
        return []
    for parts in ([text], text.split("\n")):
        try:
            return [parse_json(part, allows_repeats=True) for part in parts if part.strip()]
        except JsonError:
            continue
    return []


def _has_own_key(document: Any, keys: Set[str]) -> bool:
    if not isinstance(document, dict):
        return False
    if not keys.isdisjoint(document):
        return True
    for key in document:
        meant = meant_key(key) or key
        if _plain_key(meant) in _PROTECTING_KEYS or meant in ("splitColumn", "oneCasePerPatient"):
            return True
    # Other programs count or list their patients under this key.
    patients = _patients_in(document)
    return isinstance(patients, dict) and any(isinstance(patient, str | int) for patient in patients.values())


def _plain_key(key: str) -> str:
    return re.sub(r"[\W_]", "", key.lower())


def _patients_in(document: Any) -> Any:
    """Return the value of "patients" in any spelling; None if there is no such key."""
    if isinstance(document, dict):
        for key, value in document.items():
            if _plain_key(key) == "patients" or meant_key(key) == "patients":
                return value
    return None


def _relates_scans_to_patients(path: Path, files: Sequence[Path]) -> bool:
    """Return whether "patients" has lists or records that name scans, as {"P1": ["scan_1", "scan_2"]} has."""
    images = [file for file in files if ending_of(file.name)]
    names = {file.name for file in images}
    # nnU-Net appends the channel's number to a case's name.
    names |= {re.sub(r"_\d{4}$", "", without_ending(file.name)) for file in images}
    for document in _documents_in(path):
        patients = _patients_in(document)
        entries = list(patients.values()) if isinstance(patients, dict) else patients
        if not isinstance(entries, list):
            continue
        nested = [entry for entry in entries if isinstance(entry, dict | list)]
        if names.intersection(re.split(r'["/]', json.dumps(nested, ensure_ascii=False))):
            return True
    return False


def _describes_patients(description: Description, headings: Sequence[str]) -> bool:
    """Return whether dataset.json declares patients. `headings` are the columns of the tables that it names."""
    if description.patients or description.patient_pattern or description.patient_level:
        return True
    return "patient" in description.columns or columns.has_patient_column(headings)


def _read_named_tables(snapshot: Snapshot, description: Description, files: Sequence[Path]) -> list[str]:
    """Return the columns of the tables that dataset.json names. Refuse one that is missing or cannot be parsed."""
    headings: list[str] = []
    names = [description.mask_column or "mask", *description.columns.values()]
    for key, tables in (("labelTable", description.tables), ("caseTable", description.case_tables)):
        for path in declared_tables(files, description, tables, key):
            _check_table_opens(snapshot, path, f'the "{key}" of {DESCRIPTION}')
            headings += table_in(snapshot, path, names if key == "caseTable" else names[1:]).columns
    return headings


def _with_label_tables(
    found: DeclaredFiles, snapshot: Snapshot, files: Sequence[Path], description: Description
) -> DeclaredFiles:
    """Parse the tables that are named like labels.csv. One that evidently declares no patient or split may fail."""
    for path in named_tables(files):
        _check_table_opens(snapshot, path)
        try:
            table_in(snapshot, path, list(description.columns.values()))
        except TableError as error:
            # A stray quote can hide the header from the parser.
            headings = tuple(dict.fromkeys([*error.columns, *first_cells(path)]))
            if description.columns or not _has_other_purpose(path, headings):
                raise
            has_classes = found.has_damaged_classes or any(map(columns.is_key, headings))
            found = replace(found, foreign=(*found.foreign, path), has_damaged_classes=has_classes)
    return found


def _has_other_purpose(path: Path, headings: Sequence[str]) -> bool:
    """Return whether a file that cannot be parsed as a table shows its content, and has no patients or splits."""
    if not headings:
        return path.suffix.lower() == ".xlsx" and _has_cells(path)
    if len(headings) == 1:
        # A single column relates no scan to a patient.
        return True
    if len(set(filter(None, map(plain_split_of, headings)))) > 1:
        # It has a column of cases for each split.
        return False
    return not any(has_role(name, role) for name in headings for role in _DECLARING_COLUMNS)


def _has_cells(workbook: Path) -> bool:
    try:
        return any(read_sheets(workbook))
    except WorkbookError:
        return False


def _with_unopened_lists(
    found: DeclaredFiles, snapshot: Snapshot, files: Sequence[Path], description: Description
) -> DeclaredFiles:
    """Refuse or record each further table or list that cannot be opened."""
    unopened = []
    are_tables_searched = not (description.tables or named_tables(files))
    for path in _lists_among(snapshot.root, files):
        if (suspect := suspect_of(path)) and suspect.kind is Kind.EXCLUSIONS:
            _check_exclusions(suspect)
        cause = "" if snapshot.has_read(path) else why_unopened(path)
        if not cause:
            _check_size(path)
            _check_cells(snapshot, path)
            if is_table(path) and path.stat().st_size > MAX_TABLE_BYTES:
                unopened.append((path, f"is larger than the limit of {MAX_TABLE_BYTES >> 20} MiB"))
            continue
        if is_table(path) and are_tables_searched:
            if description.columns:
                _check_opens(path, title=f"a table that may have a column which {DESCRIPTION} names")
            found = replace(found, table_fault=TableError(path, cause, remedy=RESTORE))
        if title := _title_as_split(path, description):
            found = replace(
                found, split_fault=found.split_fault or RefusedError(Reason.MALFORMED, f"{title} {cause}", RESTORE)
            )
        else:
            unopened.append((path, cause))
    return replace(found, unopened=tuple(unopened))


def _check_size(path: Path) -> None:
    """Refuse a table that is too large to read, unless its header shows that it has neither patients nor splits."""
    remedy = "or move it out of the dataset"
    if path.suffix.lower() == ".xlsx":
        try:
            read_sheets(path)
        except LargeWorkbookError as error:
            raise TableError(path, error.cause, remedy=f"{error.remedy}, {remedy}") from None
        except WorkbookError:
            # The search that needs it reports the damage.
            return
    elif is_table(path) and path.stat().st_size > MAX_TABLE_BYTES and not _has_other_purpose(path, first_cells(path)):
        cause = f"is larger than the limit of {MAX_TABLE_BYTES >> 20} MiB"
        raise TableError(path, cause, remedy=f"remove its long columns, {remedy}")


def _check_cells(snapshot: Snapshot, path: Path) -> None:
    """Refuse a table that may declare something about the scans, if its encoding or a formula leaves cells unclear."""
    if not is_table(path):
        return
    try:
        snapshot.read(TableFile, path)
    except TableError as error:
        with suppress(UnreadableError):  # other damage has rules of its own
            if not read_document(path).flaw:
                return
            if not _has_other_purpose(path, error.columns) and may_be_about_scans(snapshot, path):
                raise
            # Under any heading, the missing value of a formula can be a scan's patient or its split.
            if path.suffix.lower() == ".xlsx" and may_name_scans(snapshot, path):
                raise


def _lists_among(root: Path, files: Sequence[Path]) -> list[Path]:
    """Return the tables and lists in a format that Fedward reads, without those that have no ending, such as README."""
    lists = []
    for path in documents_among(root, files):
        if format_of(path) in READABLE_ENDINGS and path.suffix:
            lists.append(path)
    return lists


def _check_exclusions(suspect: Suspect) -> None:
    """Refuse a list of excluded cases whose names cannot be read. `unread` compares them with the cases."""
    path = suspect.path
    if not suspect.is_certain:
        _check_opens(path, Reason.MALFORMED, f"a file that looks like {suspect.kind}")
        return
    title = _without_numbers(path)
    _check_opens(path, Reason.MALFORMED, title)
    if flaw := find_damage(path):
        raise ExplainedError(Reason.MALFORMED, f"{title} {flaw.cause}", f"{path.name} {flaw.cause}", flaw.remedy)


def _title_as_split(path: Path, description: Description) -> str:
    """Return what a refusal calls a list whose split would be followed; "" for any other file."""
    title = title_of(path)
    is_named = is_plain(title) and bool(split_of(title) or mentions_split(title))
    if description.split_from:
        chosen = [name.replace("\\", "/").removeprefix("./") for name in description.split_from]
        if declared_name(path, description) not in chosen:
            return ""
        return _without_numbers(path) if is_named else f'a file under "splitFrom" in {DESCRIPTION}'
    return _without_numbers(path) if is_named else ""


def _without_numbers(path: Path) -> str:
    """Return a file's name for a message that leaves the site. A long number in it may be a patient's."""
    return re.sub(r"\d{2,}", "*", path.name)
