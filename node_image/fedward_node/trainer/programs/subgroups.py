"""Attach each test case's subgroups, such as its sex or scanner, to the scores of a built-in task."""

from __future__ import annotations

import logging
from collections.abc import Mapping

import fedward
from fedward_imaging.datasets.job_columns import read_subgroups
from fedward_protocol.plan import Plan

_log = logging.getLogger(__name__)


class CaseGroups:
    """The subgroups of a site's cases. They are read at the start, so that the log shows a faulty table early."""

    def __init__(self, job: fedward.Job, plan: Plan) -> None:
        self._of_cases: Mapping[str, Mapping[str, str]] = {}
        # Only a baseline has several folders.
        if plan.evaluation.subgroups and job.site in plan.test_sites and len(job.folders) == 1:
            found = read_subgroups(job.folders[0], plan.data, plan.evaluation.subgroups, plan.model.built_in_task)
            self._of_cases = found.of_cases
            for warning in found.warnings:
                _log.warning("%s", warning)

    def add_to(self, scores: fedward.Scores) -> fedward.Scores:
        """Return `scores` with the subgroups of each scored case attached, such as its sex or scanner."""
        if not self._of_cases:
            return scores
        cases = scores.single.of_scans.cases
        subgroups = {column: [groups.get(case) for case in cases] for column, groups in self._of_cases.items()}
        return fedward.Scores(scores.single.with_subgroups(subgroups))
