"""Count the changes of a job's validation cases, so that the hub compares only scores of the same ground truth.

The count leaves with each validation. It shows neither which nor how many cases have changed.
"""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from pathlib import Path

from fedward_node.gateway.scores.evaluations import Report
from fedward_protocol.datasets.cohort import Cohort
from fedward_protocol.files import write_file
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.splits import Split

_CORRECTIONS = "corrections"
_ABSENCES = "absences"


class Revisions:
    """Stores for each job how often its validation cases were corrected, and how often some have left or returned."""

    def __init__(self, state: Path) -> None:
        self._folder = state / "scored"

    def follow(self, job: str, before: Cohort, now: Cohort) -> None:
        """Count a change of a job's cohort if it concerns the validation cases."""
        if now.has_corrections_since(before, Split.VALIDATION):
            self.add_correction(job)
        elif now.has_other_cases_than(before, Split.VALIDATION):
            self._add(job, _ABSENCES)

    def add_correction(self, job: str) -> None:
        """Count a change of the validation cases' scans or labels."""
        self._add(job, _CORRECTIONS)

    def mark(self, leaving: Report, job: str, *, has_noise: bool) -> None:
        """Add the count to an outgoing validation, unless it has no scores."""
        summaries = leaving.summaries
        has_sums = summaries.histograms or summaries.marked_sizes or summaries.noisy_means or summaries.noisy_classes
        if not (has_sums or leaving.metrics.keys() - {WITHHELD}):
            return
        counts = self._read(job)
        # The noise hides whether a patient is among the validation cases, and the count must not show that they left.
        revision = counts[_CORRECTIONS] if has_noise else counts.total()
        if revision:
            summaries.validation_revision = revision

    def _add(self, job: str, kind: str) -> None:
        counts = self._read(job)
        counts[kind] += 1
        write_file(self._record(job), json.dumps(counts))

    def _read(self, job: str) -> Counter[str]:
        record = self._record(job)
        return Counter(json.loads(record.read_text()) if record.exists() else {})

    def _record(self, job: str) -> Path:
        return self._folder / f"{hashlib.sha256(job.encode()).hexdigest()[:32]}.revisions"
