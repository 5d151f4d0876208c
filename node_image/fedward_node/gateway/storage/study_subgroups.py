"""Record who is in each subgroup of a test, so that the jobs of an approved study cannot differ by one patient."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.departures import Departures
from fedward_node.gateway.scores.single_cases import Cases
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.splits import Split


class StudySubgroups:
    """A digest of each job's subgroups, in the gateway's state folder."""

    def __init__(self, state: Path) -> None:
        self._folder = state / "subgroups"
        self._cohorts = CohortStore(state)
        self._departures = Departures(state)

    def are_kept(self, token: JobToken, cases: Cases, allowance: Allowance) -> bool:
        """Record who is in each subgroup, and return whether the job's study, if it has one, had the same groups."""
        groups = [(each.column, each.value, each.members.tolist()) for each in cases.subgroups(allowance.subgroups)]
        # Once these fingerprints are erased, nobody can find the patients' groups by trying them all.
        members = self._cohorts.cohort(token.job.uid).members
        scans = sorted(each.image for each in members if each.split == Split.TEST and not each.has_left)
        digest = hashlib.sha256(json.dumps([groups, scans]).encode()).hexdigest()
        own = self._record_of_groups(token.job.uid)
        if not own.exists():
            write_file(own, digest)  # a person may approve this job's study later
        if token.study is None:
            return True
        approved = self._record_of_groups(token.study.job)
        if not approved.exists():
            if self._departures.has_scored(token.study.job, Split.TEST):
                return False  # scores have left for groups that were not recorded
            write_file(approved, digest)
        return approved.read_text() == digest

    def _record_of_groups(self, job: str) -> Path:
        return self._folder / f"{hashlib.sha256(job.encode()).hexdigest()[:32]}.members"
