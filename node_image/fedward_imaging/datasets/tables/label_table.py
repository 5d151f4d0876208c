"""Give scans their classes, patients and splits from a table of labels.

`layout_of` finds the columns that name the scan, the patient and the split. `join_rows` then gives each scan its rows.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import NamedTuple

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.split_names import cohort_split, folder_split, split_of_cell, split_within
from fedward_imaging.datasets.parsing.table import Row, Table, TableFile
from fedward_imaging.datasets.parsing.words import folders_of
from fedward_imaging.datasets.refusals import ExplainedError, competing, setting
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.case_columns import scan_heading
from fedward_imaging.datasets.tables.column_matching import Aspect, aspect_of
from fedward_imaging.datasets.tables.finding_lists import are_within_cells
from fedward_imaging.datasets.tables.fold_columns import repeating_fold_column
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.row_selection import select_scans
from fedward_imaging.datasets.tables.selected_scans import (
    NamedRow,
    RowSelection,
    declaration,
    differing_columns,
    quoted,
)
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.classes import LONGEST_NAME, MOST_TARGETS, class_name
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.name_index import CASE, FILE, PATIENT, ROUNDED, UNSPECIFIC, has_role
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.text import listed

TABLE = "labels.csv"

_MIN_ROUNDED_DIGITS = 7
"""A spreadsheet does not round an identifier that has fewer digits."""
_MIN_IN_PART = 4
"""This many cells of a long table can match scans by chance."""


class NoScanNamedError(ExplainedError):
    """No column of a table names any scan of the folder."""


def read_label_table(file: TableFile, targets: Sequence[str]) -> Table:
    """Read a table of labels. Its header is recognised by usual column names for cases or patients, or by `targets`."""
    # A target may be a finding within cells, such as Effusion|Mass, whose row must not be taken for the header.
    with suppress(RefusedError):
        table = file.parse(columns.is_key)
        lacking = [target for target in targets if not columns.has_column(table, target)]
        if not lacking or are_within_cells(table, lacking):
            return table
    wanted = set(map(class_name, targets))
    return file.parse(lambda name: columns.is_key(name) or class_name(name) in wanted)


def possible_targets(table: Table) -> list[str]:
    """Return the columns that could be targets: those with few, short values, most of which are repeated."""
    targets: dict[str, str] = {}
    folds = repeating_fold_column(table.columns, [row.cells for row in table.rows])
    for column, name in enumerate(table.columns):
        if not 0 < len(name) <= LONGEST_NAME:
            continue
        if columns.is_key(name) or column == folds:
            continue
        if not _repeats_its_values(table, column):
            continue
        if columns.why_no_classes(table, column):
            continue
        targets.setdefault(class_name(name), name)
    return list(targets.values())[:MOST_TARGETS]


def _repeats_its_values(table: Table, column: int) -> bool:
    classes = set()
    filled = 0
    for cell, count in Counter(table.values(column)).items():
        if columns.class_in(cell):
            classes.add(class_name(cell))
            filled += count
    if len(classes) == filled:
        return False
    # Even a table of three rows may have two classes.
    return len(classes) <= max(2, filled // 2)


@dataclass(frozen=True, slots=True)
class Layout:
    """The positions of a table's columns.

    Attributes:
        is_loose: a cell in the column `case` need only match the start of a scan's name, or the number in that name.
        level: the level of the folders that the cells name, if the scans lie deeper, as in P01/left/1.png.
    """

    case: int
    patient: int | None
    split: int | None
    targets: Mapping[str, int]
    is_loose: bool = False
    level: int | None = None


class Joined(NamedTuple):
    """What one table says about the scans.

    Attributes:
        described: the scans that a row names, by their positions, with the classes, patient and split of their rows.
        strays: an unreadable case for each row that has a class, but names no scan.
        selection: how columns have selected among the scans of a patient.
    """

    described: dict[int, Case]
    strays: list[Case]
    selection: RowSelection


def lacks_header(table: Table, index: RowIndex) -> bool:
    """Return whether a table has no header row, which shows in a first row that already names one of the scans."""
    if any(map(columns.is_key, table.columns)):
        return False
    for column, heading in enumerate(table.columns):
        scans = index.find(heading)
        if not scans:
            continue
        if 2 * len(scans) >= len(index.scans):
            # A true heading, such as "images", can be the name of the scans' folder.
            continue
        naming_rows = sum(bool(index.find(cell)) for cell in table.values(column))
        if 2 * naming_rows > len(table.rows):
            return True
    return False


def check_header(table: Table, index: RowIndex) -> None:
    """Refuse a table without a header."""
    if lacks_header(table, index):
        detail = f"has no header, since line {table.header.line} names a scan"
        raise table.invalid(detail, "add a first line that names the columns, such as image,diagnosis")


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
    rows = _named_rows(search.table, outer, search.index, None)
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
    selection = _select(table, found, index, _named_rows(table, found, index, None), description)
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


def join_rows(
    table: Table, layout: Layout, index: RowIndex, description: Description, split: str | None = None
) -> Joined:
    """Give the scans that a table names the classes, patient and split of their rows.

    Args:
        table: the table of labels.
        layout: the positions of the table's columns.
        index: finds the scans that a cell names.
        description: the parsed dataset.json, which may map cells to classes.
        split: the split that the table is named after, which distinguishes train/1.png from test/1.png.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN, with the line of a row that is ambiguous or contradicts another.
    """
    named = _named_rows(table, layout, index, split)
    if layout.targets:
        selection = _select(table, layout, index, named, description)
    else:
        # The patient is the same whichever scans a row describes.
        selection = _select(table, layout, index, [], description)
    rows, group_rows = _rows_of_scans(table, layout, index, named, selection)

    has_studies = any(len(match.scans) > 1 for match in named)
    has_patients = layout.patient is not None or index.has_patients
    if has_studies and not has_patients:
        # The views of a study must stay together.
        layout = replace(layout, patient=layout.case)

    described = {}
    for position in sorted({*rows, *group_rows}):
        scan = index.scans[position]
        if position in rows:
            own = _without_other_targets(layout, selection, position)
            described[position] = _described(table, own, scan, rows[position], description)
        else:
            # A scan that no row selects has no class, but still belongs to the patient.
            case = _described(table, replace(layout, targets={}), scan, [group_rows[position]], description)
            described[position] = replace(scan, patient=case.patient, aliases=case.aliases)
    return Joined(described, _cases_without_scan(table, layout, named, description), selection)


def rows_by_scan(table: Table, layout: Layout, index: RowIndex, split: str | None = None) -> dict[int, list[Row]]:
    """Return all rows that name each scan, its study or its patient, by the scan's position in `index`."""
    rows = defaultdict(list)
    for match in _named_rows(table, layout, index, split):
        for position in match.scans:
            rows[position].append(match.row)
    return rows


