"""Find the columns of a table of labels that name the scan, the patient and the split."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.table import Row, Table
from fedward_imaging.datasets.refusals import ExplainedError, competing, setting
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.case_columns import scan_heading
from fedward_imaging.datasets.tables.fold_columns import repeating_fold_column
from fedward_imaging.datasets.tables.label_table import check_header
from fedward_imaging.datasets.tables.layout import Layout, named_rows, select_among_scans
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.selected_scans import (
    quoted,
)
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.name_index import CASE, FILE, PATIENT, ROUNDED, UNSPECIFIC
from fedward_protocol.reasons import RefusedError

_MIN_ROUNDED_DIGITS = 7
"""A spreadsheet does not round an identifier that has fewer digits."""
_MIN_IN_PART = 4
"""This many cells of a long table can match scans by chance."""


class NoScanNamedError(ExplainedError):
    """No column of a table names any scan of the folder."""


def names_scans(table: Table, index: RowIndex, description: Description) -> bool:
    """Return whether a table's cells refer to any of the dataset's scans, even if a cell fits several scans."""
    try:
        check_header(table, index)
        _find_layout(table, index, [], description, for_classes=True)
    except (NoScanNamedError, columns.ColumnMissingError):
        return False
    except RefusedError:
        return any(index.find(cell) for row in table.rows for cell in row.cells)
    return True


def layout_of(
    table: Table, index: RowIndex, targets: Sequence[str], description: Description, *, like_classes: bool = False
) -> Layout:
    """Find which columns of a table of labels hold the scan, the patient, the split and each of `targets`.

    A column that dataset.json declares takes precedence over one that is recognised by its name. With
    `like_classes`, the rows find their scans in all the ways of a table of classes, even without `targets`.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if a column is missing or ambiguous. It is a `NoScanNamedError` if no
            column names any scan.
    """
    return _find_layout(table, index, targets, description, for_classes=like_classes or bool(targets))


def _find_layout(
    table: Table, index: RowIndex, targets: Sequence[str], description: Description, *, for_classes: bool
) -> Layout:
    scan = None
    if "scan" in description.columns:
        scan = columns.declared_column(table, scan_heading(table, description), "scan")
    patient = columns.column_for(table, "patient", PATIENT, description)
    split = columns.column_for(table, "split", columns.SPLIT, description)
    if split is not None and repeating_fold_column(table.columns, [row.cells for row in table.rows]) is not None:
        # Each fold has its own split. The search for lists reads them, and chooses one.
        split = None
    positions = {target: columns.target_column(table, target) for target in targets}

    by_outer_folders = None
    # A table beside masks that releases did not read must not change the patients, and with them the split.
    if for_classes and scan is None and patient is not None:
        by_patient = Layout(patient, patient, split, positions)
        by_patient_and_image = _by_patient_and_image(table, index, by_patient, description)
        if by_patient_and_image:
            return by_patient_and_image
        by_outer_folders = _in_outer_folders(table, index, by_patient)

    # Whole names take precedence over their starts.
    for is_loose in (False, True):
        search = _CaseColumns(table, index, patient, is_loose)
        if scan is None:
            case = search.first_matching(search.candidates(set(positions.values())))
        else:
            case = search.first_matching([scan])
        if case is None:
            continue
        if by_outer_folders and _crosses_patients(search, case, by_outer_folders):
            return by_outer_folders
        return Layout(case, patient, split, positions, is_loose)
    if by_outer_folders:
        return by_outer_folders
    raise _no_scan_named(table, index, set(positions.values()))


def _no_scan_named(table: Table, index: RowIndex, targets: set[int]) -> NoScanNamedError:
    """Return the error for a table whose usual columns name no scan, with the line that reads another column."""
    detail = f"names no scan of the folder below its header in line {table.header.line}"
    remedy = 'give files in a column "image", or name the column of the scans with "scanColumn" in dataset.json'
    refused = table.invalid(detail, remedy)
    site_remedy = ""
    if targets:
        # Without targets this is only a trial, whose remedy nobody reads.
        site_remedy = _remedy_with_column(table, index, targets)
    return NoScanNamedError(refused.reason, refused.cause, refused.site_cause, refused.remedy, site_remedy)


def _remedy_with_column(table: Table, index: RowIndex, targets: set[int]) -> str:
    """Return how to read a table by a column of any heading that names most scans, or "" if it has none."""
    cells = {}
    for column, name in enumerate(table.columns):
        if name and column not in targets:
            cells[name] = set(table.values(column))
    heading = _most_exact(cells, index)
    if heading:
        return f"if its column {quoted([heading])} does, add {setting('scanColumn', heading)} to dataset.json"
    heading = _most_exact({name: set(map(folder_of_tiles, own)) for name, own in cells.items()}, index)
    if heading:
        line = setting("scanColumn", heading)
        return f"remove the files' endings from its column {quoted([heading])}, and add {line} to dataset.json"
    return ""


def _most_exact(cells: Mapping[str, set[str]], index: RowIndex) -> str:
    """Return the heading whose cells name most of the folder's scans in the smallest groups, or ""."""
    group_counts = {}
    for heading, own in cells.items():
        groups = set(map(index.find, own))
        if 2 * len(frozenset().union(*groups)) > len(index.scans):
            group_counts[heading] = len(groups)
    return max(group_counts, key=group_counts.__getitem__, default="")


