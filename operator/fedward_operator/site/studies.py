"""Find the approval of a study that covers a job, so that the job needs no approval of its own.

A person approves a study with an annotation on one of its SiteJobs, the covering job. The hub cannot write annotations
at a hospital, and a covered job never covers another. So the hub can neither make nor prolong an approval. When it
deletes the covering job, `kept_studies` keeps the approval.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time

from fedward_operator import conditions
from fedward_operator.api.job import SiteJobSpec
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.api.typed_dicts import StudyApprovalDict
from fedward_operator.site.admission import approval_digest, runs_own_code
from fedward_operator.site.decide import find_outcome
from fedward_operator.site.study_terms import fields_outside, study_digest
from fedward_operator.site.terms import find_refusal
from fedward_operator.site.views import SiteJobView
from fedward_protocol.job_token import StudyScope
from fedward_protocol.plan import Filter

_MAX_NAMED_FIELDS = 6
_LASTING = "/lasting"
"""Ends the annotation. An approval without it was given on the terms that it ends with its job."""


def study_annotation(digest: str, last_day: str) -> str:
    """Return the value of the annotation that approves a study until a day, such as 2027-12-31."""
    return f"{digest}/{last_day}{_LASTING}"


def outlasts_its_job(job: SiteJobView) -> bool:
    """Return whether the study's approval on this SiteJob stays in force after the hub has deleted the job."""
    return bool(job.kept_from) or job.approved_study.endswith(_LASTING)


def seconds_left(study: StudyApprovalDict, now: datetime) -> float:
    """Return the seconds until the last day of a study's approval is over."""
    return (datetime.combine(date.fromisoformat(study["until"]), time.max, UTC) - now).total_seconds()


def approved_study(job: SiteJobView, now: datetime) -> StudyApprovalDict | None:
    """Return the approval that a person has given to a study on this job; None if there is none in force."""
    if job.deleting or find_refusal(job):
        return None
    study = job.status.get("approvedStudy") if job.kept_from else _annotated_study(job, now)
    return study if study and seconds_left(study, now) > 0 else None


def _annotated_study(job: SiteJobView, now: datetime) -> StudyApprovalDict | None:
    if not job.approved_study:
        return None
    digest, _, last_day = job.approved_study.removesuffix(_LASTING).partition("/")
    try:
        spec = SiteJobSpec.model_validate(job.spec)
        last_day = date.fromisoformat(last_day).isoformat()
    except ValueError:
        return None
    if not _has_own_approval(job, spec) or runs_own_code(spec) or digest != study_digest(job):
        return None
    study: StudyApprovalDict = {
        "job": f"{spec.job.namespace}/{spec.job.name}",
        "digest": digest,
        "user": job.approver,
        "until": last_day,
    }
    recorded = job.status.get("approvedStudy") or {}
    is_recorded = all(recorded.get(name) == value for name, value in study.items())
    study["time"] = recorded["time"] if is_recorded else conditions.show_time(now)
    return study


def find_cover(
    job: SiteJobView, spec: SiteJobSpec, jobs: Iterable[SiteJobView], policy: SitePolicySpec | None, now: datetime
) -> StudyApprovalDict | None:
    """Return the approval of a study under which a job may run; None if there is none, or a person has decided on it.

    A job that has ended keeps the approval under which it ran, but not for another attempt.
    """
    if find_refusal(job) or _has_own_approval(job, spec):
        return None
    recorded = job.status.get("coveredBy")
    if find_outcome(job.status, spec.attempt):
        return recorded
    covering = [study for study, outside in _compared(job, jobs, policy, now) if not outside]
    covering = [study for study in covering if study["time"] > job.status.get("heldOutChangedSince", "")]
    if recorded in covering:
        return recorded
    # A study is approved again when its patients have changed, so the latest approval is the one that fits.
    return max(covering, key=lambda study: study["time"], default=None)


def find_scope(job: SiteJobView, jobs: Iterable[SiteJobView]) -> StudyScope | None:
    """Return the approval whose held-out patients a job must keep; None if the job belongs to no approved study."""
    approved: SiteJobView | None = None
    if cover := job.status.get("coveredBy"):
        approved = next((other for other in jobs if other.status.get("approvedStudy") == cover), None)
    elif job.approved_study:
        # This holds after the study's last day too, because the hub can delay the approved job until then.
        approved = job
    if approved is None or "approval" not in approved.status:
        return None
    return StudyScope(
        job=approved.spec["job"]["uid"],
        since=datetime.fromisoformat(approved.status["approval"]["time"]),
        accepts_changes="heldOutChangedSince" in approved.status,
    )


def explain_outside(
    job: SiteJobView, jobs: Iterable[SiteJobView], policy: SitePolicySpec | None, now: datetime
) -> str | None:
    """Return for the researcher how a job differs from the closest approved study; None if there is no difference."""
    compared = list(_compared(job, jobs, policy, now))
    if not compared:
        return None
    study, outside = min(compared, key=lambda each: len(each[1]))
    if not outside:
        return None
    named = ", ".join(outside[:_MAX_NAMED_FIELDS]) + (" and more" if outside[_MAX_NAMED_FIELDS:] else "")
    hint = " (without data.splitSeed, seed draws the split)" if "data.splitSeed" in outside else ""
    return f"it differs from the approved study of {study['job']} in {named}{hint}"


def uncovered_fields(job: SiteJobView, approved: SiteJobView, required_filters: Sequence[Filter] = ()) -> list[str]:
    """Return the fields that put a job outside an approved study, on the terms of the sheet that was signed.

    Raises:
        ValueError: This release cannot read one of the jobs.
    """
    outside = fields_outside(job, approved, required_filters, may_protect_more=outlasts_its_job(approved))
    if approved.kept_from or conditions.holds(approved.status.get("conditions") or (), "Completed"):
        # The hub sets these by itself. They move no patient once a job of the study has fixed the split.
        return [name for name in outside if name not in ("data.fitSplit", "data.smallTest")]
    return outside


def _compared(
    job: SiteJobView, jobs: Iterable[SiteJobView], policy: SitePolicySpec | None, now: datetime
) -> Iterator[tuple[StudyApprovalDict, list[str]]]:
    """Yield each approved study of the job's own namespace, with the fields that put the job outside it.

    An approval takes effect once it is in the covering job's status, from which the audit log gets it.
    """
    for other in jobs:
        recorded = other.status.get("approvedStudy")
        if recorded is None or other.spec["job"]["namespace"] != job.spec["job"]["namespace"]:
            continue
        if recorded == approved_study(other, now):
            filters = policy.for_dataset(other.spec["dataset"]).privacy.required_filters if policy else ()
            with suppress(ValueError):  # admission rejects a job that cannot be read
                yield recorded, uncovered_fields(job, other, filters)


def _has_own_approval(job: SiteJobView, spec: SiteJobSpec) -> bool:
    return bool(job.approver) and job.approved == approval_digest(spec)
