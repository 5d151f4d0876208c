"""Inspect the datasets of a SitePolicy in pods without network access, and write the policy's status."""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import cast

from pydantic import ValidationError

from fedward_operator import conditions, naming, reasons
from fedward_operator.api import deprecated
from fedward_operator.api.policy import (
    Dataset,
    DatasetContent,
    InspectedDataset,
    LastStatistics,
    SharedDataset,
    SitePolicySpec,
    SitePolicyStatus,
)
from fedward_operator.api.typed_dicts import SitePolicyStatusDict
from fedward_operator.conditions import ConditionState, StatusWriter, read_time, show_time
from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError, Client
from fedward_operator.pods import JobView, PodView, Problem, diagnose, explain_refusal, with_events
from fedward_operator.site import resources
from fedward_operator.site.cache import SiteCaches, SiteSettings
from fedward_operator.site.decide import RETRY_REFUSED_S
from fedward_operator.site.isolation import INSPECTION
from fedward_operator.site.membership import SecretStore
from fedward_operator.site.network_policies import IsolationGuard, NotIsolatedError
from fedward_operator.site.record_claims import ClaimDecision, claim_name, decide_claims
from fedward_operator.site.sharing import hold_statistics, last_statistics, shared_of, volume_digest, within_terms
from fedward_operator.site.statistics_store import StatisticsStore
from fedward_operator.site.views import PolicyView, SiteJobView
from fedward_operator.waiting import PATIENCE, Cause, cause_of
from fedward_protocol.datasets import erasure
from fedward_protocol.datasets.inspection import Inspection, Report, show_counts

_log = logging.getLogger(__name__)

_REPEAT, _RETRY = timedelta(days=1), timedelta(hours=1)
_REPORT_WITHIN = timedelta(seconds=30)
"""How long to wait for a report after an inspection's Job has ended: the pod's status may arrive later."""
_START_WITHIN = timedelta(hours=4)
"""How long an inspection that does not start may hold up those of the other datasets."""

_IN_PROGRESS = (reasons.WAITING, reasons.INSPECTING)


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
        return _failed(before, Problem(found.obstacle, found.summary()), at)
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


def _with_shared(spec: SitePolicySpec, results: Sequence[InspectedDataset]) -> tuple[InspectedDataset, ...]:
    return tuple(
        result.model_copy(update={"shared": shared_of(dataset, result, spec.privacy.min_cases)})
        for dataset, result in zip(spec.datasets, results, strict=True)
    )


def _unshared(results: Iterable[InspectedDataset]) -> Iterator[InspectedDataset]:
    for each in results:
        if not (each.shared and each.shared.statistics):
            yield each.model_copy(update={"shared": None})
        elif each.last_statistics:
            yield InspectedDataset(name=each.name, basis=each.basis, last_statistics=each.last_statistics)


def _warnings(results: Sequence[InspectedDataset], datasets: Sequence[Dataset]) -> Iterator[str]:
    requested = {dataset.name for dataset in datasets if dataset.share == "statistics"}
    for each in results:
        if each.warnings:
            yield f"{each.name}: {show_counts(each.warnings)}"
        if each.name not in requested or each.cases is None:
            continue
        if (last := each.last_statistics) and last.held:
            held = f"{each.name}: changed statistics stay here until more patients have come or left"
            remedy = f"if the change reveals no patient, annotate the policy with {naming.RENEW_STATISTICS}"
            yield f"{held}; {remedy}={last.renew_with}" if last.renew_with else held
        elif not (each.shared and each.shared.statistics):
            yield (
                f"{each.name}: no statistics to share; they need at least minCases usable patients, a format other "
                "than files, a trainer image of the operator's version, and label names that compress to 7 kB"
            )


