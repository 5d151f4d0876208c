"""Choose the counts for a report's table of the classes at each site."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from fedward_cli.records import Warnings
from fedward_cli.report.class_table import class_table
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.table import UNKNOWN, Figure, Table


@dataclass(frozen=True, slots=True)
class SiteClasses:
    """A table of the classes at each site, and a sentence that says what it counts."""

    table: Table
    caption: str


def site_classes(checked: Warnings, board: Sequence[SplitScores] = ()) -> SiteClasses | None:
    """Return the classes that the data check has stored, or else those of the validation scores.

    A cluster's job has only the scores, whose counts have passed each site's policy. Counts with noise get no table.
    """
    if table := class_table(checked.classes):
        return SiteClasses(table, "The table counts training and validation cases. A dash means at most one patient.")
    validation = next((each for each in board if each.split == "validation"), None)
    if validation and (table := scored_classes(validation)):
        counted = f"The table counts validation {validation.case_noun}s only."
        return SiteClasses(table, f"{counted} A dash means none, or a withheld count.")
    return None


def scored_classes(split: SplitScores) -> Table:
    """Return the number of scored cases of each class at each site, as far as the sites released exact counts."""
    counts: dict[str, dict[str, int]] = {}
    for label in split.labels or [""]:
        for site in split.sites:
            matrix = split.matrices.get((site, label))
            if matrix is None or any(side.has_noise for side in matrix.sides):
                continue
            own = {split.label_name(label): matrix.positives}
            if not label:
                own = dict(zip(split.two_classes, (matrix.negatives, matrix.positives), strict=True))
            for name, cases in own.items():
                counts.setdefault(name, {})[site] = cases
    rows = []
    for name, own in counts.items():
        rows.append([name, *(Figure.of(str(own[site])) if own.get(site) else UNKNOWN for site in split.sites)])
    return Table(["class", *split.sites], rows)
