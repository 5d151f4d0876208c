"""A learning curve as rows of figures."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from fedward_cli.report.table import Table
from fedward_protocol.scores.known_metrics import digits_of

ROUNDS_IN_A_ROW = 12


def curve_lines(title: str, metric: str, scores: Mapping[int, float]) -> Iterator[str]:
    """Yield a learning curve as text: a line of round numbers, a line with their scores, and so on."""
    rounds = sorted(scores)
    for start in range(0, len(rounds), ROUNDS_IN_A_ROW):
        row = rounds[start : start + ROUNDS_IN_A_ROW]
        values = (f"{scores[number]:.{digits_of(metric)}f}" for number in row)
        yield from Table(["round", *map(str, row)], [[title, *values]]).lines()
