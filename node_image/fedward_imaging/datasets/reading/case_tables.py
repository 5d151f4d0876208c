"""List the cases of a table with the columns "image" and "mask", for files whose names follow no pattern."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable, Unused
from fedward_imaging.datasets.cases import Case, Exclusion, Volume
from fedward_imaging.datasets.description import CaseFiles, Description
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.path_patterns import CASE, CHANNEL, CLASS, LABEL, PATIENT, SPLIT
from fedward_imaging.datasets.parsing.split_names import split_within
from fedward_imaging.datasets.parsing.table import Row, Table
from fedward_imaging.datasets.parsing.words import folders_of, relative_path
from fedward_imaging.datasets.reading.case_list import channel_of, list_cases, mask_files
from fedward_imaging.datasets.reading.conventions import is_named_mask, mentions_masks
from fedward_imaging.datasets.refusals import ExplainedError
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.case_columns import (
    ANY_CLASS,
    IMAGE,
    LABEL_MAP,
    LEFT_OUT,
    MASK,
    MASK_LABEL,
    NAME_SEPARATOR,
    OTHER_NAMES,
    exclusion_in,
    scan_heading,
)
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.row_joining import split_in
from fedward_imaging.datasets.tables.table_search import (
    are_splits,
    declared_tables,
    readable_tables,
    table_in,
    table_split,
)
from fedward_imaging.samples import evenly
from fedward_protocol.datasets import name_index
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.text import listed

_NOTES = (OTHER_NAMES, SPLIT, ANY_CLASS, LEFT_OUT)
_SAMPLE = 200


class _Images:
    """Finds the image file that a table's cell names."""

    def __init__(self, base: Path, paths: Sequence[Path]) -> None:
        self.base = base
        self.paths = paths
        self._known = set(self.paths)
        self._names = {path.name for path in self.paths}
        self._index = RowIndex(base, [Case(stem_of(path.name), {IMAGE: Volume(path)}, None) for path in self.paths])

    def find(self, table: Table, cell: str, *, is_mask: bool) -> list[Path]:
        written = cell.replace("\\", "/")
        # Making a path is slow, and a table can name a million files that the site lacks.
        if written.rstrip("/").rpartition("/")[2] in self._names:
            for folder in (table.path.parent, self.base):
                if (path := folder / written) in self._known:
                    return [path]
        found = [self.paths[position] for position in self._index.find(cell)] if cell else []
        return [path for path in found if is_named_mask(self.base, path) == is_mask] or found

    def only(self, table: Table, row: Row, column: int, *, is_mask: bool) -> Path | None:
        found = self.find(table, columns.identifier_in(table, row, column), is_mask=is_mask)
        if len(found) > 1:
            detail = f"has a name in line {row.line} that fits {len(found)} files"
            raise table.invalid(detail, "give the file with its folder and ending")
        return found[0] if found else None


