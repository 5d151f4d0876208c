"""The matrix of given against predicted classes of a target with more than two classes, and its weighted kappa.

The diagonal and the sums of rows and columns follow from each site's sensitivities and specificities. The sites release
the other cells where they may. A cell that a site has kept is known only within limits.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from fedward_cli.records.confusion import Confusion
from fedward_cli.records.result import Classification
from fedward_cli.records.scores import MistakenCases
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.scores.estimates.intervals import Estimate
from fedward_protocol.scores.estimates.kappa import kappa_limits, weighted_kappa
from fedward_protocol.scores.estimates.mistakes import FEWEST_CLASSES

_GRADE = re.compile(r"(?:grade|stage)? ?(\d+(?:\.\d+)?)")

Cell = tuple[str, str]
"""The labels of the given and of the predicted class."""


class SiteMatrix:
    """What one site has released of its matrix.

    Attributes:
        classes: each released class against the rest, by its label.
        known: the cases of the diagonal and of the released cells.
        missed: for each released class, its cases that are in no known cell.
        mistaken: for each released class, the cases that were called so and are in no known cell.
    """

    def __init__(self, classes: Mapping[str, Confusion], released: Mapping[Cell, int], labels: Collection[str]) -> None:
        self.classes = classes
        self.known: dict[Cell, int] = {}
        self.missed: dict[str, int] = {}
        self.mistaken: dict[str, int] = {}
        for label, confusion in classes.items():
            found, missed, _, mistaken = confusion.counts()
            self.known[label, label] = found.cases
            self.missed[label] = missed.cases
            self.mistaken[label] = mistaken.cases
        for (given, called), cases in released.items():
            # A training program chooses its counts, so they may contradict each other.
            if given != called and cases <= min(self.missed.get(given, 0), self.mistaken.get(called, 0)):
                self.known[given, called] = cases
                self.missed[given] -= cases
                self.mistaken[called] -= cases

        self._room_in_row: dict[str, int] = {}
        self._room_in_column: dict[str, int] = {}
        for label in classes:
            in_row = [called for called in labels if (label, called) not in self.known]
            self._room_in_row[label] = sum(self.mistaken.get(called, self.missed[label]) for called in in_row)
            in_column = [given for given in labels if (given, label) not in self.known]
            if all(given in self.missed for given in in_column):
                self._room_in_column[label] = sum(self.missed[given] for given in in_column)

    def has_all(self, labels: Sequence[str]) -> bool:
        """Return whether the site has released all these classes, and each case has and is called one of them."""
        if set(labels) != set(self.classes):
            return False
        cases = sum(each.positives for each in self.classes.values())
        are_exclusive = all(each.positives + each.negatives == cases for each in self.classes.values())
        return are_exclusive and sum(self.missed.values()) == sum(self.mistaken.values())

    def limits(self, cell: Cell) -> tuple[int, int]:
        """Return the fewest and the most cases that a cell in the row of a released class can have."""
        if cell in self.known:
            return self.known[cell], self.known[cell]
        given, called = cell
        missed = self.missed[given]
        mistaken = self.mistaken.get(called, missed)
        most = min(missed, mistaken)
        # The cell must take the cases for which the rest of its row, or of its column, has no room.
        least = missed - (self._room_in_row[given] - mistaken)
        if called in self._room_in_column:
            least = max(least, mistaken - (self._room_in_column[called] - missed))
        return min(most, max(0, least)), most


@dataclass(frozen=True, slots=True)
class Kappa:
    """Quadratic weighted kappa.

    Attributes:
        least: the lowest value that the released counts allow.
        most: the highest one.
        estimate: the value with its interval, if every cell is known.
        without: the sites that it leaves out, because they withheld a class.
    """

    least: float
    most: float
    estimate: Estimate | None
    without: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ClassMatrix:
    """The matrix of one target on one split.

    Attributes:
        target: the target's name; empty for a training program.
        names: each class's name, by its label in the scores.
        sites: each site's part.
    """

    target: str
    names: Mapping[str, str]
    sites: Mapping[str, SiteMatrix]

    def without(self, label: str) -> list[str]:
        """Return the sites that withheld a class. Their cases are missing from its row."""
        return [name for name, site in self.sites.items() if label not in site.classes]

    def cases(self, label: str) -> int:
        """Return the cases of a row."""
        return sum(site.classes[label].positives for site in self.sites.values() if label in site.classes)

    def limits(self, given: str, called: str) -> tuple[int, int]:
        """Return the fewest and the most cases that a cell can have. They are equal if the cell is known."""
        parts = [site.limits((given, called)) for site in self.sites.values() if given in site.classes]
        return sum(least for least, _ in parts), sum(most for _, most in parts)

    @property
    def grades(self) -> list[str]:
        """The labels in rising order if the classes are numbers, such as "2" or "grade 2"; otherwise empty."""
        found = {label: _GRADE.fullmatch(class_name(name)) for label, name in self.names.items()}
        numbers = {label: float(match[1]) for label, match in found.items() if match}
        return sorted(numbers, key=numbers.__getitem__) if len(set(numbers.values())) == len(found) else []

    def kappa(self) -> Kappa | None:
        """Return the weighted kappa of the sites that released every class; None if there are no grades to compare."""
        grades = self.grades
        whole = {name: site for name, site in self.sites.items() if grades and site.has_all(grades)}
        if not whole:
            return None
        sites = whole.values()
        known = [[sum(site.known.get((row, column), 0) for site in sites) for column in grades] for row in grades]
        unplaced = [
            ([site.missed[each] for each in grades], [site.mistaken[each] for each in grades]) for site in sites
        ]
        limits = kappa_limits(known, unplaced)
        if limits is None:
            return None
        is_known = not any(any(site.missed.values()) for site in sites)
        # A patient with cases of two grades counts for each.
        sides = [each.sensitivity for site in sites for each in site.classes.values()]
        patients = sum(side.patients or 0 for side in sides if side)
        estimate = weighted_kappa(known, patients) if is_known else None
        return Kappa(*limits, estimate, tuple(name for name in self.sites if name not in whole))


def class_matrices(
    confusions: Mapping[tuple[str, str], Confusion],
    mistakes: Iterable[MistakenCases],
    labels: Sequence[str],
    sites: Sequence[str],
    classification: Classification | None,
) -> Iterator[ClassMatrix]:
    """Yield the matrix of each target that has more than two classes and exact scores.

    Args:
        confusions: each class against the rest on one split, by site and label.
        mistakes: the cells that the sites released of that split.
        labels: the classes that have scores.
        sites: the sites of that split.
        classification: the targets of a built-in classifier; None for a training program.
    """
    released: dict[str, dict[Cell, int]] = {site: {} for site in sites}
    for each in mistakes:
        released.setdefault(each.site, {})[each.label, each.called] = each.cases
    targets = classification.names_by_target() if classification else {"": {label: label for label in labels}}
    for target, names in targets.items():
        parts = {}
        for site in sites:
            classes = {label: confusions[site, label] for label in names if (site, label) in confusions}
            parts[site] = SiteMatrix(classes, released[site], names)
        if len(names) < FEWEST_CLASSES or not any(part.classes for part in parts.values()):
            continue
        if classification or _are_exclusive(parts.values(), labels):
            yield ClassMatrix(target, names, parts)


def _are_exclusive(sites: Iterable[SiteMatrix], labels: Sequence[str]) -> bool:
    """Return whether the counts show that a program's classes exclude each other, unlike several findings."""
    complete = [site for site in sites if len(site.classes) == len(labels)]
    return bool(complete) and all(site.has_all(labels) for site in complete)
