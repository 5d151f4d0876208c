"""Find the way in which a column's cells fit the scans of their patients: by side, view, date, number or words."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.table import Table
from fedward_imaging.datasets.tables import scan_facts
from fedward_imaging.datasets.tables.column_matching import Aspect, Column, Group, Match, aspect_of, numbers_in
from fedward_imaging.datasets.tables.scan_facts import LEFT, RIGHT, tokens_of
from fedward_imaging.datasets.tables.selected_scans import UnclearSelectionError
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.name_index import FILE, has_role

_ALL = re.compile(r"(all|alle|every)( \w+)?", re.IGNORECASE)
_BOTH = re.compile(r"(both|beide)( \w+)?", re.IGNORECASE)
_BLANK = re.compile(r"|n/?a|nan|<na>|null|none|keine?|-+|#n/?[a-z]", re.IGNORECASE)
_REDCAP_ARM = re.compile(r"_arm_\d+$")
"""Matches the ending that REDCap gives each visit's name, as in baseline_arm_1."""
_SHORT_NUMBER = re.compile(r"-?\d{1,3}([.,]\d+)?")
_MAX_SCANS_PER_VISIT = 4
"""If the rows pick a smaller share of their patients' scans by a bare number, it may count slices or frames."""
_ANY_DATE = ("date", "datum")
_SAMPLED_GROUPS = 100
_NUMBERED_ASPECTS = (Aspect.VISIT, Aspect.IMAGE, Aspect.SERIES, Aspect.SLICE)


def read_column(table: Table, position: int, groups: Sequence[Group], description: Description) -> Column:
    """Return a column with those of its cells that restrict a row to some scans."""
    heading = table.columns[position]
    aspect = aspect_of(heading)
    meanings = description.cell_values.get(class_name(heading), {}) if heading else {}
    restricting = {}
    unrestricted = set()
    for group in groups:
        for row in group.rows:
            cell = _plain_cell(row.cells[position], aspect, meanings)
            if _means_all(cell, aspect):
                unrestricted.add(row.line)
            elif not _BLANK.fullmatch(cell):
                restricting[row.line] = cell
    declared = description.selecting_columns.get(class_name(heading))
    return Column(position, heading, restricting, groups, unrestricted, declared)


def find_matches(column: Column) -> list[Match]:
    """Return the ways in which a column fits the scans: by sides and views, else by dates, else by their names."""
    cells = set(column.cells.values())
    by_vocabulary = _by_side_and_view(column)
    shown = [match for match in by_vocabulary if match.judged]
    if shown or (by_vocabulary and column.aspect not in _NUMBERED_ASPECTS):
        return shown
    dates = [cell for cell in cells if scan_facts.dates_in(cell, is_day_first=True)]
    if 2 * len(dates) > len(cells):
        return _fitting(column, [column.by_date(is_day_first=order) for order in _date_orders(cells)])
    if not column.is_meant and not _fits_sample(column):
        return []
    for matches in _by_names(column):
        if fitting := _fitting(column, matches):
            return fitting
    return []


def best_match(table: Table, matches: Sequence[Match], candidates: Mapping[int, Column]) -> Match:
    """Return the one of several rival matches that selects: a declared one, else the one that fits most rows.

    Raises:
        UnclearSelectionError: two are equally good, and select different scans.
    """

    def merit(match: Match) -> tuple[bool, int]:
        # Any side fits a patient with scans of both, so that is no evidence.
        fitting_rows = 0 if match.aspect is Aspect.SIDE else match.fitting_rows
        return bool(candidates[match.column].is_declared), fitting_rows

    best, *others = sorted(matches, key=merit, reverse=True)
    for other in others:
        if merit(other) == merit(best) and other.picked != best.picked:
            positions = sorted({best.column, other.column})
            if len(positions) > 1:
                remedy = f"keep one column for the {best.aspect} of the scans"
            else:
                remedy = 'write dates as 2024-01-31, or give each row\'s file in a column "image"'
            raise UnclearSelectionError(table, positions, "selects scans, but fits them in two ways", remedy)
    return best


def holds_sides(column: Column) -> bool:
    """Return whether at least half of a column's cells are sides. A column with only B may hold any code."""
    sides = {cell: scan_facts.sides_in_cell(cell) for cell in set(column.cells.values())}
    if column.aspect is not Aspect.SIDE and not column.is_declared and {LEFT, RIGHT}.isdisjoint(sides.values()):
        return False
    return 2 * sum(bool(sides[cell]) for cell in column.cells.values()) >= len(column.cells)


def is_certain(column: Column, match: Match) -> bool:
    """Return whether a column selects in this way, because it is declared or has a documented heading.

    A number needs more than the heading, if it could as well count a patient's files.
    """
    if column.is_declared:
        return True
    if column.aspect is Aspect.NAME:
        return False
    if match.aspect is Aspect.SIDE:
        # The L of a view may mean lateral, unless another cell has an R.
        sides = set(map(scan_facts.sides_in_cell, column.cells.values()))
        return column.aspect is Aspect.SIDE or {LEFT, RIGHT} <= sides
    if match.aspect is Aspect.VISIT and match.is_unlabelled:
        return _tells_visits_apart(column, match)
    if column.tells_rows_apart:
        return True
    if match.aspect in (Aspect.SERIES, Aspect.NAME):
        return not match.is_unlabelled
    return not (match.aspect in (Aspect.IMAGE, Aspect.SLICE) and _may_count_files(column, match))


