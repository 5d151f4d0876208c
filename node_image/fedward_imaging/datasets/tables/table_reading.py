"""Read the classes of a folder's scans from one or several tables, and record how the columns were understood."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice, zip_longest

from fedward_imaging.datasets.case_table import CaseTable, Suspicion
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import Description, invalid
from fedward_imaging.datasets.refusals import competing, setting
from fedward_imaging.datasets.split_names import cohort_split
from fedward_imaging.datasets.splits.proposals import Proposal, Rank, Topic, propose
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.class_columns import class_columns, exclusive_columns, with_class_columns
from fedward_imaging.datasets.tables.finding_lists import (
    findings_in,
    findings_to_predict,
    listed_targets,
    with_finding_columns,
)
from fedward_imaging.datasets.tables.label_table import Layout, check_header, join_rows, layout_of, possible_targets
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.selected_scans import RowSelection, quoted
from fedward_imaging.datasets.tables.table import Table, is_named_labels
from fedward_imaging.datasets.tables.table_search import declared_name, table_split
from fedward_imaging.datasets.tables.unused_columns import (
    selection_notices,
    suspected_column,
    unclear_cell_notices,
)
from fedward_imaging.datasets.words import folders_of
from fedward_protocol.datasets.classes import MOST_TARGETS, Wanted, class_name
from fedward_protocol.findings import SiteFinding
from fedward_protocol.splits import Split
from fedward_protocol.text import listed


@dataclass(frozen=True, slots=True)
class Reading:
    """The result of reading a dataset's tables: the class, patient and split that they give each scan.

    Attributes:
        cases: the scans in their order, followed by a case for each row that names no scan.
        wanted: the targets. A column with cells such as Effusion|Mass is replaced by one target for each finding in it.
        findings: for each target that is such a finding, the name of the column that lists it.
        tables: the tables, with a further column for each finding.
        sources: where the classes, patients and split come from, for `data check` to show.
        columns: the names of the tables' columns by their use, for `data check` to show.
        proposals: the assignments of cases to patients and to splits that the tables give.
        selects: whether a column selects among a patient's scans.
        suspicions: the unused column that seems to give the patients, if any.
    """

    cases: list[Case]
    wanted: Wanted
    findings: Mapping[str, str]
    tables: tuple[Table, ...]
    notices: tuple[SiteFinding, ...]
    sources: Mapping[str, str]
    columns: Mapping[str, tuple[str, ...]]
    proposals: Sequence[Proposal] = ()
    selects: bool = False
    suspicions: tuple[Suspicion, ...] = ()

    def record_in(self, folder: CaseTable) -> CaseTable:
        """Return the dataset `folder` with these tables, their warnings and the use of their columns recorded."""
        return replace(
            folder,
            table=self.tables[0].path,
            tables=self.tables,
            findings=self.findings,
            notices=folder.notices + self.notices,
            suspicions=folder.suspicions + self.suspicions,
            sources={**folder.sources, **self.sources},
            columns=self.columns,
        )


def has_targets(table: Table, wanted: Wanted) -> bool:
    """Return whether a table has classes for any of the `wanted` targets; if none is wanted, for any target."""
    if not wanted:
        return bool(_offered_targets(table))
    if any(columns.has_column(table, target) for target in wanted):
        return True
    return bool(listed_targets(table, wanted) or class_columns(table, wanted))


def read_classes(tables: Sequence[Table], index: RowIndex, wanted: Wanted, description: Description) -> Reading:
    """Read each scan's classes for the `wanted` targets from the tables.

    If no target is wanted, every column that could be a target is read.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN, with line and cause.
    """
    for table in tables:
        check_header(table, index)
    # First, because any later refusal says something about the target's column.
    check_allowed(wanted, _lists(tables, wanted), description)
    marked = [class_columns(table, wanted) for table in tables]
    # The hospital allows columns, so a job must not reach others by listing them as classes.
    check_allowed({name: () for each in marked for names in each.values() for name in names}, {}, description)
    tables = [with_class_columns(table, own, description) for table, own in zip(tables, marked, strict=True)]
    if wanted:
        wanted = _one_for_each_finding(tables, wanted, findings_to_predict)
    else:
        # A job may name any of the findings, so all are offered.
        offered = _one_for_each_finding(tables, dict.fromkeys(_common_targets(tables, description), ()), findings_in)
        wanted = dict(islice(offered.items(), MOST_TARGETS))
    if len(wanted) > MOST_TARGETS:
        detail = f"lists {len(wanted)} findings, and a job has at most {MOST_TARGETS} targets"
        raise tables[0].invalid(detail, "name the findings that you need as targets")
    lists = _lists(tables, wanted)
    extended = []
    for table in tables:
        lacking = [target for target in lists if not columns.has_column(table, target)]
        findings = {target: columns.target_column(table, lists[target]) for target in lacking}
        extended.append(with_finding_columns(table, findings, description))
        _check_columns(extended[-1], wanted)
    reading = read_rows(extended, index, wanted, description, lists, marked[0])
    return replace(reading, findings=lists)


def read_rows(
    tables: Sequence[Table],
    index: RowIndex,
    wanted: Wanted,
    description: Description,
    lists: Mapping[str, str] | None = None,
    marked: Mapping[str, Sequence[str]] | None = None,
    *,
    like_classes: bool = False,
) -> Reading:
    """Read each scan's patient from the tables and, if any targets are `wanted`, its classes and its split.

    `lists` and `marked` have the columns from which a target's column was made: the one that lists it as a finding, or
    one for each of its classes. `like_classes` is as in `layout_of`.
    """
    layouts = [layout_of(table, index, list(wanted), description, like_classes=like_classes) for table in tables]
    cases = list(index.scans)
    selections = []
    for table, layout in zip(tables, layouts, strict=True):
        is_plain = len(tables) == 1 and is_named_labels(table.path)
        split = None if is_plain else table_split(index.root, table.path)
        of_table = cohort_split(split, [*folders_of(index.root, table.path), table.path.stem])
        joined, selection = join_rows(table, layout, index, description, split)
        selections.append(selection)
        for position, case in enumerate(joined):
            placed = case
            if of_table and len(tables) > 1 and layout.split is None and case.split is Split.UNDECIDED:
                placed = replace(case, split=of_table)
            if position >= len(index.scans):
                cases.append(placed)
            elif case.lines and cases[position].lines:
                choices = [setting("labelTable", declared_name(each.path, description)) for each in tables]
                raise competing("two tables have a row for one scan", choices)
            elif case.lines:
                cases[position] = placed
            elif not cases[position].lines and case.patient:
                cases[position] = case
    names = listed(table.path.name for table in tables)
    sources = {"classes": names} if wanted else {}
    pairs_of_tables = list(zip(tables, selections, strict=True))
    if selecting := dict.fromkeys(table.columns[column] for table, each in pairs_of_tables for column in each.columns):
        sources["classes"] += f", whose column {quoted(selecting, 'and')} selects among a patient's scans"
    uses = _uses(tables[0], layouts[0], selections[0], lists or {}, marked or {})
    # The cases also carry what the scans had before, which is not the table's to propose.
    pairs = list(zip_longest(cases, index.scans, fillvalue=Case("", {}, None)))
    patients = [(case, case.patient) for case, scan in pairs if case.patient != scan.patient]
    splits = [(case, case.split) for case, scan in pairs if case.split != scan.split]
    rank = Rank.LABEL_TABLE if wanted else Rank.FOUND_TABLE
    proposals = propose(Topic.PATIENTS, rank if "patients" in uses else Rank.STUDY, names, patients)
    proposals += propose(Topic.SPLIT, rank, names, splits if wanted else [])
    reading = Reading(cases, wanted, {}, tuple(tables), (), sources, uses, proposals, bool(selecting))
    notices = unclear_cell_notices(reading.tables, wanted, cases, description)
    for table, selection in pairs_of_tables:
        notices += selection_notices(table, selection, cases)
    return replace(reading, notices=notices, suspicions=_suspicions(reading, layouts[0], index))


def _lists(tables: Sequence[Table], wanted: Wanted) -> dict[str, str]:
    """Map each target that is a finding in cells such as Effusion|Mass to the name of the column with those cells."""
    return {name: table.columns[column] for table in tables for name, column in listed_targets(table, wanted).items()}


def _common_targets(tables: Sequence[Table], description: Description) -> list[str]:
    declared = set(map(class_name, description.columns.values()))
    offered = [name for name in _offered_targets(tables[0]) if class_name(name) not in declared]
    return [name for name in offered if all(columns.has_column(table, name) for table in tables)]


def _offered_targets(table: Table) -> list[str]:
    plain = set(possible_targets(table))
    names = [name for column, name in enumerate(table.columns) if name in plain or _is_short_list(table, column)]
    return list(dict.fromkeys(names))


def _is_short_list(table: Table, column: int) -> bool:
    return bool(table.columns[column]) and 0 < len(findings_in(table, column)) <= MOST_TARGETS


def _one_for_each_finding(tables: Sequence[Table], wanted: Wanted, find: Callable[[Table, int], list[str]]) -> Wanted:
    """Replace each wanted target whose column has cells such as Effusion|Mass by one target for each finding.

    A target for which the job lists the classes is kept as it is.
    """
    targets: dict[str, tuple[str, Sequence[str]]] = {}
    for target, classes in wanted.items():
        holders = [] if classes else [table for table in tables if columns.has_column(table, target)]
        findings = [name for table in holders for name in find(table, columns.target_column(table, target))]
        for name in findings or [target]:
            targets.setdefault(class_name(name), (name, () if findings else classes))
    return dict(targets.values())


def _check_columns(table: Table, wanted: Wanted) -> None:
    if not wanted:
        raise table.invalid(f"has no column of classes in line {table.header.line}", "add one, such as diagnosis")
    for target, classes in wanted.items():
        try:
            column = columns.target_column(table, target)
        except columns.ColumnMissingError as missing:
            if names := exclusive_columns(table):
                option = shlex.quote(f"{target}={','.join(names)}")
                missing.site_remedy = f"to read its column for each class, give --target {option}"
            raise
        if not classes and (cause := columns.why_no_classes(table, column)):
            raise table.invalid(f'{cause}, in its column "{target}"', "choose a column of classes")


def check_allowed(wanted: Wanted, lists: Mapping[str, str], description: Description) -> None:
    """Refuse a job's target that the hospital has not listed under "targets" in dataset.json, if that field exists.

    A finding is also allowed if its column is listed; `lists` has that column's name for each finding.
    """
    declared = set(map(class_name, description.targets))
    for target in wanted:
        if declared and declared.isdisjoint({class_name(target), class_name(lists.get(target, target))}):
            raise invalid(f'does not list "{target}" under "targets"', "choose one of those, or add it")


def _cases_of(table: Table, cases: Sequence[Case]) -> list[Case]:
    return [case for case in cases if case.table == table.path and case.images]


def _suspicions(reading: Reading, layout: Layout, index: RowIndex) -> tuple[Suspicion, ...]:
    """Return the unused column that seems to give the patients, with its cells in each table."""
    pairs = zip(reading.cases, index.scans, strict=False)
    # The patients that only join the views of a study do not count as given.
    cases = [replace(case, patient=scan.patient) if layout.patient is None else case for case, scan in pairs]
    by_column: dict[str, Suspicion] = {}
    for table in reading.tables:
        unused = [column for column, name in enumerate(table.columns) if name in reading.columns.get("unused", ())]
        for found in suspected_column(table, unused, _cases_of(table, cases)):
            earlier = by_column.get(found.setting, found)
            by_column[found.setting] = replace(earlier, patients={**earlier.patients, **found.patients})
    return tuple(by_column.values())


def _uses(
    table: Table, layout: Layout, selection: RowSelection, lists: Mapping[str, str], marked: Mapping[str, Sequence[str]]
) -> dict[str, tuple[str, ...]]:
    """Return a table's column names grouped by their use, such as "scans", "patients", "classes" or "unused"."""
    uses: dict[str, list[str]] = defaultdict(list)
    roles = {"scans": layout.case, "patients": layout.patient, "split": layout.split}
    for role, column in roles.items():
        if column is not None:
            uses[role].append(table.columns[column] or f"column {column + 1}")
    for column, aspect in selection.columns.items():
        uses[f"selects scans by {aspect}"].append(table.columns[column] or f"column {column + 1}")
    of_classes = {class_name(name) for names in marked.values() for name in names}
    for column, name in enumerate(table.columns):
        if class_name(name) in of_classes:
            uses["one for each class"].append(name)
        elif name in lists.values():
            uses["several findings in a cell, with a target for each"].append(name)
        elif column in layout.targets.values():
            uses["classes"] += [] if name in lists or name in marked else [name]
        elif column not in (*roles.values(), *selection.columns) and (name or table.values(column)):
            uses["unused"].append(name or f"column {column + 1}")
    return {use: tuple(names) for use, names in sorted(uses.items(), key=lambda item: item[0] == "unused") if names}
