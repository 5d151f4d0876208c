"""Print the progress and the messages of `fedward predict`, and keep its results for a caller in Python."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import typer
from rich.console import Console
from rich.progress import MofNCompleteColumn, Progress

from fedward_autoconfig.spec.draft import show_names
from fedward_cli.errors import printable
from fedward_cli.prediction.output import first_file
from fedward_cli.prediction.results import PatientPrediction, Prediction
from fedward_imaging.datasets import Case
from fedward_protocol.findings import Finding

_MAX_ERRORS = 10
_MAX_NAMES = 3
_SECONDS_BETWEEN_LINES = 60


class Log:
    """The messages and results of one call of `predict`. With `quiet`, nothing is printed.

    Attributes:
        scans: The result for each scan so far.
        patients: The result for each patient, if the model's classes belong to patients.
        warnings: The messages that concern no single result.
        failed: The number of scans that have no result.
    """

    def __init__(self, *, quiet: bool = False) -> None:
        self.scans: list[Prediction] = []
        self.patients: list[PatientPrediction] = []
        self.warnings: list[str] = []
        self.failed = 0
        self._console = Console(stderr=True, quiet=quiet, force_jupyter=False)

    @property
    def written(self) -> int:
        """The number of scans that have a result."""
        return len(self.scans) - self.failed

    def say(self, line: str) -> None:
        """Print a line to the standard output."""
        if not self._console.quiet:
            typer.echo(printable(line))

    def note(self, line: str) -> None:
        """Print a line to the standard output, and keep it among the warnings."""
        self.warnings.append(line)
        self.say(line)

    def warn(self, text: str) -> None:
        """Print a warning to the standard error, and keep it."""
        self.warnings.append(text)
        self._print_aside(Finding(code="PredictionDoubtful", message=text).line())

    def add(self, result: Prediction) -> None:
        """Keep the result for a scan."""
        self.scans.append(result)

    def add_failure(self, case: Case, cause: str) -> None:
        """Keep why a scan failed, and print it if it is among the first ten failures."""
        self.scans.append(Prediction(case.name, Path(first_file(case)), failure=cause))
        self.failed += 1
        if self.failed <= _MAX_ERRORS:
            self._print_aside(f"error: {first_file(case)}: {cause}")
        elif self.failed == _MAX_ERRORS + 1:
            self._print_aside("error: more scans have failed; see the column `note` in the CSV file for each cause")

    def with_progress(self, cases: Sequence[Case], device: str) -> Iterator[Case]:
        """Yield the scans, with a progress bar in a terminal and else a line each minute."""
        last_line = time.monotonic()
        has_bar = self._console.is_terminal and not self._console.quiet
        columns = (*Progress.get_default_columns(), MofNCompleteColumn())
        with Progress(*columns, console=self._console, transient=True, disable=not has_bar) as progress:
            for number, case in enumerate(progress.track(cases, description=f"predicting on {device}"), 1):
                if not has_bar and time.monotonic() - last_line >= _SECONDS_BETWEEN_LINES:
                    last_line = time.monotonic()
                    self._print_aside(f"{number}/{len(cases)} {case.name}")
                yield case

    def show_doubts(self, gaps: Sequence[str]) -> None:
        """Print which results need a review, and the `gaps`: the checks that were skipped or are not calibrated."""
        if not self.written:
            return
        if noted := [each.case for each in self.scans if each.notes]:
            count = f"{len(noted)} of {self.written} results flagged for review"
            self.say(f"{count}: {show_names(noted, _MAX_NAMES)}; see the column `note` in the CSV file")
        else:
            self.say("no result was flagged for review")
        for gap in gaps:
            if gap not in self.warnings:
                self.note(gap)

    def _print_aside(self, line: str) -> None:
        self._console.out(printable(line), highlight=False)
