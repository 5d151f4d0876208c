"""Decide which scans a row describes. The DICOM import and plain folders share this rule.

A row describes all scans of its patient or study, unless a column selects among them. A column does if it is named for
a side, a view, a date, a visit, a series, an image or a slice, or if dataset.json declares it. A target selects for
itself if its heading names a side, a view or a visit, as glaucoma_left does.

Any other column whose cells would select is refused until it is declared, because they may fit by chance. If the scans
do not show what a column selects by, its rows describe all scans, and the caller must say so. A row for one side
must not, so the caller refuses the `unshown_sides`.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence

from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.table import Table
from fedward_imaging.datasets.tables.column_matching import Aspect, Column, Group, Match, sides_of_scans
from fedward_imaging.datasets.tables.scan_facts import BOTH, NOTHING, ScanFacts, tokens_of
from fedward_imaging.datasets.tables.selected_scans import (
    NamedRow,
    RowSelection,
    UnclearSelectionError,
    UndeclaredSelectionError,
)
from fedward_imaging.datasets.tables.selecting_columns import (
    best_match,
    find_matches,
    holds_sides,
    is_certain,
    read_column,
)
from fedward_imaging.datasets.tables.target_selection import OF_PERSON, has_scope, narrow_target
from fedward_protocol.datasets.classes import class_name

_OF_SIDE = re.compile(
    r"(.* )?(side|laterality|\w*seite)|(affected|study|index|examined) (eye|breast|knee|hip|ear)"
    r"|is (left|right)( \w+)?|left|right"
)
"""Matches a heading that suggests a side, although perhaps not the scan's."""
_OF_RANGE = re.compile(r"(first|last|start|end) (slice|frame)|(slice|frame) (start|end|from|to)")
"""Matches the heading of one end of a range of slices. Only a range within one cell selects."""
_OF_ONE_COLUMN = (Aspect.SIDE, Aspect.VIEW, Aspect.DATE)
"""Several columns can hold sides, views or dates, but only one of each is the scan's."""
_MAX_SIDE_CODES = 3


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
        UnclearSelectionError: a column would select but is not declared, has codes for the sides, or fits in two ways.
    """
    selection = RowSelection({each.row.line: each.scans for each in named}, named=named)
    groups = _groups_of(named, facts_of, targets)
    if not groups:
        return selection
    positions = [position for position in range(len(table.columns)) if position not in keys]
    read = {position: read_column(table, position, groups, description) for position in positions}
    candidates = {position: column for position, column in read.items() if _may_select(table, column, targets)}
    certain, doubtful = _find_all_matches(table, candidates.values())
    chosen = [best_match(table, matches, candidates) for matches in certain.values()]
    for match in chosen:
        _apply(match, candidates[match.column], selection)
    for match in doubtful:
        is_outranked = match.aspect in certain
        if not is_outranked and _changes_classes(match, candidates[match.column], selection):
            raise UndeclaredSelectionError(table, match.column, match.aspect)
    for target in targets:
        if target in read:
            narrow_target(table, read[target], selection)

    used = {match.column for match in chosen}
    for column in candidates.values():
        aspect = _suspected_aspect(column)
        if aspect and column.position not in used and aspect not in certain:
            _doubt(column, aspect, selection, has_selected=bool(chosen))
    selection.doubts = {column: lines for column, lines in selection.doubts.items() if lines}
    return selection


def _groups_of(
    named: Sequence[NamedRow], facts_of: Callable[[int], ScanFacts], targets: Collection[int]
) -> list[Group]:
    groups: dict[frozenset[int], Group] = {}
    for row, key, scans, _ in named:
        if scans not in groups:
            groups[scans] = Group(key, {scan: facts_of(scan) for scan in scans}, targets)
        groups[scans].rows.append(row)
    return list(groups.values())


def _find_all_matches(table: Table, columns: Iterable[Column]) -> tuple[dict[Aspect | int, list[Match]], list[Match]]:
    """Return the certain matches, grouped by the aspect or column in which they are rivals, and the doubtful ones."""
    certain: dict[Aspect | int, list[Match]] = defaultdict(list)
    doubtful = []
    for column in columns:
        _refuse_codes(table, column)
        for match in find_matches(column):
            if is_certain(column, match):
                certain[match.aspect if match.aspect in _OF_ONE_COLUMN else match.column].append(match)
            else:
                doubtful.append(match)
    return certain, doubtful


def _may_select(table: Table, column: Column, targets: Collection[int]) -> bool:
    """Return whether a column's cells are compared with the scans at all."""
    if not column.cells or column.is_declared is False:
        return False
    if column.is_declared and column.position in targets:
        # The declaration may be about the heading, while the cells are classes.
        return not has_scope(table, column)
    if column.is_meant or column.tells_rows_apart:
        return True
    if set(targets) == {column.position}:
        # The only target says what a scan shows, such as the side of a stroke.
        return False
    return not OF_PERSON.search(class_name(column.heading))


