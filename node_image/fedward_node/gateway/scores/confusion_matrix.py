"""Decide which cells of a classifier's confusion matrix may leave the site.

The histograms already give the hub the diagonal, and the sum of each row and column. A cell of few patients can
therefore follow from the other cells by subtraction, so these are checked as well.

With `minCases`, cells leave only with the test, because the matrices of two rounds can differ by one patient. They are
taken from the largest down. A cell leaves if it has enough patients, if the hidden cells of its row and of its column
have enough together or none, and if subtraction then reveals nothing further about a smaller cell.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from dataclasses import replace
from itertools import permutations

from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.scores.estimates.histograms import Histogram, Mistake

MOST_CHECKED_CLASSES = 16
"""With `minCases`, a target with more classes releases no cell, because checking them would take too long."""

Cell = tuple[str, str]
"""The given and the predicted class."""

_Line = tuple[int, str]
"""A row or a column of the matrix: the position of its class in a `Cell`, and that class."""
_ROW, _COLUMN = 0, 1


def without_mistakes(histograms: Mapping[str, Histogram]) -> dict[str, Histogram]:
    """Return the histograms without any cell of the confusion matrix."""
    return {name: replace(each, mistakes=()) for name, each in histograms.items()}


def with_released_mistakes(histograms: Mapping[str, Histogram], min_cases: int) -> dict[str, Histogram]:
    """Return the histograms of one target's classes with only those cells of the confusion matrix that may leave.

    The cells' numbers of patients never leave.
    """
    cells = {
        (name, mistake.called): mistake
        for name, histogram in histograms.items()
        for mistake in histogram.mistakes
        if mistake.called in histograms and mistake.called != name
    }
    released = set(cells) if min_cases <= 1 else _releasable(cells, histograms, min_cases)
    return {
        name: replace(
            histogram,
            mistakes=tuple(replace(cells[cell], patients=0) for cell in sorted(released) if cell[_ROW] == name),
        )
        for name, histogram in histograms.items()
    }


def _releasable(cells: Mapping[Cell, Mistake], histograms: Mapping[str, Histogram], min_cases: int) -> set[Cell]:
    """Return the cells that may leave, skipping each that would reveal a few patients together with larger ones."""
    missed = sum(each.positive.cases - each.positive.correct for each in histograms.values())
    is_whole = Histogram() not in histograms.values() and missed == sum(each.cases for each in cells.values())
    if not is_whole or len(histograms) > MOST_CHECKED_CLASSES:
        return set()
    hidden = dict.fromkeys(permutations(histograms, 2), 0)
    hidden |= {cell: each.cases for cell, each in cells.items()}
    small = {cell: _doubt(cell, hidden) for cell in cells if _are_few([cells[cell]], min_cases)}
    for cell in sorted(cells.keys() - small.keys(), key=lambda each: (-cells[each].cases, each)):
        rest = {other: cases for other, cases in hidden.items() if other != cell}
        rest_of_row = [cells[other] for other in rest if other in cells and other[_ROW] == cell[_ROW]]
        rest_of_column = [cells[other] for other in rest if other in cells and other[_COLUMN] == cell[_COLUMN]]
        if _are_few(rest_of_row, min_cases) or _are_few(rest_of_column, min_cases):
            continue
        if all(_doubt(other, rest) == doubt for other, doubt in small.items()):
            hidden = rest
    return cells.keys() - hidden.keys()


def _are_few(cells: list[Mistake], min_cases: int) -> bool:
    # A cell whose patients are all counted in other cells still has one.
    return bool(cells) and is_small_group(max(1, sum(each.patients for each in cells)), min_cases)


def _doubt(cell: Cell, hidden: Mapping[Cell, int]) -> tuple[int, bool]:
    """Return how many fewer cases a hidden cell could have, and whether it could have any other number than its own.

    The hub has to consider each matrix whose `hidden` cells have the same sums by row and by column.
    """
    others = {other: cases for other, cases in hidden.items() if other != cell}
    row, column = (_ROW, cell[_ROW]), (_COLUMN, cell[_COLUMN])
    fewer = _movable(others, row, column, hidden[cell])
    return fewer, bool(fewer or _movable(others, column, row, 1))


def _movable(hidden: Mapping[Cell, int], start: _Line, end: _Line, most: int) -> int:
    """Return how many cases, up to `most`, the hidden cells can pass from one line of the matrix to another.

    This is a maximum flow (Edmonds and Karp). A step from a row to a column adds cases to their cell, and a step from a
    column to a row takes cases from it, so the sums of all lines on the way stay the same.
    """
    counts = dict(hidden)
    moved = 0
    while moved < most and (path := _path(counts, start, end)):
        cases = min([most - moved, *(counts[cell] for cell, sign in path if sign < 0)])
        for cell, sign in path:
            counts[cell] += sign * cases
        moved += cases
    return moved


def _path(counts: Mapping[Cell, int], start: _Line, end: _Line) -> list[tuple[Cell, int]]:
    """Return the cells of a shortest way between two lines, each with the sign of its change; empty without one."""
    paths: dict[_Line, list[tuple[Cell, int]]] = {start: []}
    waiting = deque([start])
    while waiting and end not in paths:
        side, name = line = waiting.popleft()
        for cell, cases in counts.items():
            crossing = (1 - side, cell[1 - side])
            if cell[side] == name and crossing not in paths and (side == _ROW or cases):
                paths[crossing] = [*paths[line], (cell, 1 if side == _ROW else -1)]
                waiting.append(crossing)
    return paths.get(end, [])
