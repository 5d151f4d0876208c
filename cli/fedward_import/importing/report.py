"""What an import reports. It names files, series and structures, so it must stay at the hospital."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

Progress = Callable[[str, int], None]
"""Called after each step of a task, with its title and its number of steps."""


class CannotImportError(Exception):
    """The import as a whole cannot go ahead; the message has the cause and the remedy."""


class Findings:
    """The messages of an import, each with the files, series or rows that it applies to."""

    def __init__(self) -> None:
        self.places: dict[str, set[str]] = defaultdict(set)

    def add(self, place: str, message: str) -> None:
        self.places[message].add(place)


@dataclass(slots=True)
class ImportReport:
    """The result of an import.

    Attributes:
        problems: what should have been imported and was not.
        notes: what was imported and deserves a look.
        unused: what was left out on purpose.
        failed_series: the keys and UIDs of the series that match a channel's rule but gave no imported case.
        unmapped: for each SEG or RTSTRUCT structure that is mapped to no label, the number of cases that have it.
        changes: the number of cases that were added, updated, unchanged or removed.
        labelled, unlabelled, patients: the numbers of labelled cases, unlabelled cases and patients in the dataset.
        classes: for each target, the number of cases of each class; "" is unknown.
        state: the state folder, which holds mapping.csv.
        withdrawn: the number of studies that were left out because of opt-outs.
        automatic: the number of the dataset's cases with labels that a program has made.
    """

    problems: Findings = field(default_factory=Findings)
    notes: Findings = field(default_factory=Findings)
    unused: Findings = field(default_factory=Findings)
    unmapped: Counter[str] = field(default_factory=Counter)
    changes: Counter[str] = field(default_factory=Counter)
    files: int = 0
    other_files: int = 0
    labelled: int = 0
    unlabelled: int = 0
    patients: int = 0
    channels: tuple[str, ...] = ()
    labels: dict[str, int] = field(default_factory=dict)
    classes: dict[str, Counter[str]] = field(default_factory=dict)
    state: Path | None = None
    failed_series: set[str] = field(default_factory=set)
    withdrawn: int = 0
    automatic: int = 0

    def rows(self) -> Iterator[list[str]]:
        """Yield the kind, message and place of every finding."""
        for kind, findings in (("problem", self.problems), ("note", self.notes), ("left out", self.unused)):
            for message, places in sorted(findings.places.items()):
                yield from ([kind, message, place] for place in sorted(places))