def _refuse_codes(table: Table, column: Column) -> None:
    """Refuse sides such as 1 and 2 if it matters, because studies differ in which of them is left."""
    if column.aspect is not Aspect.SIDE or holds_sides(column):
        return
    cells = set(map(class_name, column.cells.values()))
    are_codes = len(cells) <= _MAX_SIDE_CODES and max(map(len, cells)) <= 2
    if are_codes and NOTHING.union(*sides_of_scans(column.groups).values()) == BOTH:
        detail = "seems to give the side of a scan, but in unknown codes"
        raise UnclearSelectionError(table, [column.position], detail, "write left, right or both in its cells")


def _picked(match: Match, column: Column, selection: RowSelection) -> dict[int, frozenset[int]]:
    """Return the scans to which a match restricts each row, by its line."""
    picked = dict(match.picked)
    if _is_usually_shown(match, column):
        picked |= dict.fromkeys(_blind_lines(match, column), frozenset())
    if match.aspect in (Aspect.DATE, Aspect.VISIT):
        of_studies = {each.row.line for each in selection.named if each.is_study}
        picked = {line: scans for line, scans in picked.items() if line not in of_studies}
    return picked


def _is_usually_shown(match: Match, column: Column) -> bool:
    return bool(column.is_declared) or 2 * len(match.blind) < len(column.groups)


def _blind_lines(match: Match, column: Column) -> set[int]:
    """Return the rows that could label a wrong scan, because no scan of their patient shows what the column says."""
    groups = [group for group in match.blind if column.is_unsettled(match.aspect, group)]
    return {row.line for group in groups for row in group.rows if row.line in column.cells} - match.picked.keys()


def _changes_classes(match: Match, column: Column, selection: RowSelection) -> bool:
    picked = _picked(match, column, selection)
    lines = [row.line for group in column.groups for row in group.rows_with_class if row.line in picked]
    return any(not selection.scans[line] <= picked[line] for line in lines)


def _apply(match: Match, column: Column, selection: RowSelection) -> None:
    selection.suspected[column.position] = match.aspect
    if not _is_usually_shown(match, column):
        blind = _blind_lines(match, column)
        selection.doubts[column.position] |= blind
        if match.aspect is Aspect.SIDE:
            selection.unshown_sides[column.position] |= blind
    for group in () if column.is_declared else match.varied:
        blank = {row.line for row in group.rows_with_class if row.line not in column.cells}
        selection.doubts[column.position] |= blank.difference(column.unrestricted)
    picked = _picked(match, column, selection)
    for line, scans in picked.items():
        selection.scans[line] &= scans
    if any(picked.get(row.line, group.scans) != group.scans for group in column.groups for row in group.rows):
        selection.columns.setdefault(column.position, match.aspect)


def _suspected_aspect(column: Column) -> Aspect | None:
    """Return how a column that is not a selecting column seems to divide the scans, if it does."""
    heading = " ".join(tokens_of(column.heading))
    if _OF_SIDE.fullmatch(heading) or holds_sides(column):
        return Aspect.SIDE
    if _OF_RANGE.fullmatch(heading):
        return Aspect.SLICE
    return column.aspect if column.is_meant else None


def _doubt(column: Column, aspect: Aspect, selection: RowSelection, *, has_selected: bool) -> None:
    """Record the rows that could label a wrong scan, because a column cannot select."""
    groups = [group for group in column.groups if column.is_unsettled(aspect, group)]
    lines = {row.line for group in groups for row in group.rows}
    if has_selected:
        # Nothing is left to doubt in a row that other columns have narrowed to one scan.
        lines = {line for line in lines if len(selection.scans[line]) > 1}
    selection.doubts[column.position] |= lines
    selection.suspected[column.position] = aspect
    if aspect is Aspect.SIDE:
        selection.unshown_sides[column.position] |= lines.intersection(column.cells)
