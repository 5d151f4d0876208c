"""Attach each case's subgroups, such as its sex or scanner, to a built-in task's scores and counts."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping

import fedward
from fedward_imaging.datasets.views import read_subgroups
from fedward_node.trainer.programs.patient_counts import CountedCase, count_patients
from fedward_protocol.plan import Plan

_log = logging.getLogger(__name__)


class CaseGroups:
    """The subgroups of a site's cases. They are read at the start, so that the log shows a faulty table early."""

    def __init__(self, job: fedward.Job, plan: Plan) -> None:
        self._plan = plan
        self._of_cases: Mapping[str, Mapping[str, str]] = {}
        # Only a baseline has several folders.
        if plan.evaluation.subgroups and len(job.folders) == 1:
            found = read_subgroups(job.folders[0], plan.data, plan.evaluation.subgroups, plan.model.built_in_task)
            self._of_cases = found.of_cases
            for warning in found.warnings:
                _log.warning("%s", warning)

    def report_counts(self, cases: Iterable[CountedCase], federation: fedward.Federation) -> None:
        """Have the numbers of patients by split, class and subgroup sent to the gateway when the program connects."""
        counts = count_patients(cases, self._of_cases, self._plan)
        federation._patient_counts = {split: each.model_dump() for split, each in counts.items()}

    def add_to(self, scores: fedward.Scores) -> fedward.Scores:
        """Return `scores` with the subgroups of each scored case attached, such as its sex or scanner."""
        if not self._of_cases:
            return scores
        cases = scores.single.of_scans.cases
        subgroups = {column: [groups.get(case) for case in cases] for column, groups in self._of_cases.items()}
        return fedward.Scores(scores.single.with_subgroups(subgroups))