def _rows_of_scans(
    table: Table, layout: Layout, index: RowIndex, named: Sequence[NamedRow], selection: RowSelection
) -> tuple[dict[int, list[Row]], dict[int, Row]]:
    """Return the rows that describe each scan, and for each scan a row that names its patient or study."""
    rows: dict[int, list[Row]] = defaultdict(list)
    first_rows: dict[frozenset[int], Row] = {}
    for row, cell, found, _ in named:
        selected = selection.scans.get(row.line, found)
        if not _is_ambiguous(layout, index, cell, found):
            first_rows.setdefault(found, row)
        elif len(selected) > 1:
            detail = f"has a name in line {row.line} that matches {len(found)} scans"
            raise table.invalid(detail, "give the file name with its folder and extension")
        for position in selected:
            rows[position].append(row)
    group_rows: dict[int, Row] = {}
    for scans, row in first_rows.items():
        group_rows.update(dict.fromkeys(scans, row))
    return rows, group_rows


def _is_ambiguous(layout: Layout, index: RowIndex, cell: str, found: frozenset[int]) -> bool:
    """Return whether a cell matches several scans that do not belong together, as 1.png does in several folders."""
    if len(found) < 2:
        return False
    if layout.case == layout.patient:
        return False
    return not index.is_study(cell)


