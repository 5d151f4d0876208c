"""Approve a whole study at a hospital, and find the jobs that carry or use its approval."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import cast

from fedward_cli.cluster.approvals import (
    SITE_JOBS,
    Request,
    approve_job,
    read_site_jobs,
    wait_for_operator,
)
from fedward_cli.cluster.kubectl import Kubectl, find, kubectl
from fedward_operator.api.statuses import status_of_site_job
from fedward_operator.api.typed_dicts import SiteJobDict, StudyApprovalDict
from fedward_operator.conditions import read_time
from fedward_operator.manifests import Manifest
from fedward_operator.site.decide import find_outcome
from fedward_operator.site.studies import approved_study, outlasts_its_job, study_annotation, uncovered_fields
from fedward_operator.site.views import SiteJobView, view_site_job


def last_day_of(found: Manifest) -> str | None:
    """Return the last day of a SiteJob's dataset, which needs no right to read the policy; None if it has none."""
    ends = read_time(status_of_site_job(found).get("offeredUntil"))
    return (ends - timedelta(days=1)).date().isoformat() if ends else None


def approve_study(request: Request, digest: str, last_day: str, run: Kubectl = kubectl) -> None:
    """Approve a job and its study, and wait until the site's operator has accepted that.

    Raises:
        ClusterError: The operator has not accepted it in time.
    """
    namespace = request.found["metadata"]["namespace"]
    approve_job(request, run, study_annotation(digest, last_day))

    def is_accepted() -> bool:
        study = status_of_site_job(find(run, SITE_JOBS, request.name, namespace) or {}).get("approvedStudy") or {}
        return (study.get("digest"), study.get("until")) == (digest, last_day)

    problem = "the approval is stored, but the site's operator has not accepted it for the whole study"
    wait_for_operator(is_accepted, problem, namespace)


def describe(study: StudyApprovalDict) -> str:
    return f"The study of {study['job']} is approved until {study['until']}, by {study['user']}."


def list_studies(namespace: str | None, run: Kubectl = kubectl) -> Iterator[str]:
    """Yield a paragraph for each approval of a study that is in force, with the command that ends it."""
    for job in _views(namespace, run):
        study = _study_of(job)
        if study is None:
            continue
        lines = [describe(study)]
        if job.kept_from:
            lines.append("The approved job is deleted.")
        if not outlasts_its_job(job):
            lines.append("It was approved on the terms that it also ends when that job is deleted.")
        lines.append(f"To end it: fedward decline {job.name} --study" + (f" -n {namespace}" if namespace else ""))
        yield "\n  ".join(lines)


def covering_jobs(found: Manifest, run: Kubectl = kubectl) -> list[str]:
    """Return the names of the SiteJobs whose study's approval would let a job like this one start."""
    job = view_site_job(cast(SiteJobDict, found))
    names = []
    for other in _views(found["metadata"]["namespace"], run):
        study = _study_of(other)
        if study is None:
            continue
        if not job.kept_from and study["job"] == "{namespace}/{name}".format(**job.spec["job"]):
            # The signed sheet ends the study by this name, even if another job has taken the name since.
            names.append(other.name)
            continue
        with suppress(ValueError):  # a job that cannot be read belongs to no further study
            if other.uid == job.uid or study == job.status.get("coveredBy") or not uncovered_fields(job, other):
                names.append(other.name)
    return names


def wait_until_ended(covering: Request, run: Kubectl = kubectl) -> None:
    """Wait until no unfinished job runs under the study's approval that a declined job carried.

    Raises:
        ClusterError: The operator has not acted in time.
    """
    namespace = covering.found["metadata"]["namespace"]
    ended = status_of_site_job(covering.found).get("approvedStudy")

    def has_ended() -> bool:
        for job in _views(namespace, run):
            if job.spec["job"] == covering.found["spec"]["job"] and _study_of(job):
                return False
            if ended and job.status.get("coveredBy") == ended and not find_outcome(job.status, job.spec["attempt"]):
                return False
        return True

    wait_for_operator(has_ended, "the study's approval is withdrawn, but its jobs may still run", namespace)


def _study_of(job: SiteJobView) -> StudyApprovalDict | None:
    """Return a study's approval on this job that the operator has recorded, or will record once it runs."""
    return job.status.get("approvedStudy") or approved_study(job, datetime.now(UTC))


def _views(namespace: str | None, run: Kubectl) -> list[SiteJobView]:
    return [view_site_job(cast(SiteJobDict, each)) for each in read_site_jobs(namespace, run)]