class _CaseRows:
    """Collects the files of each case from the rows of tables.

    Attributes:
        notes: for each scan's file, the cells of its rows that say more about the case than its files and its patient.
        named: all files that the rows name, even if their row is left out.
        lost: the rows that name a missing file.
        telling: the unused columns in which the rows of one scan's masks differ.
    """

    def __init__(self, description: Description, images: _Images) -> None:
        self._description = description
        self._images = images
        self.entries: dict[object, CaseFiles] = {}
        self.notes: dict[Path, list[dict[str, str]]] = defaultdict(list)
        self.named: set[Path | None] = set()
        self.lost: list[str] = []
        self.telling: list[str] = []

    def add_table(self, table: Table, split: Split | None) -> None:
        """Add the rows of a table, which may be named after a `split`."""
        positions = _columns(table, self._description)
        joined: dict[tuple[object, str], list[Row]] = defaultdict(list)
        patients = _patients_of_channels(table, positions)
        for row in table.rows:
            scan, mask = self._files(table, row, positions)
            # The mask of a case with several channels stays, even if the channel in its row is missing.
            if scan is None and not (mask and CHANNEL in positions and row.cells[positions[CHANNEL]]):
                continue
            values = ({SPLIT: split} if split else {}) | _values(table, row, positions)
            channel = channel_of(values.pop(CHANNEL, ""), self._description)
            label = values.pop(LABEL, "")
            if (mask and LABEL in positions and not label) or (channel and CASE not in values):
                raise table.invalid(f'lacks the "{MASK_LABEL}" or the "case" in line {row.line}', "fill it in")
            label = "" if label == LABEL_MAP else label
            key = (values.get(PATIENT) or patients.get(values[CASE]), values[CASE]) if channel else scan
            entry = self.entries.setdefault(key, CaseFiles(values))
            # One of a case's rows is enough to give its patient or its split.
            entry.values = {**values, **entry.values}
            if not values.items() <= entry.values.items():
                raise table.invalid(f"gives a scan another case, patient or split in line {row.line}", "keep one")
            entry.cohort = (row.cells[positions[SPLIT]] if SPLIT in positions else table.path.stem) or entry.cohort
            if scan:
                self.notes[scan].append({role: row.cells[positions[role]] for role in _NOTES if role in positions})
            if scan and (channel, scan) not in entry.scans:
                entry.scans.append((channel, scan))
            if mask and (label, mask) not in entry.masks:
                entry.masks.append((label, mask))
                joined[key, label].append(row)
        self.telling += _telling_columns(table, positions.values(), list(joined.values()))

    def _files(self, table: Table, row: Row, positions: Mapping[str, int]) -> tuple[Path | None, Path | None]:
        """Return a row's scan and mask. If its mask is missing, it has neither, or it could pass for healthy."""
        scan = self._images.only(table, row, positions[IMAGE], is_mask=False)
        names_mask = bool(columns.class_in(row.cells[positions[MASK]]))
        mask = self._images.only(table, row, positions[MASK], is_mask=True) if names_mask else None
        self.named |= {scan, mask}
        if scan == mask or (names_mask and mask is None):
            scan = None
        if scan is None:
            self.lost.append(f"{table.path.name}, line {row.line}")
        return scan, mask


def tabled_cases(snapshot: Snapshot) -> CaseTable:
    """Return the cases of the tables that dataset.json gives as "caseTable".

    Rows with the same image, or with the same "case" if there is a column "channel", make one case.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN, with line and cause.
    """
    # The search for masks and that for classes both ask, and snapshots that differ share what they have read.
    return snapshot.read(_read_cases, snapshot.description.folder, snapshot)


def _read_cases(folder: Path, snapshot: Snapshot) -> CaseTable:
    description = snapshot.description
    images = _Images(folder, snapshot.images)
    paths = declared_tables(snapshot.files, description, description.case_tables, "caseTable")
    is_one_per_split = len(paths) > 1 and are_splits(folder, paths)
    found_rows = _CaseRows(description, images)
    for path in paths:
        table = table_in(snapshot, path, [MASK, description.mask_column or MASK, *description.columns.values()])
        found_rows.add_table(table, table_split(folder, path) if is_one_per_split else None)
    entries = [entry for entry in found_rows.entries.values() if entry.scans]
    notes = found_rows.notes
    if not entries:
        raise table.invalid("has no row whose image and mask are in the folder", "give their paths from the table")
    found = list_cases(snapshot, description, entries)
    cases = [_with_notes(case, [row for path in case.image_files for row in notes[path]]) for case in found.cases]
    message = "rows of the table of cases name a file that is not in the folder, and are left out"
    notices = finding_about(found_rows.lost, Code.CASE_COUNT_DIFFERS, message, "Add the files, or correct the rows.")
    notices += _shared_mask_notices(found.cases)
    notices += _unlisted_scan_notices(found.cases, images, found_rows.named)
    telling = list(dict.fromkeys(found_rows.telling))
    notices += finding_about(
        [case.name for case in found.cases if telling and len(mask_files(case)) > max(len(case.masks), 1)],
        Code.LABELS_ASSUMED,
        "the masks in several rows of a scan are joined, although a column tells them apart",
        f'If it names readers, keep the rows of one. If it names labels, rename it to "{MASK_LABEL}":',
        listed(telling),
    )
    unused = dict.fromkeys(images.paths, Unused.NO_CASE)
    return replace(
        found,
        cases=tuple(case for case in cases if case.exclusion is not Exclusion.TEST_SCAN),
        test_cases=tuple(replace(case, exclusion=None) for case in cases if case.exclusion is Exclusion.TEST_SCAN),
        notices=found.notices + notices,
        unused=unused,
        case_tables=tuple(paths),
        sources={"cases": listed(path.name for path in paths)},
    )


