"""Keep a target from the scans that its heading is not about, as glaucoma_left is about a side and dx_v1 about a visit.

A heading that may mean something else, such as dx_1, selects only if it is declared. Until then, it is doubted where a
patient's scans differ in that way.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from fedward_imaging.datasets.parsing.table import Table
from fedward_imaging.datasets.parsing.words import Words
from fedward_imaging.datasets.tables import columns, scan_facts
from fedward_imaging.datasets.tables.column_matching import Aspect, Column, Group, aspect_of, sides_of_scans
from fedward_imaging.datasets.tables.scan_facts import BOTH, tokens_of
from fedward_imaging.datasets.tables.selected_scans import RowSelection, UnclearSelectionError
from fedward_imaging.datasets.tables.selecting_columns import best_match, find_matches, is_certain
from fedward_protocol.datasets.classes import class_name

OF_PERSON = re.compile("handed|dominan|händig|haendig|preferred|writing")
"""Matches the heading of a column whose left and right describe the person, and not a scan."""
_OF_HEART = re.compile("ventri|atri|bundle|heart|coronary")
"""Matches a target whose left or right is a part of the heart, which a scan of either eye may predict."""
_TIME = "([dwmy]|(day|week|month|year)s?)"
_VISIT = re.compile(rf"([vt]|{_TIME}) \d+|\d+ {_TIME}|(baseline|bl|screening|follow ?up|fu|(pre|post)(op)?)( \d+)?")
_PLAIN_VISIT = re.compile(r"\b((v|visit|ses|session|timepoint|tp) \d+|baseline|follow ?up( \d+)?)\b")
"""Matches the words that plainly name a visit. A time such as 5y may be an outcome's, and T1 a sequence."""
_NUMBERED_LETTER = re.compile(r"(?<![a-z])[lr]\d", re.IGNORECASE)
"""Matches an L or R that is no side: the vertebra L4, the marker PD-L1, or the reader R2."""
_READER = re.compile("r|reader|rater|grader|observer|annotator|expert|radiologist|pathologist")
_YEAR = re.compile(r"(19|20)\d\d")


class _Restriction(NamedTuple):
    """What a part of a target's heading says about the scans.

    Attributes:
        others: the scans that it is not about.
        unknown: the scans that do not show whether it is about them.
        is_certain: the heading cannot mean anything else.
    """

    aspect: Aspect
    others: set[int]
    unknown: set[int]
    is_certain: bool


class _Scope(NamedTuple):
    """The part of a heading that could be a column of its own: dx_v1 has the `cell` "v 1" of a `column` "visit"."""

    column: str
    cell: str


def narrow_target(table: Table, target: Column, selection: RowSelection) -> None:
    """Keep a target such as glaucoma_left from the right eye, and dx_v1 from the second visit.

    Raises:
        UnclearSelectionError: the target is declared to select, but neither its heading nor its cells fit the scans.
    """
    if target.is_declared is False:
        return
    position = target.position
    restrictions = list(_restrictions(table, target))
    for aspect, others, _, is_sure in restrictions:
        if others and (is_sure or target.is_declared):
            selection.other_scans[position] = frozenset(others.union(selection.other_scans.get(position, ())))
            selection.columns.setdefault(position, aspect)
    if target.is_declared and position in selection.columns:
        return
    if target.is_declared and not restrictions and any(len(group.scans) > 1 for group in target.groups):
        detail = "is declared to select among a patient's scans, but fits none of their paths"
        raise UnclearSelectionError(table, [position], detail, "name it after the paths, as in dx_v1 for P01_v1.png")
    left_out = selection.other_scans.get(position, frozenset())
    for aspect, others, unknown, _ in restrictions:
        doubted = (others - left_out) | unknown
        for row, *_ in selection.named if doubted else ():
            scans = selection.scans[row.line]
            if len(scans) > 1 and not doubted.isdisjoint(scans) and columns.class_in(row.cells[position]):
                selection.doubts[position].add(row.line)
                selection.suspected[position] = aspect
                if aspect is Aspect.SIDE and scans <= unknown:
                    selection.unshown_sides[position].add(row.line)


def has_scope(table: Table, target: Column) -> bool:
    """Return whether a target's heading names a side, a visit or anything else that may tell scans apart."""
    return any(_restrictions(table, target))