def folder_of_tiles(cell: str) -> str:
    """Return a cell without a file's ending, as the folder slide_7 holds the tiles that were cut from slide_7.svs."""
    return re.sub(r"\.[A-Za-z]\w{1,4}$", "", stem_of(cell))


def _in_outer_folders(table: Table, index: RowIndex, layout: Layout) -> Layout | None:
    """Return a layout in which the patient names a folder around the scans' own, unless a column is to name them."""
    if _named_for_scans(table):
        return None
    return _with_level(table, index, layout)


def _named_for_scans(table: Table) -> list[int]:
    """Return the columns whose headings say that they name files, followed by those that name cases."""
    return [*columns.columns_with(table, FILE), *columns.columns_with(table, CASE)]


def _crosses_patients(search: _CaseColumns, case: int, outer: Layout) -> bool:
    """Return whether a cell of the column `case` names scans in another patient's folder, as a shared date does."""
    if case == outer.patient:
        return False
    rows = named_rows(search.table, outer, search.index, None)
    for of_patient, of_cell in zip(rows, search.found(case), strict=True):
        if of_patient.scans and not of_cell <= of_patient.scans:
            return True
    return False


def _with_level(table: Table, index: RowIndex, layout: Layout) -> Layout | None:
    level = index.level_of(columns.identifier_in(table, row, layout.case) for row in table.first_rows(layout.case))
    if level is None:
        return None
    return replace(layout, level=level)


def _by_patient_and_image(table: Table, index: RowIndex, layout: Layout, description: Description) -> Layout | None:
    """Return a layout in which the patient names the scans, if the column of images only selects among them.

    That is so if its cells, such as 1 and 2, recur from patient to patient, or name no scan by themselves.
    """
    images = columns.columns_with(table, FILE)
    if not images:
        return None
    if columns.columns_with(table, CASE):
        return None
    exact = _CaseColumns(table, index, layout.patient, is_loose=False)
    loose = replace(exact, is_loose=True)
    for column in images:
        if not exact.recurs(column) and loose.matches(column):
            # This column names the scans without the patient's help.
            return None

    found: Layout | None
    if exact.matches(layout.case):
        found = replace(layout, is_loose=False)
    elif loose.matches(layout.case):
        found = replace(layout, is_loose=True)
    else:
        found = _with_level(table, index, layout)
    if found is None:
        return None
    selection = select_among_scans(table, found, index, named_rows(table, found, index, None), description)
    if selection.columns.keys().isdisjoint(images):
        return None
    return found