def _with_notes(case: Case, rows: Sequence[Mapping[str, str]]) -> Case:
    """Give a case its other names and its class, and leave it out if any of its rows says so."""
    names = [name.strip() for row in rows for name in row.get(OTHER_NAMES, "").split(NAME_SEPARATOR) if name.strip()]
    exclusions = {exclusion_in(row.get(LEFT_OUT, "")) for row in rows}
    exclusion = next((each for each in Exclusion if each in exclusions), None)
    is_unused = any(class_name(row.get(SPLIT, "")) == Split.UNUSED for row in rows)
    classes = {class_name(cell): cell for row in rows if (cell := columns.class_in(row.get(ANY_CLASS, "")))}
    if len(classes) > 1:
        cause = "the table of cases gives one case different classes"
        raise ExplainedError(Reason.DATASET_FORMAT_UNKNOWN, cause, f"{cause} ({case.name})", "make its rows agree")
    aliases = tuple(dict.fromkeys([*case.aliases, *names]))
    split = Split.UNUSED if is_unused else case.split
    given = {CLASS: next(iter(classes.values()))} if classes else {}
    return replace(case, aliases=aliases, exclusion=exclusion, split=split, classes=given)


def lists_masks(snapshot: Snapshot) -> bool:
    """Return whether dataset.json has a "caseTable" that gives masks, or that may do so once it can be read."""
    if not snapshot.description.case_tables:
        return False
    try:
        return any(map(mask_files, tabled_cases(snapshot).cases))
    except RefusedError:
        return True


def linking_tables(snapshot: Snapshot) -> Iterator[dict[str, str]]:
    """For each table with a column of scans and one of masks, yield the dataset.json fields that would use it."""
    description = snapshot.description
    paths = readable_tables(snapshot)
    images = _Images(description.folder, snapshot.images if paths else [])
    for path in paths:
        with suppress(RefusedError):  # nothing shows that it lists cases
            for scan, mask in _linked_columns(table_in(snapshot, path, [MASK]), images):
                fields = {"caseTable": relative_path(description.folder, path)}
                is_usual = (class_name(scan), class_name(mask)) == (IMAGE, MASK)
                yield fields if is_usual else fields | {"scanColumn": scan, "maskColumn": mask}


def _telling_columns(table: Table, read: Collection[int], joined: Sequence[Sequence[Row]]) -> Iterator[str]:
    """Yield the names of unused columns that may tell apart several masks of one scan, such as a label or an observer.

    Such a column has few distinct values, and differs within a group of `joined` rows, which share a scan.
    """
    for column, name in enumerate(table.columns):
        do_values_recur = 2 * len(set(table.values(column))) <= len(table.rows)
        differs = any(len({row.cells[column] for row in rows}) > 1 for rows in joined)
        if name and column not in read and do_values_recur and differs:
            yield name


def _shared_mask_notices(cases: Sequence[Case]) -> tuple[SiteFinding, ...]:
    masks = {case.name: {path for _, path in mask_files(case)} for case in cases}
    owners = Counter(path for paths in masks.values() for path in paths)
    return finding_about(
        [name for name, paths in masks.items() if any(owners[path] > 1 for path in paths)],
        Code.CASES_REPEATED,
        "the table of cases gives several cases the same mask",
        'Correct their rows. If these scans are the channels of one case, add the columns "case" and "channel".',
    )


def _unlisted_scan_notices(
    cases: Sequence[Case], images: _Images, named: Collection[Path | None]
) -> tuple[SiteFinding, ...]:
    """Warn about the scans that lie like those of the cases and have no row, such as those that were added later."""
    places = {folders_of(images.base, path) for case in cases for path in case.image_files}
    depths = set(map(len, places))
    # A new patient can have a folder of their own, except where all patients so far share one.
    has_several_patients = len({case.patient or case.name for case in cases}) > 1
    levels = list(map(set, zip(*places, strict=False))) if has_several_patients else []
    common = {level: names.pop() for level, names in enumerate(levels) if len(names) == 1}

    def lies_like_cases(path: Path) -> bool:
        folders = folders_of(images.base, path)
        return len(folders) in depths and all(folders[level] == name for level, name in common.items())

    unlisted = (path for path in images.paths if path not in named and lies_like_cases(path))
    return finding_about(
        [relative_path(images.base, path) for path in unlisted if not is_named_mask(images.base, path)],
        Code.FILES_UNUSED,
        "scans are left out, because the table of cases has no row for them",
        f'Add their rows. To leave one out on purpose, give the reason in a column "{LEFT_OUT}".',
    )