def datasets_condition(results: Sequence[InspectedDataset], datasets: Sequence[Dataset] = ()) -> ConditionState:
    warnings = list(_warnings(results, datasets))
    failed = [each for each in results if each.reason is not None and each.reason not in _IN_PROGRESS]
    texts = [f"{each.name}: {each.message or each.reason}" for each in failed]
    for each in results:
        if each.problems and each not in failed:
            counts = {"cases": each.cases or 0, "labelled": each.labelled or 0, "complete": each.complete or 0}
            texts.append(f"{each.name}: {Inspection(problems=each.problems, **counts).summary()}")
    if texts:
        reason = failed[0].reason if failed else None
        return ConditionState("DatasetsValid", False, reason or reasons.PROBLEMS_FOUND, "; ".join(texts + warnings))
    if delayed := [f"{each.name}: {each.message}" for each in results if each.cases is None and each.message]:
        return ConditionState("DatasetsValid", None, reasons.WAITING, "; ".join(delayed))
    if waiting := [each.name for each in results if each.cases is None]:
        return ConditionState("DatasetsValid", None, reasons.INSPECTING, ", ".join(waiting))
    return ConditionState(
        "DatasetsValid", True, reasons.WARNINGS_FOUND if warnings else reasons.NOTHING_WRONG, "; ".join(warnings)
    )


def opt_outs_condition(results: Sequence[InspectedDataset]) -> ConditionState:
    """Return the policy's status condition OptOutsMatched, from the latest inspection of each dataset.

    It is true if every line of the datasets' opt-out lists has matched exactly one patient.
    """
    texts = []
    for each in results:
        check = each.opt_outs
        if check is None or check.patients is None:
            texts.append(f"{each.name}: not checked")
        else:
            counts = f"{check.lines} lines, {check.patients} patients left out" if check.lines else "no opt-outs"
            texts.append(f"{each.name} at {each.inspected_at}: {check.message or counts}")
    message = "; ".join(texts)
    checks = [each.opt_outs for each in results if each.opt_outs and each.opt_outs.patients is not None]
    if any(check.unclear for check in checks):
        return ConditionState("OptOutsMatched", False, reasons.OPT_OUT_UNCLEAR, message)
    if any(check.unknown for check in checks):
        return ConditionState("OptOutsMatched", False, reasons.OPT_OUT_UNKNOWN, message)
    if len(checks) < len(results):
        return ConditionState("OptOutsMatched", None, reasons.OPT_OUTS_NOT_CHECKED, message)
    return ConditionState("OptOutsMatched", True, reasons.EVERY_LINE_FITS, message)


def last_results(policy: PolicyView) -> dict[str, InspectedDataset]:
    results = {}
    for each in policy.status.get("datasets") or ():
        try:
            result = InspectedDataset.model_validate(each)
        except ValidationError:
            continue
        results[result.name] = result
    return results


def build_status(
    policy: PolicyView,
    findings: Sequence[ConditionState],
    jobs: Sequence[SiteJobView],
    results: Sequence[InspectedDataset],
    now: datetime,
) -> SitePolicyStatusDict:
    states = [job.status.get("state", reasons.PENDING) for job in jobs]
    inactive = ("Refused", reasons.COMPLETED, reasons.FAILED, reasons.SUSPENDED, reasons.WAITING, reasons.PENDING)
    document = {
        "observedGeneration": policy.generation,
        "running": sum(state not in inactive for state in states),
        "waiting": states.count(reasons.WAITING),
        "datasets": results,
        "inheritsRules": True,
        "conditions": conditions.join(policy.status.get("conditions") or (), findings, policy.generation, now),
    }
    return cast(SitePolicyStatusDict, SitePolicyStatus.model_validate(document).as_stored())


