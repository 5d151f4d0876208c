"""Give each scan the classes, the patient and the split of its rows in a table of labels."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.split_names import cohort_split, split_of_cell, split_within
from fedward_imaging.datasets.parsing.table import Row, Table
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.layout import Layout, named_rows, select_among_scans
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.selected_scans import (
    NamedRow,
    RowSelection,
    declaration,
    differing_columns,
    quoted,
)
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.text import listed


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
    named = named_rows(table, layout, index, split)
    if layout.targets:
        selection = select_among_scans(table, layout, index, named, description)
    else:
        # The patient is the same whichever scans a row describes.
        selection = select_among_scans(table, layout, index, [], description)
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
    for match in named_rows(table, layout, index, split):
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