def _tells_visits_apart(column: Column, match: Match) -> bool:
    """Return whether a bare number plainly counts visits, as headers or two rows of a patient show."""
    picked = frozenset().union(*match.picked.values())
    scans = sum(len(group.scans) for group in column.groups if not picked.isdisjoint(group.scans))
    if _MAX_SCANS_PER_VISIT * len(picked) < scans:
        return False
    return column.tells_rows_apart or any(facts.study for facts in column.groups[0].facts.values())


def _divides_study(column: Column, match: Match) -> bool:
    """Return whether a column of visits would fit only some scans of a study, as a series' folder number does."""
    for group in column.groups if match.aspect is Aspect.VISIT else ():
        for row in group.rows:
            own = match.picked.get(row.line, frozenset())
            if not _studies_of(group, own).isdisjoint(_studies_of(group, group.scans - own)):
                return True
    return False


def _studies_of(group: Group, scans: Iterable[int]) -> set[str]:
    return {group.facts[scan].study for scan in scans} - {""}


def _may_count_files(column: Column, match: Match) -> bool:
    """Return whether a column such as slice_num may say how many files a patient has, instead of which one."""
    cells = set(column.cells.values())
    if has_role(column.heading, FILE) or not all(cell[0].isdecimal() and len(numbers_in(cell)) == 1 for cell in cells):
        return False
    if match.is_unlabelled and len(cells) == 1:
        return True
    groups = _with_several_scans(column)
    counted = 0
    for group in groups:
        (cell,) = column.cells_of(group)
        last_numbers = [int(numbers[-1][1]) for numbers in group.numbers.values() if numbers]
        counted += not numbers_in(cell).isdisjoint({str(len(group.scans)), str(max(last_numbers, default=0))})
    return counted > 0 and 10 * counted >= 9 * len(groups)


def _by_side_and_view(column: Column) -> list[Match]:
    """Return the comparisons by side and by view. A cell such as L-CC has both."""
    matches = [column.by_side()] if holds_sides(column) else []
    if all(scan_facts.views_among(tokens_of(cell)) for cell in set(column.cells.values())):
        match = column.by_view()
        matches += [match] if column.aspect is Aspect.VIEW else _fitting(column, [match])
    return matches


def _fits_sample(column: Column) -> bool:
    """Return whether a column such as age fits any scan of some patients. That spares a wide table most comparisons."""
    groups = _with_several_scans(column)
    if not groups:
        return False
    sample = replace(column, groups=groups[:: 1 + len(groups) // _SAMPLED_GROUPS])
    return any(match.hits for matches in _by_names(sample) for match in matches)


def _with_several_scans(column: Column) -> list[Group]:
    return [group for group in column.groups if len(group.scans) > 1 and column.cells_of(group)]


def _by_names(column: Column) -> Iterator[list[Match]]:
    """Yield the ways to compare a column with the scans' names, the most trustworthy first."""
    cells = set(column.cells.values())
    kind = column.aspect if column.aspect in _NUMBERED_ASPECTS else Aspect.NAME
    are_numbers = all(map(numbers_in, cells))
    if any(facts.identifiers for facts in column.groups[0].facts.values()):
        yield [column.by_identifier(kind)]
    if are_numbers:
        labelled = column.by_labelled_number(kind)
        yield [labelled]
        if labelled.judged and all(cell[0].isdecimal() for cell in cells):
            # The paths identify the number that belongs to this column, so no other number may match it.
            return
    # A grade or a reader would fit P01_1.png, and a group P01_a.png.
    are_bare = any(map(_SHORT_NUMBER.fullmatch, cells)) or all(len(cell) == 1 for cell in cells)
    if not are_bare or (column.is_meant and not are_numbers):
        yield [column.by_words(kind)]
    if column.is_meant and are_numbers:
        fitting = [match for match in column.by_each_number(kind) if match.narrowed and match.fits_half]
        yield [match for match in fitting if not _divides_study(column, match)]


def _fitting(column: Column, matches: Iterable[Match]) -> list[Match]:
    return [match for match in matches if match.hits and _fits_enough(column, match)]


def _fits_enough(column: Column, match: Match) -> bool:
    if column.is_declared:
        return True
    if column.aspect is Aspect.NAME:
        return match.narrowed > 0 and match.fits_half
    if class_name(column.heading) in _ANY_DATE:
        # It may be that of a biopsy, which some had on the day of their scan.
        return match.fits_half
    return match.aspect is Aspect.DATE or match.narrowed > 0 or match.fits_half


def _plain_cell(cell: str, aspect: Aspect, meanings: Mapping[str, str]) -> str:
    """Return a cell as a scan's path or header would show it. `meanings` are the "cellValues" of its column."""
    if meanings:
        cell = meanings.get(class_name(cell), cell)
    if aspect is Aspect.DATE:
        return scan_facts.from_serial_date(cell)
    if aspect is Aspect.VISIT:
        return _REDCAP_ARM.sub("", cell)
    return cell


def _means_all(cell: str, aspect: Aspect) -> bool:
    if _ALL.fullmatch(cell):
        return True
    if aspect in (Aspect.SIDE, Aspect.NAME):
        # Here "both" may be about sides, which `Column.by_side` compares.
        return False
    return _BOTH.fullmatch(cell) is not None


def _date_orders(cells: Collection[str]) -> list[bool]:
    """Return whether the day comes first: both answers, unless a cell such as 25/01/2024 decides."""
    shows_day_first = False
    shows_month_first = False
    for cell in cells:
        date = re.match(r"(\d\d?)[-/](\d\d?)[-/]", cell)
        if date:
            shows_day_first |= int(date[1]) > 12
            shows_month_first |= int(date[2]) > 12
    if shows_day_first == shows_month_first:
        return [True, False]
    return [shows_day_first]
