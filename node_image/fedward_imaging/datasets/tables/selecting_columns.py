"""Judge whether a column selects among a patient's scans, and in which way, or whether it only fits by chance."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum

from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.tables import columns, scan_facts
from fedward_imaging.datasets.tables.column_matching import (
    Aspect,
    Column,
    Group,
    Match,
    aspect_of,
    numbers_in,
    sides_of_scans,
)
from fedward_imaging.datasets.tables.scan_facts import BOTH, NOTHING, tokens_of
from fedward_imaging.datasets.tables.selected_scans import UnclearSelectionError
from fedward_imaging.datasets.tables.table import Row, Table
from fedward_imaging.datasets.tables.target_headings import (
    OF_PERSON,
    differing_words,
    doubtful_scopes,
    doubtful_side,
    doubtful_year,
    scopes_of_target,
    side_of_target,
)
from fedward_imaging.datasets.words import Words
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.name_index import FILE, has_role

_NEARLY_ALL = 0.9
_OF_HISTORY = re.compile(
    r"surg|operat|resect|biops|diagnos|enrol|inclusion|consent|admission|discharge|treat|therap|birth|death"
    r"|menopaus|pregnan|smok|diabet"
)
"""Matches a heading about the patient's history. A scan may share its day or its word, such as "pre", by chance."""
_ALL = re.compile(r"(all|alle|every)( \w+)?", re.IGNORECASE)
_BOTH = re.compile(r"(both|beide)( \w+)?", re.IGNORECASE)
_BLANK = re.compile(r"|n/?a|nan|<na>|null|none|keine?|-+|#n/?[a-z]", re.IGNORECASE)
_REDCAP_ARM = re.compile(r"_arm_\d+$")
"""Matches the ending that REDCap gives each visit's name, as in baseline_arm_1."""
_SHORT_NUMBER = re.compile(r"-?\d{1,3}([.,]\d+)?")
_OF_SIDE = re.compile(
    r"(.* )?(side|laterality|\w*seite)|(affected|study|index|examined) (eye|breast|knee|hip|ear)"
    r"|is (left|right)( \w+)?|left|right"
)
"""Matches a heading that suggests a side, although perhaps not the scan's."""
_MAX_VISITS_PER_ROW = 4
"""If unlabelled numbers give more visits than this for each one with a row, they count slices or frames."""
_MAX_SIDE_CODES = 3
_ANY_DATE = ("date", "datum")
_SAMPLED_GROUPS = 100
_NUMBERED_ASPECTS = (Aspect.VISIT, Aspect.IMAGE, Aspect.SERIES, Aspect.SLICE)
_OF_FILES = (Aspect.IMAGE, Aspect.SLICE)


class _Rank(IntEnum):
    """How surely a column is meant to select."""

    NONE = 0
    TELLS_ROWS_APART = 1
    NAMED = 2
    DECLARED = 3


