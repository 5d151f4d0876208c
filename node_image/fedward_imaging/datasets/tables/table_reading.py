"""Read the classes of a folder's scans from one or several tables, and record how the columns were understood."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import islice

from fedward_imaging.datasets.case_table import Suspicion, TableUse
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import Description, invalid
from fedward_imaging.datasets.parsing.split_names import cohort_split
from fedward_imaging.datasets.parsing.table import Table, is_named_labels
from fedward_imaging.datasets.parsing.words import folders_of
from fedward_imaging.datasets.refusals import competing, setting
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.case_columns import is_case_column, is_case_table
from fedward_imaging.datasets.tables.class_columns import class_columns, exclusive_columns, with_class_columns
from fedward_imaging.datasets.tables.finding_lists import (
    findings_in,
    findings_to_predict,
    listed_targets,
    with_finding_columns,
)
from fedward_imaging.datasets.tables.given import Given
from fedward_imaging.datasets.tables.label_table import check_header, possible_targets
from fedward_imaging.datasets.tables.layout import Layout
from fedward_imaging.datasets.tables.layout_search import layout_of
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.row_joining import Joined, join_rows
from fedward_imaging.datasets.tables.rows import Authority, Rows, TablePatients
from fedward_imaging.datasets.tables.selected_scans import RowSelection, quoted, refuse_unshown_sides
from fedward_imaging.datasets.tables.table_search import declared_name, table_split
from fedward_imaging.datasets.tables.unused_columns import (
    selection_notices,
    suspected_column,
    unclear_cell_notices,
)
from fedward_protocol.datasets.classes import MOST_TARGETS, Wanted, class_name
from fedward_protocol.findings import SiteFinding
from fedward_protocol.splits import Split
from fedward_protocol.text import listed


@dataclass(frozen=True)
class Reading:
    """What one table, or several that are read together, say about the scans of `index`.

    Attributes:
        described: the scans that a row names, by their positions, with the classes, patient and split of their rows.
        strays: an unreadable case for each row that has a class, but names no scan.
        wanted: the targets. A column with cells such as Effusion|Mass is replaced by one target for each finding in it.
        use: the tables, with a further column for each finding, and how their columns were understood.
        source: where the classes come from, for `data check` to show.
        selects: whether a column selects among a patient's scans.
        patients, split, suspicions, findings: as in `Rows`.
    """

    index: RowIndex
    described: Mapping[int, Case]
    strays: Sequence[Case]
    wanted: Wanted
    use: TableUse
    source: str = ""
    selects: bool = False
    patients: tuple[TablePatients, ...] = ()
    split: Given[Split] | None = None
    suspicions: tuple[Suspicion, ...] = ()
    findings: tuple[SiteFinding, ...] = ()

    @cached_property
    def cases(self) -> list[Case]:
        """All scans in their order, followed by the `strays`."""
        return [*(self.described.get(position, scan) for position, scan in enumerate(self.index.scans)), *self.strays]

    @property
    def table_patients(self) -> dict[int, str]:
        """The patient of each scan that has a row, by its position; empty without a column of patients."""
        described = self.described if "patients" in self.use.columns else {}
        return {position: case.patient for position, case in described.items() if case.lines and case.patient}

    def as_rows(self) -> Rows:
        return Rows(
            self.cases,
            self.use,
            self.wanted,
            self.source,
            self.patients,
            self.split,
            suspicions=self.suspicions,
            findings=self.findings,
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
    return replace(reading, use=replace(reading.use, listed_in=lists))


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
    is_plain = len(tables) == 1 and is_named_labels(tables[0].path)
    parts = []
    for table, layout in zip(tables, layouts, strict=True):
        split = None if is_plain else table_split(index.root, table.path)
        joined = join_rows(table, layout, index, description, split)
        refuse_unshown_sides(table, joined.selection)
        if wanted and len(tables) > 1 and layout.split is None:
            joined = _in_split(joined, cohort_split(split, [*folders_of(index.root, table.path), table.path.stem]))
        parts.append(joined)
    described = _described_once(parts, tables, description)
    strays = [case for joined in parts for case in joined.strays]

    names = listed(table.path.name for table in tables)
    pairs = list(zip(tables, parts, strict=True))
    selecting = dict.fromkeys(table.columns[column] for table, joined in pairs for column in joined.selection.columns)
    source = f"{names}, whose column {quoted(selecting, 'and')} selects among a patient's scans" if selecting else names
    uses = _uses(tables[0], layouts[0], parts[0].selection, lists or {}, marked or {}, description)
    findings = unclear_cell_notices(tables, wanted, [*described.values(), *strays], description)
    for table, joined in pairs:
        findings += selection_notices(table, joined.selection, described)
    use = TableUse(tuple(tables), tables[0].path, columns=uses)
    reading = Reading(index, described, strays, wanted, use, source, bool(selecting), findings=findings)
    patients, stated_split = _statements(reading, names)
    return replace(reading, patients=patients, split=stated_split, suspicions=_suspicions(reading, layouts[0]))


def _in_split(joined: Joined, split: Split | None) -> Joined:
    """Give the cases of a table such as test.csv its split, unless they have one."""

    def placed(case: Case) -> Case:
        return replace(case, split=split) if split and case.split is Split.UNDECIDED else case

    described = {position: placed(case) for position, case in joined.described.items()}
    return Joined(described, list(map(placed, joined.strays)), joined.selection)


def _described_once(parts: Sequence[Joined], tables: Sequence[Table], description: Description) -> dict[int, Case]:
    """Return the scans that any of the tables names. Refuse tables of which two have a row for one scan."""
    described: dict[int, Case] = {}
    for joined in parts:
        for position, case in joined.described.items():
            if position not in described or not described[position].lines:
                described[position] = case
            elif case.lines:
                choices = [setting("labelTable", declared_name(each.path, description)) for each in tables]
                raise competing("two tables have a row for one scan", choices)
    return dict(sorted(described.items()))


def _statements(reading: Reading, source: str) -> tuple[tuple[TablePatients, ...], Given[Split] | None]:
    """Return the patients and the splits that the tables add to those which the scans had before."""
    pairs = [(case, reading.index.scans[position]) for position, case in reading.described.items()]
    pairs += [(case, Case("", {}, None)) for case in reading.strays]
    cases = [case for case, _ in pairs]
    patients = Given.by(source, cases, [case.patient if case.patient != scan.patient else None for case, scan in pairs])
    split = Given.by(source, cases, [case.split if case.split != scan.split else None for case, scan in pairs])
    authority = Authority.STUDY
    if "patients" in reading.use.columns:
        authority = Authority.CLASSES if reading.wanted else Authority.BESIDE
    stated = (TablePatients(source, patients.values, authority),) if patients.values else ()
    return stated, split if split.values else None


def _lists(tables: Sequence[Table], wanted: Wanted) -> dict[str, str]:
    """Map each target that is a finding in cells such as Effusion|Mass to the name of the column with those cells."""
    return {name: table.columns[column] for table in tables for name, column in listed_targets(table, wanted).items()}


def _common_targets(tables: Sequence[Table], description: Description) -> list[str]:
    declared = set(map(class_name, [*description.columns.values(), *_of_cases(tables[0], description)]))
    offered = [name for name in _offered_targets(tables[0]) if class_name(name) not in declared]
    return [name for name in offered if all(columns.has_column(table, name) for table in tables)]


def _of_cases(table: Table, description: Description) -> list[str]:
    """Return the columns by which a table of classes also lists the cases, if dataset.json gives it for that too."""
    lists_cases = is_case_table(table, description)
    return [name for name in table.columns if lists_cases and is_case_column(name)]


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


def _suspicions(reading: Reading, layout: Layout) -> tuple[Suspicion, ...]:
    """Return the unused column that seems to give the patients, with its cells in each table."""
    cases = list(reading.described.values())
    if layout.patient is None:
        # The patients that only join the views of a study do not count as given.
        cases = [replace(case, patient=reading.index.scans[at].patient) for at, case in reading.described.items()]
    by_column: dict[str, Suspicion] = {}
    for table in reading.use.read:
        unused = [column for column, name in enumerate(table.columns) if name in reading.use.columns.get("unused", ())]
        for found in suspected_column(table, unused, _cases_of(table, cases)):
            earlier = by_column.get(found.setting, found)
            by_column[found.setting] = replace(earlier, patients={**earlier.patients, **found.patients})
    return tuple(by_column.values())


def _uses(
    table: Table,
    layout: Layout,
    selection: RowSelection,
    lists: Mapping[str, str],
    marked: Mapping[str, Sequence[str]],
    description: Description,
) -> dict[str, tuple[str, ...]]:
    """Return a table's column names grouped by their use, such as "scans", "patients", "classes" or "unused"."""
    uses: dict[str, list[str]] = defaultdict(list)
    roles = {"scans": layout.case, "patients": layout.patient, "split": layout.split}
    for role, column in roles.items():
        if column is not None:
            uses[role].append(table.columns[column] or f"column {column + 1}")
    for column, aspect in selection.columns.items():
        uses[f"selects scans by {aspect}"].append(table.columns[column] or f"column {column + 1}")
    for_classes, for_one_class, for_findings = columns.CLASS_USES
    of_classes = {class_name(name) for names in marked.values() for name in names}
    of_cases = _of_cases(table, description)
    for column, name in enumerate(table.columns):
        if class_name(name) in of_classes:
            uses[for_one_class].append(name)
        elif name in lists.values():
            uses[for_findings].append(name)
        elif column in layout.targets.values():
            uses[for_classes] += [] if name in lists or name in marked else [name]
        elif column not in (*roles.values(), *selection.columns) and (name or table.values(column)):
            uses["cases" if name in of_cases else "unused"].append(name or f"column {column + 1}")
    return {use: tuple(names) for use, names in sorted(uses.items(), key=lambda item: item[0] == "unused") if names}