def _linked_columns(table: Table, images: _Images) -> list[tuple[str, str]]:
    def files_in(column: int, *, is_mask: bool) -> set[Path]:
        cells = [cell for cell in evenly(table.values(column), _SAMPLE) if not cell.isdecimal()]
        found = (images.find(table, cell, is_mask=is_mask) for cell in cells)
        return {paths[0] for paths in found if len(paths) == 1}

    scans = {}
    masks = {}
    for column, name in enumerate(table.columns):
        if name and (paths := files_in(column, is_mask=mentions_masks(name))):
            if mentions_masks(name) or all(is_named_mask(images.base, path) for path in paths):
                masks[name] = paths
            else:
                scans[name] = paths
    return [(scan, mask) for scan in scans for mask in masks if 2 * len(scans[scan] & masks[mask]) < len(masks[mask])]


def _columns(table: Table, description: Description) -> dict[str, int]:
    names = {IMAGE: scan_heading(table, description), MASK: description.mask_column or MASK}
    if not all(columns.has_column(table, name) for name in names.values()):
        cause = 'lacks the column "image" or "mask"'
        remedy = 'give their names as "scanColumn" and "maskColumn" in dataset.json'
        raise columns.ColumnMissingError(table, cause, remedy)
    names |= {
        CHANNEL: CHANNEL,
        LABEL: MASK_LABEL,
        CASE: CASE,
        OTHER_NAMES: OTHER_NAMES,
        ANY_CLASS: ANY_CLASS,
        LEFT_OUT: LEFT_OUT,
    }
    positions: dict[str, int | None] = {
        role: columns.declared_column(table, name, role)
        for role, name in names.items()
        if columns.has_column(table, name)
    }
    positions[PATIENT] = columns.column_for(table, PATIENT, name_index.PATIENT, description)
    positions[SPLIT] = columns.column_for(table, SPLIT, columns.SPLIT, description)
    return {
        role: position
        for role, position in positions.items()
        if position is not None and (role != LABEL or table.values(position))
    }


def _patients_of_channels(table: Table, positions: dict[str, int]) -> dict[str, str]:
    """Return the patient by the name of each case that has a row for each channel, unless patients share that name.

    Raises:
        RefusedError: the patients in its rows would cut a case in two.
    """
    if not positions.keys() >= {CASE, CHANNEL, PATIENT}:
        return {}
    rows: dict[str, list[tuple[Row, dict[str, str]]]] = defaultdict(list)
    for row in table.rows:
        values = _values(table, row, positions)
        if CASE in values and CHANNEL in values:
            rows[values[CASE]].append((row, values))
    patients = {}
    for case, own in rows.items():
        names = {values.get(PATIENT, "") for _, values in own}
        scans = {(values[CHANNEL], row.cells[positions[IMAGE]]) for row, values in own}
        # Several patients can each have a case "baseline", whose channels then recur.
        is_one_case = len(dict(scans)) == len(scans)
        is_cut = len(names - {""}) > 1 if is_one_case else len(names) > 1 and "" in names
        if is_cut:
            lines = listed((str(row.line) for row, _ in own), 5)
            raise table.invalid(f"gives a case different patients in line {lines}", "write its patient in all its rows")
        if is_one_case and any(names):
            patients[case] = max(names)
    return patients


def _values(table: Table, row: Row, positions: dict[str, int]) -> dict[str, str]:
    roles = [role for role in (PATIENT, CASE, CHANNEL, LABEL) if role in positions]
    values = {role: columns.identifier_in(table, row, positions[role]) for role in roles}
    if SPLIT in positions:
        values[SPLIT] = split_within(row.cells[positions[SPLIT]]) or split_in(table, row, positions[SPLIT])
    return {role: value for role, value in values.items() if columns.class_in(value)}
