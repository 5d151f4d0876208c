"""Decide which scans a row describes. The DICOM import and plain folders share this rule.

A row describes all scans of its patient or study, unless another column selects among them. A column does if

- its cells are sides or views, and the scans' headers or paths show these;
- it is named like a study's date, a visit, a series, an image or a slice, and fits a scan. A column that is only
  called date, or whose numbers have no label in the paths, must fit one for at least half of the patients;
- it has any other name, and tells apart the scans of nearly all patients, or of most if each of its words fits a scan.
  Bare numbers and letters never do, because a grade or a reader would fit P01_1.png and P01_2.png just as well.

A number that may as well count a patient's files, such as that of a series beside P01/1.png, does not select.

A target selects for itself if its heading names a side, a view or a visit, as glaucoma_left does.

If a column seems meant to select and cannot, its rows describe all scans, and the caller must say so.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence

from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.tables.column_matching import Aspect, Column, Group, Match, aspect_of
from fedward_imaging.datasets.tables.scan_facts import ScanFacts, tokens_of
from fedward_imaging.datasets.tables.selected_scans import NamedRow, RowSelection
from fedward_imaging.datasets.tables.selecting_columns import ColumnRules
from fedward_imaging.datasets.tables.table import Table
from fedward_imaging.datasets.tables.target_selection import narrow_target

_OF_RANGE = re.compile(r"(first|last|start|end) (slice|frame)|(slice|frame) (start|end|from|to)")
"""Matches the heading of one end of a range of slices. Only a range within one cell selects."""


def select_scans(
    table: Table,
    named: Sequence[NamedRow],
    facts_of: Callable[[int], ScanFacts],
    keys: Collection[int | None],
    targets: Collection[int],
    description: Description,
) -> RowSelection:
    """Narrow the scans that each row names to those that it describes.

    Args:
        table: the table of labels.
        named: the rows that name a patient or a study. A row that names a file needs no selection.
        facts_of: returns the facts of the scan at a position.
        keys: the positions of the columns that name the patient, the study or the split.
        targets: the positions of the columns of classes.
        description: the parsed dataset.json, which may say which columns select.

    Raises:
        UnclearSelectionError: a column has codes for the sides, or fits the scans in two ways.
    """
    groups: dict[frozenset[int], Group] = {}
    for row, key, scans, _ in named:
        if scans not in groups:
            groups[scans] = Group(key, {scan: facts_of(scan) for scan in scans})
        groups[scans].rows.append(row)
    selection = RowSelection({each.row.line: each.scans for each in named}, named=named)
    if groups:
        _narrow(ColumnRules(table, list(groups.values()), targets, description), selection, keys)
    return selection


def _narrow(rules: ColumnRules, selection: RowSelection, keys: Collection[int | None]) -> None:
    others = [rules.column(position) for position in range(len(rules.table.columns)) if position not in keys]
    candidates = {column.position: column for column in others if rules.may_select(column)}
    # Several columns can hold sides or dates, but only one of them is the scan's.
    rivals: dict[Aspect | int, list[Match]] = defaultdict(list)
    unsure: dict[int, Aspect] = {}
    for column in candidates.values():
        for match in rules.matches(column):
            if rules.may_be_chance(column, match):
                unsure[column.position] = match.aspect
                continue
            is_shared = match.aspect in (Aspect.SIDE, Aspect.VIEW, Aspect.DATE)
            rivals[match.aspect if is_shared else column.position].append(match)
    chosen = [rules.best(matches, candidates) for matches in rivals.values()]
    for match in chosen:
        _apply(rules, match, candidates[match.column], selection)
    for target in rules.targets:
        narrow_target(rules, rules.column(target), selection)
    # Nothing is left to doubt in a row that other columns have narrowed to one scan.
    wide = {line for line, scans in selection.scans.items() if len(scans) > 1}
    used = {match.column for match in chosen}
    for column in candidates.values():
        aspect = Aspect.SIDE if rules.may_hold_sides(column) else aspect_of(column.heading)
        aspect = Aspect.SLICE if _OF_RANGE.fullmatch(" ".join(tokens_of(column.heading))) else aspect
        aspect = unsure.get(column.position, aspect)
        is_suspected = column.position in unsure or rules.is_meant(column, aspect)
        if column.position not in used and aspect not in rivals and is_suspected:
            unsettled = (group for group in rules.groups if rules.is_unsettled(column, aspect, group))
            lines = {row.line for group in unsettled for row in group.rows}
            selection.doubts[column.position] |= lines & wide if chosen else lines
            selection.suspected[column.position] = aspect
    selection.doubts = {column: lines for column, lines in selection.doubts.items() if lines}


def _apply(rules: ColumnRules, match: Match, column: Column, selection: RowSelection) -> None:
    picked = dict(match.picked)
    selection.suspected[column.position] = match.aspect
    is_declared = bool(rules.declared(column))
    is_usually_shown = is_declared or 2 * len(match.blind) < len(rules.groups)
    for group in match.blind:
        if rules.is_unsettled(column, match.aspect, group):
            lines = {row.line for row in group.rows if row.line in column.cells and row.line not in picked}
            if is_usually_shown:
                picked |= dict.fromkeys(lines, frozenset())
            else:
                selection.doubts[column.position] |= lines
    for group in () if is_declared else match.varied:
        blank = [row for row in group.rows if row.line not in column.cells and rules.has_class(row)]
        selection.doubts[column.position].update(row.line for row in blank if row.line not in column.unrestricted)
    if match.aspect in (Aspect.DATE, Aspect.VISIT):
        of_studies = {each.row.line for each in selection.named if each.is_study}
        picked = {line: scans for line, scans in picked.items() if line not in of_studies}
    for line, scans in picked.items():
        selection.scans[line] &= scans
    if any(picked.get(row.line, group.scans) != group.scans for group in rules.groups for row in group.rows):
        selection.columns.setdefault(column.position, match.aspect)
