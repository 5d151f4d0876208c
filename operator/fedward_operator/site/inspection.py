"""Decide which dataset of a SitePolicy to inspect next, and read the results of the inspections."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from fedward_operator import reasons
from fedward_operator.api.policy import Dataset
from fedward_operator.api.policy_status import DatasetContent, InspectedDataset, LastStatistics, SharedDataset
from fedward_operator.conditions import read_time, show_time
from fedward_operator.pods import JobView, PodView, Problem, diagnose, explain_refusal
from fedward_operator.site.record_claims import claim_name
from fedward_operator.site.sharing import hold_statistics, last_statistics, volume_digest
from fedward_operator.waiting import PATIENCE, Cause, cause_of
from fedward_protocol.datasets.inspection import Report

_REPEAT, _RETRY = timedelta(days=1), timedelta(hours=1)
_REPORT_WITHIN = timedelta(seconds=30)
"""How long to wait for a report after an inspection's Job has ended: the pod's status may arrive later."""
_START_WITHIN = timedelta(hours=4)
"""How long an inspection that does not start may hold up those of the other datasets."""

IN_PROGRESS = (reasons.WAITING, reasons.INSPECTING)


@dataclass(frozen=True, slots=True)
class ObservedDatasets:
    """The datasets of a policy, and what is known about their inspections.

    Attributes:
        inspect: the policy's annotation `fedward.io/inspect`, which is changed to request new inspections.
        before: the result of each dataset's last inspection.
        pods, not_created: each Job's pods, and why one could not be created, by the Job's uid.
        in_use: the names of the datasets that running trainers use.
        is_isolated: the hospital has accepted every NetworkPolicy that allows traffic of the inspection pods.
        stored: the statistics that the hub last received of each dataset, also under an earlier policy.
        renewal: the policy's annotation `fedward.io/renew-statistics`.
    """

    datasets: Sequence[Dataset]
    inspect: str
    before: Mapping[str, InspectedDataset]
    jobs: Sequence[JobView]
    pods: Mapping[str, Sequence[PodView]]
    not_created: Mapping[str, str]
    in_use: frozenset[str]
    now: datetime
    min_cases: int = 0
    is_isolated: bool = True
    stored: Mapping[str, LastStatistics] = field(default_factory=dict)
    renewal: str = ""


@dataclass(frozen=True, slots=True)
class InspectionDecision:
    """The current results, the dataset to inspect next, Jobs to delete, and when to decide again."""

    results: tuple[InspectedDataset, ...]
    start: Dataset | None
    delete: tuple[JobView, ...]
    again_s: float | None


@dataclass(frozen=True, slots=True)
class _Step:
    result: InspectedDataset
    is_due: bool = False
    is_over: bool = False
    again_s: float | None = None


def basis_of(dataset: Dataset, inspect: str, min_cases: int = 0) -> str:
    """Return a hash of the settings that a dataset's inspection depends on. A new inspection is due when it changes.

    `inspect` is the value of the policy's annotation `fedward.io/inspect`.
    """
    volume = dataset.volume.model_dump(mode="json")
    content = [dataset.name, volume, dataset.format, inspect, *dataset.supplemental_groups]
    if dataset.share == "statistics":
        content += [dataset.share, dataset.min_cases(min_cases)]
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()[:32]


def decide(seen: ObservedDatasets) -> InspectionDecision:
    """Decide what to inspect: one dataset at a time, and none that a trainer uses or whose last day is over."""
    jobs = {job.basis: job for job in seen.jobs}
    steps: list[_Step] = []
    due: list[tuple[str, Dataset]] = []
    delete: list[JobView] = []
    for dataset in seen.datasets:
        basis = basis_of(dataset, seen.inspect, seen.min_cases)
        job = jobs.pop(basis, None)
        step = _next_step(dataset, basis, job, seen)
        steps.append(replace(step, result=_held(dataset, step.result, seen)))
        if step.is_due:
            due.append((step.result.inspected_at or "", dataset))
        if step.is_over and job is not None:
            delete.append(job)
    # The other Jobs inspect datasets that have been removed or changed.
    delete += [job for job in jobs.values() if not job.deleting]
    oldest = min(due, key=lambda each: each[0], default=None)
    delays_s = [step.again_s for step in steps if step.again_s is not None]
    delays_s += [(each.ends - seen.now).total_seconds() for each in seen.datasets if each.ends and each.ends > seen.now]
    return InspectionDecision(
        results=tuple(step.result for step in steps),
        start=oldest[1] if oldest and not seen.jobs else None,
        delete=tuple(delete),
        again_s=min(delays_s, default=None),
    )


def refused_result(dataset: Dataset, refusal: str, seen: ObservedDatasets) -> InspectedDataset:
    """Return the result for a dataset whose inspection the API server has refused with the message `refusal`."""
    empty = InspectedDataset(name=dataset.name, basis=basis_of(dataset, seen.inspect, seen.min_cases))
    return _held(dataset, _failed(empty, explain_refusal(refusal), show_time(seen.now)), seen)


def _held(dataset: Dataset, result: InspectedDataset, seen: ObservedDatasets) -> InspectedDataset:
    basis = basis_of(dataset, "", seen.min_cases)
    min_cases = dataset.min_cases(seen.min_cases)
    last = last_statistics(dataset, seen.before.get(dataset.name), seen.stored, basis, min_cases)
    result = _with_known_content(result, seen.before.get(dataset.name))
    return hold_statistics(result, last, basis, min_cases, volume_digest(dataset), seen.renewal)


def _with_known_content(result: InspectedDataset, before: InspectedDataset | None) -> InspectedDataset:
    """Keep the time since which a dataset is unchanged, also while an inspection is under way or has failed."""
    if before is None or before.content is None:
        return result
    is_unchanged = result.content is not None and result.content.digest == before.content.digest
    if is_unchanged or result.cases is None:
        return result.model_copy(update={"content": before.content})
    return result


def _next_step(dataset: Dataset, basis: str, job: JobView | None, seen: ObservedDatasets) -> _Step:
    before = seen.before.get(dataset.name)
    # A trainer may need the volume on another node.
    must_wait = dataset.name in seen.in_use or not seen.is_isolated
    if before is None or before.basis != basis:
        before = InspectedDataset(name=dataset.name, basis=basis)
    if dataset.has_ended(seen.now):
        return _Step(_ended(dataset, before), is_over=job is not None and not job.deleting)
    if job is None:
        last = read_time(before.inspected_at)
        if last is not None:
            left = last + (_RETRY if before.cases is None else _REPEAT) - seen.now
            if left > timedelta(0):
                return _Step(before, again_s=left.total_seconds())
        return _Step(before if last else _in_progress(before, reasons.WAITING), is_due=not must_wait)
    if job.ended_at is not None:
        if before.inspected_at == job.ended_at:
            return _Step(before, is_over=not job.deleting)
        return _read_result(before, job, job.ended_at, seen)
    if (last := read_time(before.inspected_at)) and last >= (read_time(job.created) or seen.now) + _START_WITHIN:
        return _Step(before, is_over=not job.deleting)  # the status shows that it was given up
    if must_wait:
        return _Step(_in_progress(before, reasons.WAITING), is_over=not job.deleting)
    return _watch(before, job, seen, has_record=claim_name(dataset) in job.claims)


def _watch(before: InspectedDataset, job: JobView, seen: ObservedDatasets, *, has_record: bool) -> _Step:
    if job.suspended:
        return _Step(_in_progress(before, reasons.WAITING))
    pods = seen.pods.get(job.uid, ())
    if pods and all(pod.deleting or pod.lost_with_node for pod in pods):
        return _Step(_in_progress(before, reasons.WAITING))  # another pod follows the maintenance of the node
    problem = diagnose(pods, seen.not_created.get(job.uid))
    if problem is None and any(pod.phase in ("Running", "Succeeded") for pod in pods):
        return _Step(_in_progress(before, reasons.INSPECTING))
    # A Job that has waited in a queue may be old, and get its first pod in a moment.
    is_stuck = any(pod.phase == "Pending" for pod in pods) if pods else job.uid in seen.not_created
    if has_record and is_stuck:
        # The record's claim may be the cause, which is no fault of the dataset. An inspection without it follows.
        return _Step(_in_progress(before, reasons.WAITING))
    since = read_time(max([job.created, *(pod.created for pod in pods)])) or seen.now
    left_s = (since + PATIENCE - seen.now).total_seconds()
    if problem is None:
        if left_s > 0:
            return _Step(_in_progress(before, reasons.INSPECTING), again_s=left_s)
        problem = Problem(reasons.NOT_STARTED, f"{job.name} does not start; see kubectl describe pod")
    message = problem.message[:2048]
    # A new node would correct neither a claim nor a path.
    if left_s > 0 and cause_of(message) not in (None, Cause.CLAIM, Cause.MOUNT):
        return _Step(_in_progress(before, reasons.WAITING, message), again_s=left_s)
    left_s = (since + _START_WITHIN - seen.now).total_seconds()
    if is_stuck and left_s <= 0:
        return _Step(_failed(before, problem, show_time(since + _START_WITHIN)))
    waiting = before.model_copy(update={"reason": problem.reason, "message": message})
    return _Step(waiting, again_s=left_s if left_s > 0 else None)


def _read_result(before: InspectedDataset, job: JobView, ended: str, seen: ObservedDatasets) -> _Step:
    pods = sorted(seen.pods.get(job.uid, ()), key=lambda each: each.created, reverse=True)
    report = next((report for report in (Report.read(each.report) for each in pods) if report), None)
    if report is not None:
        return _Step(_reported(before, report, ended))
    problem = diagnose(pods, seen.not_created.get(job.uid)) if job.failed else None
    if problem is None:
        left = ((read_time(ended) or seen.now) + _REPORT_WITHIN - seen.now).total_seconds()
        if left > 0:
            return _Step(before, again_s=left)
        reason, message = job.failed or (reasons.REPORT_MISSING, "the inspection ended without a valid report")
        problem = Problem(reason or reasons.BACKOFF_LIMIT_EXCEEDED, message)
    return _Step(_failed(before, problem, ended))


def _reported(before: InspectedDataset, report: Report, at: str) -> InspectedDataset:
    found = report.inspection
    if report.opt_outs and report.opt_outs.lines is None and report.opt_outs.message:
        return _failed(before, Problem(reasons.OPT_OUTS_UNREADABLE, report.opt_outs.message), at)
    if found.obstacle is not None:
        message = f"{found.summary()}: {report.refusal}" if report.refusal else found.summary()
        return _failed(before, Problem(found.obstacle, message), at)
    return InspectedDataset(
        name=before.name,
        basis=before.basis,
        cases=found.cases,
        patients=report.patients,
        declares_patients=report.declares_patients,
        declared_split=report.declared_split,
        size=report.size,
        content=DatasetContent(digest=report.content_digest, since=at) if report.content_digest else None,
        labelled=found.labelled,
        complete=found.complete,
        problems=found.problems or None,
        warnings=dict(report.warnings) or None,
        small_groups=report.small_groups or None,
        opt_outs=report.opt_outs,
        shared=SharedDataset(name=before.name, statistics=report.statistics) if report.statistics else None,
        inspected_at=at,
    )


def _in_progress(before: InspectedDataset, reason: str, message: str | None = None) -> InspectedDataset:
    """Return the result to show during an inspection: the last counts, or `reason` if there are none yet."""
    return before.model_copy(update={"reason": reason if before.cases is None else None, "message": message})


def _ended(dataset: Dataset, before: InspectedDataset) -> InspectedDataset:
    """Return the result after a dataset's last day. It has no time, so an extension is inspected at once."""
    return InspectedDataset(
        name=before.name,
        basis=before.basis,
        declares_patients=before.declares_patients,
        reason=reasons.TERMS_ENDED,
        message=f"not read any more, because its last day was {dataset.until}",
    )


def _failed(before: InspectedDataset, problem: Problem, at: str) -> InspectedDataset:
    message = problem.message[:2048]
    return InspectedDataset(
        name=before.name, basis=before.basis, reason=problem.reason, message=message, inspected_at=at
    )
