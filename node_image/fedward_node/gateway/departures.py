"""Within a job, the exact scores of a split leave for one set of patients only.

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
    """The size of one part (training, validation or test) of a cohort.

    Attributes:
        patients: the number of the part's patients who have not left.
        has_departures: whether a patient of this part has left.
        missing: cases of all parts that are deleted, unusable or held back.
        is_cohort_whole: whether no patient of any part has left or is missing.
        cases: the cases of the patients who have not left.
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
    """Stores the size that each split had when its exact scores first left."""

    def __init__(self, state: Path) -> None:
        self._folder = state / "scored"

    def hide(self, received: Report, leaving: Report, token: JobToken, part: Part, size: PartSize) -> None:
        """Replace the scores in `leaving` by `WITHHELD` if the split's patients changed after its first scores left.

        It decides by the trainer's message, because whether `minCases` has left any score can depend on a class.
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