def _cases_without_scan(
    table: Table, layout: Layout, named: Sequence[NamedRow], description: Description
) -> list[Case]:
    """Return an unreadable case for each row that has a class, but matches no scan."""
    strays = []
    for row, _, found, _ in named:
        if found:
            continue
        if any(columns.class_in(row.cells[column]) for column in layout.targets.values()):
            strays.append(row)
    lines = listed(str(row.line) for row in strays)
    detail = f"{table.title} names no scan of the folder in line {lines}"
    remedy = "correct the name, or remove the row"
    cases = []
    for row in strays:
        name = stem_of(re.split(r"[/\\]", row.cells[layout.case])[-1]) or f"line {row.line}"
        stray = Case(name, {}, None, fault=(Reason.CASE_UNREADABLE, detail, remedy))
        cases.append(_described(table, layout, stray, [row], description))
    return cases


def _without_other_targets(layout: Layout, selection: RowSelection, position: int) -> Layout:
    """Return the layout without the targets that are about another side, view or visit than that at `position`."""
    others = [column for column, scans in selection.other_scans.items() if position in scans]
    if not others:
        return layout
    return replace(layout, targets={name: column for name, column in layout.targets.items() if column not in others})


def _named_rows(table: Table, layout: Layout, index: RowIndex, split: str | None) -> list[NamedRow]:
    """Return each row with all scans that its cell for the case names."""
    named = []
    for row in table.rows:
        cell = columns.identifier_in(table, row, layout.case)
        if layout.level is None:
            found = index.find(cell, is_patient=layout.case == layout.patient, is_loose=layout.is_loose)
        else:
            found = index.find_at_level(cell, layout.level)
        named.append(NamedRow(row, cell, _in_split(index, found, split)))
    return named


def _select(
    table: Table, layout: Layout, index: RowIndex, named: Sequence[NamedRow], description: Description
) -> RowSelection:
    groups = [match for match in named if _names_group(layout, index, match)]
    if groups and _names_single_files(table, layout, named, description):
        # A row that gives the start of one file's name, as INbreast's do, describes that file like its whole name.
        groups = [match for match in groups if len(match.scans) > 1]
    keys = (layout.case, layout.patient, layout.split)
    return select_scans(table, groups, index.facts_of, keys, list(layout.targets.values()), description)


def _names_single_files(table: Table, layout: Layout, named: Sequence[NamedRow], description: Description) -> bool:
    """Return whether the column of the scans names files, and not patients or studies that happen to have only one."""
    if layout.case == layout.patient:
        return False
    heading = table.columns[layout.case]
    is_of_files = has_role(heading, FILE) or aspect_of(heading) is Aspect.IMAGE
    if not is_of_files and "scan" not in description.columns:
        return False
    selecting = [column for column, name in enumerate(table.columns) if aspect_of(name) is not Aspect.NAME]
    described = defaultdict(set)
    for row, _, scans, _ in named:
        if scans:
            described[scans].add(tuple(row.cells[column] for column in selecting))
    single = 0
    for scans, descriptions in described.items():
        # A cell with a row for each side names a patient, even if only one side was scanned.
        if len(scans) == 1 and len(descriptions) == 1:
            single += 1
    return 2 * single > len(described)


def _names_group(layout: Layout, index: RowIndex, named: NamedRow) -> bool:
    """Return whether a row names a patient or a study, among whose scans its other columns may select."""
    if not named.scans:
        return False
    if len(named.scans) > 1:
        return True
    if layout.case == layout.patient:
        # A patient's only scan can still be of another side than the row.
        return True
    return not index.names_file(named.key, min(named.scans))


def _in_split(index: RowIndex, found: frozenset[int], split: str | None) -> frozenset[int]:
    """Narrow `found`, the positions of the scans that match a table's cell, to those in the folder of `split`.

    If none lies there, return those outside the test folder. If `split` is None, return them all.
    """
    if split is None:
        return found
    in_split = set()
    outside_test = set()
    for position in found:
        own = folder_split(folders_of(index.root, index.scans[position].files[0]))
        if own == split:
            in_split.add(position)
        if own != Split.TEST:
            outside_test.add(position)
    return frozenset(in_split or outside_test)


