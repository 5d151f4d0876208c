"""Withhold a split's exact scores once its patients have changed during a job, for example through an opt-out.

Scores with and without a patient differ by that patient: 18 malignant cases before an opt-out and 17 after it are a
diagnosis. Noisy scores need no such rule, because their ε covers a patient's absence.

Under `minCases`, a corrected scan or label counts as a change too. The differences of two sums and of two sums of
squares give that patient's old and new score. Another model is no protection, because it may be nearly the same.
"""

from __future__ import annotations

import hashlib
import json
import logging
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from fedward_node.gateway.scores.evaluations import Report, metric_facts
from fedward_protocol.datasets.cohort import Cohort
from fedward_protocol.datasets.held_out import altered_cases
from fedward_protocol.datasets.small_groups import count_covering, is_small_group
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.splits import Split

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class SplitSize:
    """The size of one split (training, validation or test) of a job's cohort, and whether patients have opted out.

    Attributes:
        patients: the number of the split's patients who have not opted out.
        has_departures: whether a patient of this split has opted out since the job began.
        missing: the number of cases in all splits that are deleted, unusable or held back.
        is_cohort_whole: whether all splits still have all of their patients and cases.
        cases: the number of the split's cases whose patients have not opted out.
        cases_by_patient: the number of cases of each of these patients, the largest first; None without a cohort.
        changed_in_study: the fewest training patients by which the job differs from an earlier one of its study.
        is_cohort_corrected: whether a case of any split has other scans or labels than at the job's start.
        altered: the split's cases that are missing or corrected.
        digest: the cohort's `digest_of` the split.
    """

    patients: int
    has_departures: bool
    missing: int
    is_cohort_whole: bool = True
    cases: int = 0
    cases_by_patient: tuple[int, ...] | None = None
    changed_in_study: int = 0
    is_cohort_corrected: bool = False
    altered: tuple[str, ...] = ()
    digest: str = ""

    @classmethod
    def of(cls, cohort: Cohort, split: Split) -> SplitSize:
        has_departures = any(member.has_left and member.split == split for member in cohort.members)
        is_whole = not cohort.changes.missing and not any(member.has_left for member in cohort.members)
        counts = Counter(member.patient for member in cohort.members if member.split == split and not member.has_left)
        by_patient = tuple(sorted(counts.values(), reverse=True)) if cohort.members else None
        is_corrected = bool(cohort.changes.changed_scans or cohort.changes.changed_labels)
        # A stored cohort may name no cases. The counts show its missing ones, but not its corrected ones.
        altered = altered_cases(cohort) if is_corrected else set(cohort.altered)
        return cls(
            patients=len(counts),
            has_departures=has_departures,
            missing=cohort.changes.missing,
            is_cohort_whole=is_whole,
            cases=counts.total(),
            cases_by_patient=by_patient,
            is_cohort_corrected=is_corrected,
            altered=tuple(member.case for member in cohort.members if member.split == split and member.case in altered),
            digest=cohort.digest_of(split),
        )

    def count_for(self, patients: int, total: int) -> int:
        """Convert a minimum number of patients into a minimum for the counts that a training program reports.

        `total` is the number of items that the program counts in the split. For a split without cases, return a number
        that no count reaches.
        """
        if patients <= 1 or self.cases_by_patient is None:
            return patients
        if not self.cases:
            return sys.maxsize
        return count_covering(patients, self.cases_by_patient, self.cases, total)


class Departures:
    """Stores each split's size when its exact scores are first sent, to notice later that patients have left."""

    def __init__(self, state: Path) -> None:
        self._folder = state / "scored"

    def hide(
        self,
        received: Report,
        leaving: Report,
        token: JobToken,
        split: Split,
        size: SplitSize,
        *,
        is_sample: bool = False,
    ) -> None:
        """Remove the scores from a message if the split's patients have changed since the split was first scored.

        `leaving` is the message, on its way to the hub. A marker then shows the hub that scores were withheld. The
        decision is based on `received`, the trainer's original message. `leaving` is not suitable for that, because
        what `minCases` has removed from it can depend on a patient's class. `is_sample` says that the scores are of a
        sample of the split's patients.
        """
        if leaving.summaries.HasField("label_check") and _may_check_differ_by_few(leaving, size, token.min_cases):
            leaving.summaries.ClearField("label_check")  # it describes the training patients too
        if not (received.metrics or received.summaries.histograms or received.summaries.marked_sizes):
            return
        cases = max((each.cases for each in received.summaries.moments.values()), default=0)
        record = self._record(token.job.uid, split)
        if not (record.exists() or size.patients):
            return
        stored = json.loads(record.read_text()) if record.exists() else {}
        counted = "sampled" if is_sample else "cases"
        first = {"patients": size.patients, "missing": size.missing, counted: cases} | stored
        content = _identify_content(received, size)
        if not stored or not size.is_cohort_corrected:
            # If a stored record lacks the content, its scores may have left before the correction.
            first.setdefault("content", content)
        if first != stored:
            write_file(record, json.dumps(first))
        # The cohort does not record in which part a case is missing, so the number of scored cases decides.
        may_differ = size.has_departures or size.missing != first["missing"]
        has_changed = size.patients != first["patients"] or (may_differ and cases != first[counted])
        if token.min_cases > 1 and content != first.get("content", ""):
            has_changed = True
        # In a sample, another patient takes the place of a missing one, so the number of cases shows nothing.
        # A validation of all patients has lost some if it covers fewer cases than the sample did.
        is_doubtful = is_sample or cases < first.get("sampled", 0)
        if has_changed or (is_doubtful and size.missing != first["missing"]):
            _log.warning("the %s patients have changed, so their exact scores stay at the site", split)
            leaving.ClearField("metrics")
            leaving.ClearField("summaries")
            leaving.metrics[WITHHELD].SetInParent()

    def has_scored(self, job: str, split: Split) -> bool:
        """Return whether the job with this uid has reported exact scores of a split."""
        return self._record(job, split).exists()

    def _record(self, job: str, split: Split) -> Path:
        return self._folder / f"{hashlib.sha256(job.encode()).hexdigest()[:32]}.{split}"


def _identify_content(received: Report, size: SplitSize) -> str:
    """Return a digest that differs if a split's scans or labels do. It is empty while they are those of the start."""
    if not size.altered:
        return ""
    digest = hashlib.sha256(" ".join(size.altered).encode())
    if size.is_cohort_corrected:
        # The cohort does not show a second correction of the same case, so only the same scores may leave again.
        given = Summaries.read(received.summaries)
        digest.update(json.dumps(metric_facts(received.metrics)).encode())
        sums = Summaries(given.moments, given.histograms, marked_sizes=given.marked_sizes)
        digest.update(sums.message().SerializeToString(deterministic=True))
    return digest.hexdigest()


def _may_check_differ_by_few(leaving: Report, size: SplitSize, min_cases: int) -> bool:
    """Return whether a message's label check can differ from an earlier one by a small group of patients."""
    if not size.is_cohort_whole:
        return True
    if size.is_cohort_corrected and min_cases > 1:
        return True
    if leaving.summaries.label_check.is_complete:
        return is_small_group(size.changed_in_study, min_cases)
    # However many patients have changed, a sample can have just one of them.
    return is_small_group(min(size.changed_in_study, 1), min_cases)
