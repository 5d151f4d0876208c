"""Withhold a split's exact scores once its patients have changed during a job, for example through an opt-out.

Scores with and without a patient differ by that patient: 18 malignant cases before an opt-out and 17 after it are a
diagnosis. Noisy scores need no such rule, because their ε covers a patient's absence.
"""

from __future__ import annotations

import hashlib
import json
import logging
from dataclasses import dataclass
from pathlib import Path

from fedward_node.gateway.evaluations import Report
from fedward_protocol.datasets.cohort import Cohort, Part
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.scores.overall import WITHHELD

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class PartSize:
    """The size of one split (training, validation or test) of a job's cohort, and whether patients have opted out.

    Attributes:
        patients: the number of the split's patients who have not opted out.
        has_departures: whether a patient of this split has opted out since the job began.
        missing: the number of cases in all splits that are deleted, unusable or held back.
        is_cohort_whole: whether all splits still have all of their patients and cases.
        cases: the number of the split's cases whose patients have not opted out.
    """

    patients: int
    has_departures: bool
    missing: int
    is_cohort_whole: bool = True
    cases: int = 0

    @classmethod
    def of(cls, cohort: Cohort, part: Part) -> PartSize:
        has_departures = any(member.has_left and member.part == part for member in cohort.members)
        is_whole = not cohort.changes.missing and not any(member.has_left for member in cohort.members)
        return cls(cohort.patients(part), has_departures, cohort.changes.missing, is_whole, cohort.cases(part))


class Departures:
    """Stores each split's size when its exact scores are first sent, to notice later that patients have left."""

    def __init__(self, state: Path) -> None:
        self._folder = state / "scored"

    def hide(self, received: Report, leaving: Report, token: JobToken, part: Part, size: PartSize) -> None:
        """Remove the scores from the outgoing message `leaving` if the split's patients changed since its first scores.

        A marker then shows the hub that scores were withheld. The decision rests on the trainer's original message,
        `received`, because what `minCases` has left in `leaving` can depend on a patient's class.
        """
        if not size.is_cohort_whole and leaving.summaries.HasField("label_check"):
            leaving.summaries.ClearField("label_check")  # it describes the training patients too
        if not received.metrics and not received.summaries.histograms:
            return
        cases = max((each.cases for each in received.summaries.moments.values()), default=0)
        record = self._folder / f"{hashlib.sha256(token.job.uid.encode()).hexdigest()[:32]}.{part}"
        if not record.exists():
            if size.patients:
                write_file(record, json.dumps({"patients": size.patients, "missing": size.missing, "cases": cases}))
            return
        first = json.loads(record.read_text())
        # The cohort does not record in which part a case is missing, so the number of scored cases decides.
        may_differ = size.has_departures or size.missing != first["missing"]
        if size.patients != first["patients"] or (may_differ and cases != first["cases"]):
            _log.warning("the %s patients have changed, so their exact scores stay at the site", part)
            leaving.ClearField("metrics")
            leaving.ClearField("summaries")
            leaving.metrics[WITHHELD].SetInParent()