def _described(table: Table, layout: Layout, scan: Case, rows: Sequence[Row], description: Description) -> Case:
    """Return a scan with the classes, patient and split from its table rows.

    Several rows may repeat or complete each other, but a contradiction is an error.
    """
    classes = _classes_in(table, layout, rows, description)
    patient = _patient_in(table, layout, rows)
    split = None
    if layout.split is not None and layout.targets:
        splits = {row.line: split_in(table, row, layout.split) for row in rows}
        split = _agreed(table, layout, rows, "the split", splits, str)
    if split and scan.split not in (Split.UNDECIDED, split):
        detail = f"{table.title} splits differently in line {rows[0].line} than the dataset's other files"
        raise RefusedError(Reason.MALFORMED, detail, "keep one of the two splits")
    aliases = [*scan.aliases, *(row.cells[layout.case] for row in rows)]
    if scan.patient:
        aliases.append(scan.patient)
    return replace(
        scan,
        classes=classes,
        patient=patient or scan.patient,
        split=Split(split) if split else scan.split,
        lines=tuple(row.line for row in rows),
        table=table.path,
        aliases=tuple(dict.fromkeys(aliases)),
    )


def _classes_in(table: Table, layout: Layout, rows: Sequence[Row], description: Description) -> dict[str, str]:
    classes = {}
    for target, column in layout.targets.items():
        cells = {row.line: columns.class_in(columns.meaning_of(row.cells[column], target, description)) for row in rows}
        name = _agreed(table, layout, rows, f'"{target}"', cells, class_name)
        if name:
            classes[target] = name
    return classes


def _patient_in(table: Table, layout: Layout, rows: Sequence[Row]) -> str | None:
    if layout.patient is None:
        return None
    names = {}
    for row in rows:
        name = columns.identifier_in(table, row, layout.patient)
        # A cell such as "n/a" names no patient, just as it names no class.
        if columns.class_in(name):
            names[row.line] = name
    return _agreed(table, layout, rows, "the patient", names, caseless)


def _agreed(
    table: Table,
    layout: Layout,
    rows: Sequence[Row],
    what: str,
    values: Mapping[int, str | None],
    normalise: Callable[[str], str],
) -> str | None:
    """Return the one value that the rows of a scan give, or None. `values` has each row's value by its line."""
    given = {line: value for line, value in values.items() if value}
    if len(set(map(normalise, given.values()))) > 1:
        detail = f"gives one scan different values for {what} in the lines {listed(map(str, given))}"
        raise _contradiction(table, layout, [row for row in rows if row.line in given], detail)
    return next(iter(given.values()), None)


def _contradiction(table: Table, layout: Layout, rows: Sequence[Row], detail: str) -> RefusedError:
    """Return the error for rows that give one scan different values, with the other columns in which they differ."""
    keys = {layout.case, layout.patient, layout.split}
    names = differing_columns(table, rows, keys, layout.targets.values())
    if not names:
        return table.invalid(detail, "keep one row for each scan")
    remedy = 'if the rows describe different scans, give their files in a column "image"; otherwise make them agree'
    refused = table.invalid(f"{detail}, which also differ in another column", remedy)
    refused.site_cause = f"{table.path.name} {detail}, which also differ in {quoted(names)}"
    refused.site_remedy = (
        'if the rows describe different scans, give their files in a column "image", or put that column\'s values '
        f"into the scans' paths and add {declaration(names[:1], selects=True)} to dataset.json; otherwise make the "
        "rows agree"
    )
    return refused


def split_in(table: Table, row: Row, column: int) -> str:
    """Return the split that a cell names, or "" if it is empty."""
    cell = row.cells[column]
    if not columns.class_in(cell):
        return ""
    if class_name(cell) == Split.UNUSED:
        return Split.UNUSED
    split = cohort_split(split_within(cell), [cell]) or split_of_cell(cell)
    if split is None:
        detail = f'{table.title} must give the "split" as train, val or test, or leave it empty'
        raise RefusedError(Reason.MALFORMED, detail, f"correct line {row.line}")
    return split