@dataclass(frozen=True, slots=True)
class ColumnRules:
    """Judges the columns of one table against the scans of its `groups`. `targets` are the columns of classes."""

    table: Table
    groups: Sequence[Group]
    targets: Collection[int]
    description: Description

    def column(self, position: int) -> Column:
        """Return a column with those of its cells that restrict a row to some scans."""
        heading = self.table.columns[position]
        aspect = aspect_of(heading)
        meanings: Mapping[str, str] = {}
        if heading:
            meanings = self.description.cell_values.get(class_name(heading), {})
        restricting = {}
        unrestricted = set()
        for group in self.groups:
            for row in group.rows:
                cell = _plain_cell(row.cells[position], aspect, meanings)
                if _means_all(cell, aspect):
                    unrestricted.add(row.line)
                elif not _BLANK.fullmatch(cell):
                    restricting[row.line] = cell
        return Column(position, heading, restricting, self.groups, unrestricted)

    def declared(self, column: Column) -> bool | None:
        """Return whether dataset.json says that a column selects, or None if it does not mention the column."""
        return self.description.selecting_columns.get(class_name(self.table.columns[column.position]))

    def may_select(self, column: Column) -> bool:
        """Return whether a column's cells are compared with the scans at all."""
        if not column.cells:
            return False
        declared = self.declared(column)
        if declared is False:
            return False
        if declared and column.position in self.targets:
            # The declaration may be about the heading, while the cells are classes.
            return not self._selects_by_heading(column)
        if self._rank(column) > _Rank.NONE:
            return True
        if set(self.targets) == {column.position}:
            # The only target says what a scan shows, such as the side of a stroke.
            return False
        return not OF_PERSON.search(class_name(column.heading))

    def _selects_by_heading(self, target: Column) -> bool:
        if doubtful_year(target.heading):
            return True
        for read in (side_of_target, scopes_of_target, doubtful_side, doubtful_scopes):
            if read(target.heading, self.table.columns):
                return True
        return bool(self.scans_of_twins(target))

    def scans_of_twins(self, target: Column) -> set[int]:
        """Return the scans that are named after a twin of the target, as P01_L5.png is beside L4_stenosis.

        They count only if some patient has a scan of each name.
        """
        twins_of = defaultdict(list)
        for own, theirs in differing_words(target.heading, self.table.columns):
            twins_of[own].append(theirs)
        found: set[int] = set()
        for own, twins in twins_of.items():
            showing = [group for group in self.groups if len(group.scans) > 1 and group.scans_with(own)]
            for theirs in twins:
                if _scans_only_with(showing, theirs, own):
                    found |= _scans_only_with(self.groups, theirs, own)
        return found

    def _rank(self, column: Column) -> _Rank:
        if self.declared(column):
            return _Rank.DECLARED
        if aspect_of(column.heading) is not Aspect.NAME:
            return _Rank.NAMED
        if self._tells_rows_apart(column):
            return _Rank.TELLS_ROWS_APART
        return _Rank.NONE

    def _tells_rows_apart(self, column: Column) -> bool:
        """Return whether the rows of any patient differ in a column."""
        return any(len(_cells_of(column, group)) > 1 for group in self.groups)

    def is_meant(self, column: Column, aspect: Aspect) -> bool:
        """Return whether a column's heading or dataset.json says that it is about the scans."""
        return aspect is not Aspect.NAME or bool(self.declared(column))

    def _count_rows(self) -> int:
        return sum(len(group.rows) for group in self.groups)

    def _scans_have_both_sides(self) -> bool:
        return NOTHING.union(*sides_of_scans(self.groups).values()) == BOTH

    def _holds_sides(self, column: Column) -> bool:
        """Return whether a column's cells are sides that can select."""
        sides = {cell: scan_facts.sides_in_cell(cell) for cell in set(column.cells.values())}
        with_side = sum(bool(sides[cell]) for cell in column.cells.values())
        if 2 * with_side < len(column.cells):
            return False
        if aspect_of(column.heading) is Aspect.SIDE or _suggests_side(column):
            return True
        if self.declared(column):
            return True
        has_words = any(map(_has_word_for_side, sides))
        has_both = {scan_facts.LEFT, scan_facts.RIGHT} <= set(sides.values())
        if not has_words and not has_both:
            # A column with only L and B may hold any code.
            return False
        if not any(map(_is_phrase_with_side, sides)):
            return True
        # A comment such as "left eye blurred" selects nothing. Phrases do if most rows have one, and depend on it.
        is_filled = 2 * len(column.cells) > self._count_rows()
        return is_filled and self._rank(column) > _Rank.NONE

    def may_hold_sides(self, column: Column) -> bool:
        """Return whether a column is about sides, even if it has codes or phrases such as "left upper quadrant"."""
        if _suggests_side(column) or self._holds_sides(column):
            return True
        sides = list(map(scan_facts.sides_in_cell, column.cells.values()))
        if all(sides) and set(sides) != {BOTH}:
            # A column with only L may mean left or low.
            return True
        mentions = 0
        for cell, own in zip(column.cells.values(), sides, strict=True):
            if len(own) == 1 or _has_word_for_side(cell):
                mentions += 1
        if 2 * mentions <= self._count_rows():
            return False
        return self._scans_have_both_sides()

    def matches(self, column: Column) -> list[Match]:
        """Return the ways in which a column selects: by sides and views, else by dates, else by the scans' names."""
        aspect = aspect_of(column.heading)
        cells = set(column.cells.values())
        by_vocabulary = self._by_side_and_view(column, aspect)
        if by_vocabulary:
            return [match for match in by_vocabulary if match.judged]
        dates = [cell for cell in cells if scan_facts.dates_in(cell, is_day_first=True)]
        if 2 * len(dates) > len(cells):
            by_date = [column.by_date(is_day_first=order) for order in _date_orders(cells)]
            return self._fitting(column, by_date)
        if not self.is_meant(column, aspect) and not self._may_fit_names(column):
            # This spares most columns of a wide table the comparison with every scan.
            return []
        for matches in self._by_names(column, aspect):
            fitting = self._fitting(column, matches)
            if fitting:
                return fitting
        return []

    def _by_side_and_view(self, column: Column, aspect: Aspect) -> list[Match]:
        """Return the comparisons by side and by view. A cell such as L-CC has both."""
        matches = []
        if self._holds_sides(column):
            matches.append(column.by_side())
        elif aspect is Aspect.SIDE:
            self._refuse_codes(column)
        if all(scan_facts.views_among(tokens_of(cell)) for cell in set(column.cells.values())):
            match = column.by_view()
            if aspect is Aspect.VIEW or self._fits(column, match):
                matches.append(match)
        return matches

    def _may_fit_names(self, column: Column) -> bool:
        """Return whether a column such as age or sex fits any scan in a sample of the patients with several scans."""
        groups = self._with_several_scans(column)
        if not groups:
            return False
        sample = replace(column, groups=groups[:: 1 + len(groups) // _SAMPLED_GROUPS])
        for matches in self._by_names(sample, Aspect.NAME):
            if any(match.hits for match in matches):
                return True
        return False

    def _with_several_scans(self, column: Column) -> list[Group]:
        """Return the groups in which a column could select, because they have several scans and a filled cell."""
        return [group for group in self.groups if len(group.scans) > 1 and _cells_of(column, group)]

    def _by_names(self, column: Column, aspect: Aspect) -> Iterator[list[Match]]:
        """Yield the ways to compare a column with the scans' names, the most trustworthy first."""
        cells = set(column.cells.values())
        kind = aspect if aspect in _NUMBERED_ASPECTS else Aspect.NAME
        is_meant = self.is_meant(column, aspect)
        are_numbers = all(map(numbers_in, cells))
        if any(facts.identifiers for facts in self.groups[0].facts.values()):
            yield [column.by_identifier(kind)]
        if are_numbers:
            labelled = column.by_labelled_number(kind)
            yield [labelled]
            if labelled.judged and all(cell[0].isdecimal() for cell in cells):
                # The paths say which of their numbers the column means, so no other may stand in for it.
                return
        if not _are_bare(cells):
            yield [column.by_words(kind)]
        elif is_meant and not are_numbers:
            # Letters fit by chance, unless the heading says that they name scans, as in the visits A and B.
            yield [column.by_words(kind)]
        if is_meant and are_numbers:
            likely = []
            for place, match in enumerate(column.by_each_number(kind)):
                if self._is_likely_number(column, match, is_last=place == 0):
                    likely.append(match)
            yield likely

    def _is_likely_number(self, column: Column, match: Match, *, is_last: bool) -> bool:
        """Return whether a column means a number of the paths that has no label, like the 2 in P01/2.png.

        `is_last` says that `match` compares the last number of each path.
        """
        if not match.narrowed:
            return False
        if not _fits_half(match):
            # Any small number fits some of the paths by chance.
            return False
        if match.aspect is Aspect.VISIT and self._may_count_files(column, match):
            return False
        if match.aspect is Aspect.SERIES and is_last and self._may_count_files(column, match):
            # The 3 in P01/3.png may be a slice. That in P01/3/1.png is followed by the slice's own number.
            return False
        if match.aspect in _OF_FILES and self._may_be_count(column) and len(set(column.cells.values())) == 1:
            # One number in every row rather says how many images each patient has.
            return False
        if self._divides_study(match):
            return False
        return not self._is_sparse(column, match)

    def _may_count_files(self, column: Column, match: Match) -> bool:
        """Return whether the numbers that fit a column of visits or series may as well count the files of one."""
        if self.declared(column) or self._tells_rows_apart(column):
            return False
        if any(facts.study for facts in self.groups[0].facts.values()):
            # The headers show which files belong together.
            return False
        numbers = set(map(int, match.shown))
        return len(numbers) == max(numbers) - min(numbers) + 1

    def _may_be_count(self, column: Column) -> bool:
        """Return whether a column such as slice_num may say how many files a patient has, instead of which one."""
        if self.declared(column) or self._tells_rows_apart(column):
            return False
        if has_role(column.heading, FILE):
            # A heading such as "image" or "file" names one.
            return False
        for cell in set(column.cells.values()):
            if not cell[0].isdecimal() or len(numbers_in(cell)) != 1:
                return False
        return True

    def _holds_counts(self, column: Column) -> bool:
        """Return whether nearly every cell is the number of its patient's files, and so would select the last one."""
        if not self._may_be_count(column):
            return False
        groups = self._with_several_scans(column)
        counted = 0
        for group in groups:
            (cell,) = _cells_of(column, group)
            if not numbers_in(cell).isdisjoint(_counts_of(group)):
                counted += 1
        return counted > 0 and counted >= _NEARLY_ALL * len(groups)

    def _is_sparse(self, column: Column, match: Match) -> bool:
        """Return whether a column of visits would fit only a few scans, as a week does among numbered frames."""
        if match.aspect is not Aspect.VISIT or self.declared(column):
            return False
        picked = frozenset().union(*match.picked.values())
        scans = sum(len(group.scans) for group in self.groups if not picked.isdisjoint(group.scans))
        return _MAX_VISITS_PER_ROW * len(picked) < scans

    def _divides_study(self, match: Match) -> bool:
        """Return whether a column of visits would fit only some scans of a study, as a series' folder number does."""
        if match.aspect is not Aspect.VISIT:
            return False
        for group in self.groups:
            for row in group.rows:
                picked = match.picked.get(row.line, frozenset())
                studies = _studies_of(group, picked)
                if studies and not studies.isdisjoint(_studies_of(group, group.scans - picked)):
                    return True
        return False

    def _fitting(self, column: Column, matches: Iterable[Match]) -> list[Match]:
        return [match for match in matches if self._fits(column, match)]

    def _fits(self, column: Column, match: Match) -> bool:
        """Return whether a column fits the scans well enough to select, or at least for a warning."""
        if not match.hits:
            return False
        if self.declared(column):
            return True
        if class_name(column.heading) in _ANY_DATE:
            # It may be that of a biopsy, which some had on the day of their scan.
            return _fits_half(match)
        if aspect_of(column.heading) is Aspect.NAME:
            return self._fits_without_name(column, match)
        if match.aspect is Aspect.DATE:
            # A column that is named for the scan's date does not fit one by chance.
            return True
        return match.narrowed > 0 or _fits_half(match)

    def _fits_without_name(self, column: Column, match: Match) -> bool:
        """Return whether a column with an unrelated heading still distinguishes the scans of most patients."""
        if not match.narrowed or not _fits_half(match):
            return False
        if self._tells_rows_apart(column):
            return True
        return 2 * match.narrowed >= len(self._with_several_scans(column))

    def may_be_chance(self, column: Column, match: Match) -> bool:
        """Return whether a column fits many patients, but too few or too doubtfully to select."""
        if match.aspect is Aspect.SIDE:
            return False
        if match.aspect in (*_OF_FILES, Aspect.NAME) and self._holds_counts(column):
            return True
        if self.is_meant(column, aspect_of(column.heading)):
            return False
        tells_rows_apart = self._tells_rows_apart(column)
        if _OF_HISTORY.search(class_name(column.heading)) and not tells_rows_apart:
            return True
        if match.hits >= _NEARLY_ALL * match.judged:
            return False
        if match.aspect is not Aspect.NAME:
            # Many patients have a scan on the day of their diagnosis.
            return True
        if tells_rows_apart:
            return False
        fitting = {class_name(column.cells[line]) for line, scans in match.picked.items() if scans}
        if any(len(tokens_of(cell)) > 2 for cell in fitting):
            # A UID or a file's name never fits by chance.
            return False
        # The stages T1 and T2 fit the names of sequences, but T3 fits no scan of any patient.
        return any(class_name(column.cells[line]) not in fitting for line in match.picked)

    def _refuse_codes(self, column: Column) -> None:
        """Refuse sides such as 1 and 2 if it matters, because studies differ in which of them is left."""
        cells = set(map(class_name, column.cells.values()))
        if len(cells) > _MAX_SIDE_CODES or max(map(len, cells)) > 2:
            return
        if self._scans_have_both_sides():
            detail = "seems to give the side of a scan, but in unknown codes"
            raise UnclearSelectionError(self.table, [column.position], detail, "write left, right or both in its cells")

    def best(self, matches: Sequence[Match], candidates: Mapping[int, Column]) -> Match:
        """Return the one of several rival matches that selects.

        Raises:
            UnclearSelectionError: two are equally good, and select different scans.
        """

        def merit(match: Match) -> tuple[int, int]:
            rank = self._rank(candidates[match.column])
            if match.aspect is Aspect.SIDE:
                # Any side fits a patient with scans of both, so that is no evidence.
                return rank, 0
            return rank, match.fitting_rows

        best, *others = sorted(matches, key=merit, reverse=True)
        for other in others:
            if merit(other) == merit(best) and other.picked != best.picked:
                positions = sorted({best.column, other.column})
                if len(positions) > 1:
                    remedy = f'name the column that describes the scans "{best.aspect}"'
                else:
                    remedy = 'write dates as 2024-01-31, or give each row\'s file in a column "image"'
                raise UnclearSelectionError(self.table, positions, "selects scans, but fits them in two ways", remedy)
        return best

    def is_unsettled(self, column: Column, aspect: Aspect, group: Group) -> bool:
        """Return whether a scan could get a wrong class if the column is ignored in a group's rows."""
        cells = _cells_of(column, group)
        if not cells:
            return False
        if not any(map(self.has_class, group.rows)):
            return False
        if len(cells) > 1:
            # The rows are about different scans, which matters only if they differ in their classes.
            return len(set(map(self._classes_of, group.rows))) > 1
        (cell,) = cells
        if aspect is Aspect.SIDE and scan_facts.sides_in_cell(cell) == BOTH:
            return False
        if group.is_named_after(cell):
            return False
        if aspect in (Aspect.DATE, Aspect.VISIT):
            # The scans of one study share their day. A scan without a header may be a study of its own.
            studies = {facts.study or scan for scan, facts in group.facts.items()}
            return len(studies) > 1
        return len(group.scans) > 1

    def has_class(self, row: Row) -> bool:
        return any(columns.class_in(row.cells[column]) for column in self.targets)

    def _classes_of(self, row: Row) -> tuple[str, ...]:
        return tuple(class_name(row.cells[column]) for column in self.targets)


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


def _are_bare(cells: Collection[str]) -> bool:
    """Return whether the cells are short numbers or single letters, which fit names by chance."""
    if any(map(_SHORT_NUMBER.fullmatch, cells)):
        return True
    return all(len(cell) == 1 for cell in cells)


def _fits_half(match: Match) -> bool:
    return 2 * match.hits >= match.judged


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


def _suggests_side(column: Column) -> bool:
    return _OF_SIDE.fullmatch(" ".join(tokens_of(column.heading))) is not None


def _has_word_for_side(cell: str) -> bool:
    return bool(scan_facts.sides_among(tokens_of(cell)))


def _is_phrase_with_side(cell: str) -> bool:
    """Return whether a cell names one side among other words, as "left eye blurred" does."""
    sides = scan_facts.sides_in_cell(cell)
    if not sides or sides == BOTH:
        return False
    return len(tokens_of(cell)) > 2


def _scans_only_with(groups: Iterable[Group], words: Words, other_words: Words) -> set[int]:
    """Return the scans whose names have `words`, but not `other_words`."""
    scans: set[int] = set()
    for group in groups:
        scans |= group.scans_with(words) - group.scans_with(other_words)
    return scans


def _counts_of(group: Group) -> set[str]:
    """Return what a count of a group's files could say: their number, or the highest number that ends a path."""
    last_numbers = [int(numbers[-1][1]) for numbers in group.numbers.values() if numbers]
    return {str(len(group.scans)), str(max(last_numbers, default=len(group.scans)))}


def _studies_of(group: Group, scans: Iterable[int]) -> set[str]:
    """Return the studies that the headers of some of a group's scans show."""
    return {group.facts[scan].study for scan in scans} - {""}


def _cells_of(column: Column, group: Group) -> set[str]:
    return {class_name(column.cells[row.line]) for row in group.rows if row.line in column.cells}
