"""Check a site's labels against the federated model when a check is due, and store the findings."""

from __future__ import annotations

import logging
import math
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from itertools import takewhile
from typing import Any, TypeAlias

import fedward
from fedward_imaging.datasets.job_cases import Listed
from fedward_imaging.label_check.ranking import Doubt, by_patient, ranked
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.files import write_file
from fedward_protocol.label_check.evidence import Evidence
from fedward_protocol.label_check.findings import Findings, read_findings
from fedward_protocol.label_check.schedule import checks_labels, complete_round, sample_round
from fedward_protocol.label_check.verdicts import describe_cause
from fedward_protocol.plan import Plan, seed_of

Compare: TypeAlias = Callable[[Iterable[Listed[Any]]], tuple[list[Doubt], Evidence]]
"""Compares cases with the model that is loaded."""

_MAX_ATTEMPTS = 2
"""How often a check is tried. One that outlasts a round's deadline would otherwise block every later round."""

_log = logging.getLogger(__name__)


class LabelCheck:
    """The two label checks of a job: an early one of a sample, and a later one of all cases.

    With `evaluation.labelCheckCases` there is only the later check, and a large site takes a sample for it.

    Args:
        job: the site's part in the job.
        plan: the job's plan.
        cases: the cases of all splits.
        compare: compares the labels of cases with the model's predictions.
        sample: the number of cases in the early check, unless `minCases` calls for more.
    """

    def __init__(
        self, job: fedward.Job, plan: Plan, cases: Sequence[Listed[Any]], compare: Compare, sample: int
    ) -> None:
        self._path = job.label_findings
        self._plan = plan
        self._cases = cases
        self._compare = compare
        # The samples of two jobs must not differ by only a few patients.
        step = max(job.min_cases, 1)
        self._sample_size = step * math.ceil((plan.evaluation.label_check_cases or sample) / step)
        self._min_cases = job.min_cases
        self._attempts: Counter[bool] = Counter()

    def run_if_due(self, task: fedward.Task) -> None:
        """Check the labels against the task's model, which must be loaded, if a check is due or was missed.

        The check waits for a model that this site has helped to make. Any other may disagree with sound labels.
        """
        model_round = task.round - 1 if task.trains else task.round
        is_last = not task.trains or model_round >= complete_round(self._plan)
        is_due = task.evaluates and (is_last or model_round >= sample_round(self._plan))
        is_complete = is_last and len(self._cases) <= (self._plan.evaluation.label_check_cases or len(self._cases))
        if self._path is None or not (is_due and checks_labels(self._plan)):
            return
        before = read_findings(self._path, self._plan)
        if before is not None and (before.evidence.is_complete or not is_complete):
            return
        if task.was_absent:
            _log.warning("the labels are not checked yet, because this site missed round %d", model_round)
            return
        self._attempts[is_complete] += 1
        if self._attempts[is_complete] > _MAX_ATTEMPTS:
            return
        try:
            if findings := self._check(task, model_round, is_complete, before):
                write_file(self._path, findings.model_dump_json(by_alias=True))
        except Exception:  # noqa: BLE001 - the training must go on
            # An error that reached the hub could reveal the patient for whom a model overflows.
            _log.exception("the labels could not be checked")

    def _check(
        self, task: fedward.Task, model_round: int, is_complete: bool, before: Findings | None
    ) -> Findings | None:
        """Return the findings, or None if the task is stopped first."""

        def goes_on(_: object = None) -> bool:
            task.progress(0.0, stage="evaluate")  # a fraction would count the cases
            return not task.stopped

        started = time.process_time()
        doubts, evidence = self._compare(takewhile(goes_on, self._cases if is_complete else self._sample()))
        if task.stopped:
            _log.warning("the round ended before the labels were checked; the job may need a longer deadline")
            return None
        if evidence.cause is not None:
            _log.warning("%s", describe_cause(evidence, self._plan))
        return Findings(
            plan_digest=self._plan.digest().hex(),
            round=model_round,
            evidence=replace(evidence, is_complete=is_complete),
            cases=ranked(doubts, self._plan, goes_on),
            cpu_seconds=time.process_time() - started + (before.cpu_seconds if before else 0.0),
        )

    def _sample(self) -> list[Listed[Any]]:
        """Return random cases of as many different patients as possible."""
        # A study fixes this seed. From the means of many different samples, the hub could solve for each patient.
        seed = self._plan.split_seed
        shuffled = sorted(range(len(self._cases)), key=lambda index: seed_of(seed, "label check", index))
        patients = by_patient([(self._cases[index], index) for index in shuffled])
        turns = sorted((turn, place, index) for place, own in enumerate(patients) for turn, index in enumerate(own))
        left_out = {place for _, place, _ in turns[self._sample_size :]}
        # The results of the two checks must not differ by only a few patients.
        chosen = turns if is_small_group(len(left_out), self._min_cases) else turns[: self._sample_size]
        return [self._cases[index] for _, _, index in chosen]
