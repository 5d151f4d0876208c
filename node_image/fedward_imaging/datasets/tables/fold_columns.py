"""Recognise a table's column of cross-validation folds."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence

from fedward_imaging.datasets.tables.columns import is_identifier
from fedward_protocol.datasets.name_index import has_role

FOLD = re.compile(r"(cv|k|strat|val|validation)?fold(id|no|number)?|split|partition")
_MAX_FOLDS = 20
"""A column with more numbers holds no folds, so "validationFold" is then refused."""


def fold_numbers(heading: str, cells: Iterable[str]) -> list[str]:
    """Return the folds in a column, as its cells write them; none if it holds something else."""
    if not has_role(heading, FOLD):
        return []
    numbers = sorted(cell for cell in set(cells) if re.fullmatch(r"(?i)(fold[\W_]?)?\d+", cell))
    if not 1 < len(numbers) <= _MAX_FOLDS:
        return []
    return numbers


def repeating_fold_column(header: Sequence[str], rows: Sequence[Sequence[str]]) -> int | None:
    """Return the column of folds if the table lists its cases once for each fold, as BreaKHis's Folds.csv does."""
    identifiers = [column for column, heading in enumerate(header) if is_identifier(heading)]
    for column, heading in enumerate(header):
        if not fold_numbers(heading, (row[column] for row in rows)):
            continue
        for names in identifiers:
            pairs = {(row[names], row[column]) for row in rows}
            folds_of_name = Counter(name for name, _ in pairs)
            repeated = sum(count > 1 for count in folds_of_name.values())
            if len(pairs) == len(rows) and 2 * repeated > len(folds_of_name):
                return column
    return None