def _restrictions(table: Table, target: Column) -> Iterator[_Restriction]:
    headings = table.columns
    yield from _by_side(headings, target)
    of_twins = _scans_of_twins(headings, target)
    scopes = _scopes(target.heading, headings)
    is_visit_known = False
    for scope, has_twin in scopes.items():
        if of_twins and not has_twin and aspect_of(scope.column) is Aspect.NAME:
            continue  # the numbers in stenosis_L5_S1 belong to a name that the paths show
        found = _by_scope(table, target, scope, is_sure=has_twin)
        is_visit_known |= found.aspect is not Aspect.VIEW and bool(found.others)
        yield found
    number = _counting_number(target.heading, headings)
    if number and not is_visit_known and all(aspect_of(scope.column) is Aspect.NAME for scope in scopes):
        yield _by_scope(table, target, _Scope(Aspect.VISIT, f"v {number}"), is_sure=False)
    if not is_visit_known and (years := _years_in(tokens_of(target.heading))):
        yield _by_year(target.groups, years[0])
    if of_twins:
        yield _Restriction(Aspect.NAME, of_twins, set(), is_certain=False)


def _by_side(headings: Sequence[str], target: Column) -> Iterator[_Restriction]:
    """An abbreviation is certain only beside a twin, because the OS in status_OS may be the overall survival."""
    side, rest = _split_side(target.heading)
    is_word = bool(scan_facts.sides_among(tokens_of(target.heading)))
    is_of_other = any(pattern.search(class_name(target.heading)) for pattern in (OF_PERSON, _OF_HEART))
    is_sure = (BOTH - side, rest) in map(_split_side, headings) or (is_word and not is_of_other)
    if not (side and is_sure):
        is_sure = False
        side, _ = _split_side(_NUMBERED_LETTER.sub(" ", target.heading))
    if side and (is_sure or not is_word):
        sides = sides_of_scans(target.groups)
        others = {scan for scan, own in sides.items() if own == BOTH - side}
        unknown = {scan for scan, own in sides.items() if not own and (is_sure or target.is_declared)}
        yield _Restriction(Aspect.SIDE, others, unknown, is_sure)


def _by_scope(table: Table, target: Column, scope: _Scope, *, is_sure: bool) -> _Restriction:
    """Select for a target as a column would that has the same visit or view in every row."""
    lines = [row.line for group in target.groups for row in group.rows]
    column = replace(target, heading=scope.column, cells=dict.fromkeys(lines, scope.cell), unrestricted=())
    if not (is_sure or target.is_declared):
        return _Restriction(column.aspect, set(), _scans_in_doubt(column, scope), is_certain=False)
    matches = [match for match in find_matches(column) if column.aspect is Aspect.NAME or is_certain(column, match)]
    if not matches and not column.is_meant:
        # The numbers in grade_reader1 and grade_reader2 are not about scans.
        return _Restriction(column.aspect, set(), set(), is_sure)
    picked = best_match(table, matches, {column.position: column}).picked if matches else {}
    others: set[int] = set()
    unknown: set[int] = set()
    for group in target.groups:
        line = group.rows[0].line
        if line in picked:
            others |= group.scans - picked[line]
        elif column.is_unsettled(column.aspect, group):
            unknown |= group.scans
    return _Restriction(column.aspect, others, unknown, is_sure)


def _scans_in_doubt(column: Column, scope: _Scope) -> set[int]:
    """Return the scans of the patients for whom a scope fits only some scans, or is one visit of several."""
    # Among other words, HER2 would fit a stain by chance. Only lesion1 beside lesion2 shows that a number counts.
    matches = [column.by_labelled_number(Aspect.NAME)] if column.aspect is Aspect.NAME else find_matches(column)
    is_visit = _PLAIN_VISIT.search(scope.cell) is not None
    number = scope.cell.split()[-1]
    doubted: set[int] = set()
    for group in column.groups:
        fitting = [match.picked.get(group.rows[0].line) for match in matches if len(match.shown) > 1]
        if is_visit:
            fitting.append(
                frozenset(scan for scan, own in group.numbers.items() if any(number in pair for pair in own))
            )
        if any(scans and scans != group.scans for scans in fitting) or (is_visit and _has_several_visits(group)):
            doubted |= group.scans
    return doubted


def _by_year(groups: Sequence[Group], year: int) -> _Restriction:
    """The year in dx_2020 may be that of the scans. If no scan has it, it is that of a classification."""
    years = {scan: _years_of_scan(group, scan) for group in groups for scan in group.scans}
    is_seen = any(year % 100 in own for own in years.values())
    others = {scan for scan, own in years.items() if is_seen and own and year % 100 not in own}
    return _Restriction(Aspect.DATE, others, set(), is_certain=False)


def _scans_of_twins(headings: Sequence[str], target: Column) -> set[int]:
    """Return the scans that are named after a twin of the target, as P01_L5.png is beside L4_stenosis.

    They count only if some patient has a scan of each name.
    """
    found: set[int] = set()
    several = [group for group in target.groups if len(group.scans) > 1]
    for own, theirs in _differing_words(target.heading, headings):
        if any(group.scans_with(own) and group.scans_with(theirs) - group.scans_with(own) for group in several):
            for group in target.groups:
                found |= group.scans_with(theirs) - group.scans_with(own)
    return found