class PolicyReconciler:
    """Reconciles SitePolicies: inspects their datasets and writes their status."""

    def __init__(
        self,
        client: Client,
        caches: SiteCaches,
        settings: SiteSettings,
        connection: Callable[[], ConditionState],
        now: Callable[[], datetime],
        writer: StatusWriter,
        record_erasure: Callable[[str, erasure.Cause, str], None] = lambda *_: None,
    ) -> None:
        self._record_erasure = record_erasure
        self._client, self._caches, self._settings, self._now = client, caches, settings, now
        self._connection, self._writer = connection, writer
        self._guard = IsolationGuard(client, caches, settings)
        self._statistics = StatisticsStore(SecretStore(client, settings.namespace))

    def cases(self) -> dict[str, int]:
        policies = self._caches.policies.values()
        results = last_results(policies[0]) if len(policies) == 1 else {}
        return {name: each.cases for name, each in results.items() if each.cases is not None}

    def shared(self, spec: SitePolicySpec | None) -> dict[str, SharedDataset]:
        """Return what the hub may receive about each dataset under `spec`, ignoring inspections of earlier settings."""
        if spec is None:
            return {}
        (policy,) = self._caches.policies.values()
        results = {each.basis: each for each in last_results(policy).values()}
        shared = {}
        for dataset in spec.datasets:
            basis = basis_of(dataset, policy.inspect, spec.privacy.min_cases)
            result = results.get(basis) or InspectedDataset(name=dataset.name, basis=basis)
            if found := shared_of(dataset, result, spec.privacy.min_cases):
                shared[dataset.name] = found
        return within_terms(spec, shared, self._now())

    def renewals(self) -> dict[str, str]:
        """Return the code of the hospital's request for each dataset whose statistics were renewed by one."""
        results = (each for policy in self._caches.policies.values() for each in last_results(policy).values())
        records = {each.name: each.last_statistics for each in results}
        return {name: last.renewed_with for name, last in records.items() if last and last.renewed_with}

    async def reconcile(self, name: str) -> float | None:
        """Reconcile a policy; return the seconds after which to do so again."""
        await self._guard.stop_exposed_pods()
        policy = self._caches.policies.get((self._settings.namespace, name))
        if policy is None:
            return None
        # A policy that is not in force shares nothing. Its statistics are computed again afterwards.
        results = tuple(_unshared(last_results(policy).values()))
        again_s = None
        try:
            spec = SitePolicySpec.model_validate(policy.spec)
        except ValidationError as error:
            first = error.errors()[0]
            field = ".".join(str(part) for part in ("spec", *first["loc"]))
            findings = [ConditionState("Ready", False, reasons.SPEC_INVALID, f"{field}: {first['msg']}")]
        else:
            if len(self._caches.policies) > 1:
                text = "there are several SitePolicies in this namespace; no job runs until only one is left"
                findings = [ConditionState("Ready", False, reasons.MULTIPLE_SITE_POLICIES, text)]
            else:
                results, again_s = await self._inspect(policy, spec)
                results = _with_shared(spec, results)
                outdated = "; ".join(deprecated.warnings({"spec": policy.spec}))
                offered = [each for each in results if each.reason != reasons.TERMS_ENDED]
                findings = [
                    ConditionState("Ready", True, reasons.POLICY_VALID, outdated),
                    datasets_condition(offered, spec.datasets),
                ]
                findings.append(opt_outs_condition(offered))
        await self._statistics.store(results)  # before the status, from which they leave
        findings += [self._guard.condition(), self._connection()]
        status = build_status(policy, findings, self._caches.site_jobs.values(), results, self._now())
        about = {"namespace": self._settings.namespace, "name": name, "uid": policy.uid}
        delayed_s = await self._writer.update(about, policy.status, status)
        return min((each for each in (delayed_s, again_s) if each is not None), default=None)

    async def _inspect(
        self, policy: PolicyView, spec: SitePolicySpec
    ) -> tuple[tuple[InspectedDataset, ...], float | None]:
        seen = self._observe(policy, spec, await self._statistics.load())
        decision = decide(seen)
        for job in decision.delete:
            await self._client.delete(kinds.JOB, job.namespace, job.name, job.uid)
        claims = await self._reconcile_claims(policy, spec, seen, decision.delete)
        delays = [decision.again_s, *((moment - seen.now).total_seconds() for moment in claims.due)]
        decision = replace(decision, again_s=min((each for each in delays if each is not None), default=None))
        if decision.start is None:
            return decision.results, decision.again_s
        basis = basis_of(decision.start, policy.inspect, spec.privacy.min_cases)
        has_record = claim_name(decision.start) in claims.usable
        manifest = resources.inspection_job(policy, spec, decision.start, basis, self._settings, has_record=has_record)
        try:
            # The network policy first: the pod reads patient data.
            await self._guard.prepare(INSPECTION)
            self._caches.inspections.put(await self._client.apply(kinds.JOB, manifest))
        except NotIsolatedError:
            return decision.results, RETRY_REFUSED_S
        except ApiError as error:
            if not error.is_final:
                raise
            if has_record:
                await self._do_without(claim_name(decision.start))
                return decision.results, RETRY_REFUSED_S
            _log.warning("an inspection was refused", extra={"dataset": decision.start.name, "error": str(error)})
            failed = refused_result(decision.start, error.message, seen)
            return tuple(failed if each.name == failed.name else each for each in decision.results), decision.again_s
        return decision.results, decision.again_s

    async def _reconcile_claims(
        self, policy: PolicyView, spec: SitePolicySpec, seen: ObservedDatasets, deleted: Sequence[JobView]
    ) -> ClaimDecision:
        """Create and delete the claims of the records, and end the inspections that must start again for that."""
        cache = self._caches.record_claims
        namespace = self._settings.namespace
        names = {basis_of(each, seen.inspect, seen.min_cases): each.name for each in spec.datasets}
        jobs = {names[job.basis]: job for job in seen.jobs if not (job.ended or job.deleting or job in deleted)}
        decision = decide_claims(spec, cache.values(), jobs, seen.pods, seen.not_created, seen.now)
        for dataset, job in decision.create:
            try:
                manifest = resources.record_claim(policy, spec, dataset, self._settings)
                cache.put(await self._client.apply(kinds.CLAIM, manifest))
                decision.restart.append(job)
            except ApiError as error:
                _log.warning("an inspection cannot keep its work", extra={"dataset": dataset.name, "error": str(error)})
        for claim in decision.give_up:
            await self._do_without(claim.name)
        for claim, cause in decision.delete:
            await self._client.delete(kinds.CLAIM, namespace, claim.name, claim.uid)
            self._record_erasure(claim.dataset, cause, claim.uid)
        for job in decision.restart:
            await self._client.delete(kinds.JOB, job.namespace, job.name, job.uid)
        return decision

    async def _do_without(self, claim: str) -> None:
        """Mark a record's claim, so that the next inspection does not mount it."""
        _log.warning("an inspection does not start with its claim, and does without", extra={"claim": claim})
        changes = {"metadata": {"annotations": {naming.FAILED_AT: show_time(self._now())}}}
        self._caches.record_claims.put(await self._client.patch(kinds.CLAIM, self._settings.namespace, claim, changes))

    def _observe(
        self, policy: PolicyView, spec: SitePolicySpec, stored: Mapping[str, LastStatistics]
    ) -> ObservedDatasets:
        caches = self._caches
        jobs = caches.inspections.values()
        refusals = {job.uid: caches.refusals.of((job.namespace, job.name)) for job in jobs}
        running = (
            caches.site_jobs.get((job.namespace, job.owner)) for job in caches.trainers.values() if not job.ended
        )
        before = last_results(policy)
        reported = {each.basis: each.message or "" for each in before.values()}
        pods = {
            job.uid: [
                with_events(pod, caches.pod_events.of((job.namespace, pod.name)), reported.get(job.basis, ""))
                for pod in caches.inspection_pods.of(job.uid)
            ]
            for job in jobs
        }
        return ObservedDatasets(
            datasets=spec.datasets,
            inspect=policy.inspect,
            before=before,
            jobs=jobs,
            pods=pods,
            not_created={uid: found[-1].message for uid, found in refusals.items() if found},
            in_use=frozenset(job.spec["dataset"] for job in running if job is not None),
            now=self._now(),
            min_cases=spec.privacy.min_cases,
            is_isolated=self._guard.objection(INSPECTION) is None,
            stored=stored,
            renewal=policy.renewal,
        )