@dataclass(frozen=True, slots=True)
class _CaseColumns:
    """Finds the columns of a table that may name its scans."""

    table: Table
    index: RowIndex
    patient: int | None
    is_loose: bool

    def found(self, column: int, rows: Iterable[Row] | None = None) -> list[frozenset[int]]:
        """Return the scans that a column names in each of `rows`, or in each row of the table."""
        is_patient = column == self.patient
        found = []
        for row in rows or self.table.rows:
            cell = columns.identifier_in(self.table, row, column)
            found.append(self.index.find(cell, is_patient=is_patient, is_loose=self.is_loose))
        return found

    def matches(self, column: int) -> int:
        """Return how many different scans, or groups of scans, a column names."""
        # A sample of rows could miss the few scans that a site has of a long table, so only repetitions are skipped.
        return len(set(self.found(column, self.table.first_rows(column))) - {frozenset()})

    def first_matching(self, candidates: Iterable[int]) -> int | None:
        for column in candidates:
            if self.matches(column):
                return column
        return None

    def candidates(self, targets: set[int]) -> list[int]:
        """Return the positions of the columns that may identify each row's scan, the likeliest first.

        A column's header counts more than whether its cells match scans, because a column of row numbers would also
        match files named 1.png, 2.png, and so on. The columns in `targets` hold classes.
        """
        others = [column for column in range(len(self.table.columns)) if column not in targets]
        files = list(filter(self._holds_files, others))
        named = _named_for_scans(self.table)
        named_files = [column for column in files if column in named]
        if self.first_matching(named_files) is None:
            self._refuse_several(self._of_other_scans(files))
        if files or named:
            # No other column counts, or it could stand in for one whose names are all wrong.
            named_files.sort(key=named.index)
            return list(dict.fromkeys([*named_files, *files, *named]))
        return self._by_cells(others)

    def _by_cells(self, others: Sequence[int]) -> list[int]:
        """Return the candidates of a table in which no column holds files, or is named for scans."""
        candidates = []
        for column in others:
            # A column without a heading holds the row numbers that pandas writes.
            if self.table.columns[column] and self._names_most(column):
                candidates.append(column)
        if self.patient in candidates:
            if any(map(self._is_within_patient, candidates)):
                # Another column is more exact, because it names some of the patient's scans.
                candidates.remove(self.patient)
            else:
                candidates = [column for column in candidates if not self._is_shared(column)]
        self._refuse_several(candidates)
        if not candidates:
            candidates = columns.columns_with(self.table, UNSPECIFIC)
        if self.patient is None:
            return candidates
        return [*candidates, self.patient]

    def recurs(self, column: int) -> bool:
        """Return whether different patients share a cell of this column, as they share a date or an image's number."""
        if self.patient is None:
            return False
        patient_of: dict[str, str] = {}
        for row in self.table.rows:
            cell = row.cells[column]
            patient = caseless(row.cells[self.patient])
            if not cell or not patient:
                continue
            if patient_of.setdefault(cell, patient) != patient:
                return True
        return False

    def _is_shared(self, column: int) -> bool:
        """Return whether a column's cells are common to several patients, in the table or among the files."""
        if self.recurs(column):
            return True
        if self.patient is None or column == self.patient:
            return False
        for named, own in zip(self.found(column), self.found(self.patient), strict=True):
            # A count or a series such as 3 fits the file 3.png of this patient, and those of others.
            if named & own and named - own:
                return True
        return False

    def _holds_files(self, column: int) -> bool:
        counts = Counter(self.table.values(column))
        files = sum(count for cell, count in counts.items() if ending_of(cell))
        return 2 * files > len(self.table.rows)

    def _names_most(self, column: int) -> bool:
        """Return whether a column names a scan in most of its rows, or names most of the folder's scans."""
        if any(map(self._is_measurement, self.table.values(column))):
            return False
        matches = self.matches(column)
        if not matches:
            return False
        if 2 * matches > self._count_records(column):
            return True
        # A site may hold a small part of a long table. But a long column of numbers fits numbered files by chance.
        if all(map(str.isdecimal, self.table.values(column))):
            return False
        return matches > _MIN_IN_PART and 2 * matches > len(self.index.scans)

    def _is_measurement(self, cell: str) -> bool:
        """Return whether a cell is a number such as 4.5E+06 that cannot be a scan's name, rounded by a spreadsheet."""
        if not ROUNDED.fullmatch(cell):
            return False
        digits = float(cell.partition("E")[2]) + 1
        return digits < _MIN_ROUNDED_DIGITS or digits not in self.index.number_lengths

    def _count_records(self, column: int) -> int:
        """Return the number of rows, in which those that repeat an identifier such as record_id count once."""
        is_identifier = columns.is_identifier(self.table.columns[column])
        distinct = len(set(self.table.values(column)))
        if is_identifier and 2 * distinct > len(self.index.scans):
            return distinct
        return len(self.table.rows)

    def _is_within_patient(self, column: int) -> bool:
        if self.patient is None or column == self.patient:
            return False
        return all(map(frozenset.issubset, self.found(column), self.found(self.patient)))

    def _of_other_scans(self, files: Sequence[int]) -> list[int]:
        """Return those of the table's columns `files` that each name a different set of scans.

        The columns are taken in order. One is skipped if it names no scan, or if a column that was already taken names
        at least half of its scans. Several results mean that a row describes several scans, such as one for each eye.
        """
        chosen: dict[int, frozenset[int]] = {}
        for column in files:
            scans = frozenset().union(*set(self.found(column)))
            if not scans:
                continue
            if any(2 * len(scans & earlier) >= len(scans) for earlier in chosen.values()):
                continue
            chosen[column] = scans
        return list(chosen)

    def _refuse_several(self, candidates: Sequence[int]) -> None:
        if len(candidates) > 1:
            cause = f"{self.table.title} has several columns in line {self.table.header.line} that could name the scans"
            raise competing(cause, [setting("scanColumn", self.table.columns[column]) for column in candidates])