def _differing_words(heading: str, headings: Sequence[str]) -> Iterator[tuple[Words, Words]]:
    """Yield the words in which a heading differs from each twin, and the twin's: before and after for dx_before."""
    own = tokens_of(heading)
    for theirs in map(tokens_of, headings):
        start = _count_common(own, theirs)
        end = _count_common(own[start:][::-1], theirs[start:][::-1])
        if not 0 < start + end < min(len(own), len(theirs)):
            continue
        if start and own[start].isdecimal():
            start -= 1  # a number means something only with its word, as in L4
        yield own[start : len(own) - end], theirs[start : len(theirs) - end]


def _count_common(first: Words, second: Words) -> int:
    """Return the number of words with which both begin."""
    count = 0
    while count < min(len(first), len(second)) and first[count] == second[count]:
        count += 1
    return count


def _years_in(words: Words) -> list[int]:
    return [int(word) for word in words if _YEAR.fullmatch(word)]


def _days_of_scan(group: Group, scan: int) -> frozenset[str]:
    facts = group.facts[scan]
    return scan_facts.dates_in(facts.date or " ".join(facts.names), is_day_first=True)


def _years_of_scan(group: Group, scan: int) -> set[int]:
    """Return the last two digits of the year in a scan's date, or else of the years in its path, as in P01_2020."""
    if days := _days_of_scan(group, scan):
        return {int(day.partition("-")[0]) for day in days}
    return {year % 100 for name in group.names[scan] for year in _years_in(name)}


def _has_several_visits(group: Group) -> bool:
    """Return whether a patient's scans differ in their date, or in the visit that their paths name."""
    visits = set()
    for scan in group.scans:
        named = frozenset(match[0] for name in group.names[scan] for match in _PLAIN_VISIT.finditer(" ".join(name)))
        visits.add((_days_of_scan(group, scan), named))
    return len(visits) > 1


def _counting_number(heading: str, headings: Sequence[str]) -> str | None:
    """Return the last number of a heading if another heading differs only in it, unless it counts readers."""
    *words, number = tokens_of(heading) or ("",)
    if not words or not number.isdecimal() or _READER.fullmatch(words[-1]):
        return None
    for other in headings:
        *other_words, other_number = tokens_of(other) or ("",)
        if other_words == words and other_number.isdecimal() and other_number != number:
            return number
    return None


def _scopes(heading: str, headings: Sequence[str]) -> dict[_Scope, bool]:
    """Return a heading's scopes, each with whether a twin differs in it, as dx_v2 does from dx_v1."""
    own = _split_scopes(heading)
    others = [pair for other in headings for pair in _split_scopes(other)] if own else []
    scopes = {}
    for scope, rest in own:
        cells = {twin.cell for twin, words in others if words == rest and twin.column == scope.column}
        # Columns that are only called AP and PA may hold a class each.
        scopes[scope] = bool(rest and cells - {scope.cell})
    confirmed = {scope.column for scope, has_twin in scopes.items() if has_twin}
    return {scope: has_twin for scope, has_twin in scopes.items() if has_twin or scope.column not in confirmed}


def _split_side(heading: str) -> tuple[frozenset[str], Words]:
    """Return the one side in a column's name, if any, and the name's other words."""
    tokens = tokens_of(heading)
    rest = tuple(token for token in tokens if not scan_facts.side_in_names([(token,)], with_letters=True))
    return scan_facts.side_in_names([tokens], with_letters=True), rest


def _split_scopes(heading: str) -> list[tuple[_Scope, Words]]:
    """Return each scope of up to three words in a heading, with the heading's other words."""
    _, tokens = _split_side(heading)
    found = []
    for start in range(len(tokens)):
        for end in range(start + 1, min(start + 3, len(tokens)) + 1):
            if column := _column_for(tokens[start:end]):
                found.append((_Scope(column, " ".join(tokens[start:end])), tokens[:start] + tokens[end:]))
    return found


def _column_for(words: Words) -> str:
    """Return the heading of a column that could have these words as a cell, or "" if there is none."""
    if _VISIT.fullmatch(" ".join(words)):
        return Aspect.VISIT
    if len(words) == 1 and scan_facts.views_among(words):
        return Aspect.VIEW
    if len(words) == 2 and words[0].isalpha() and words[1].isdecimal():
        return Aspect.VISIT if aspect_of(words[0]) is Aspect.VISIT else words[0]
    return ""
