"""Reconcile SiteJobs at a hospital: admission, job token, trainer, status."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from pydantic import ValidationError

from fedward_operator import conditions, naming
from fedward_operator.api.job import SiteJobSpec, SiteJobStatus
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.conditions import Finding, StatusWriter
from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError, Client, UnavailableError
from fedward_operator.pods import JobView, PodView, Problem, diagnose, explain_refusal
from fedward_operator.site import resources
from fedward_operator.site.admission import (
    Admitted,
    Pending,
    Rejected,
    Verdict,
    admit,
    approval_digest,
    find_approval,
    select,
)
from fedward_operator.site.cache import SiteCaches, SiteSettings
from fedward_operator.site.mirror import Mirror as Mirror  # its released import path
from fedward_operator.site.views import SiteJobView
from fedward_protocol.job_token import Approval
from fedward_protocol.reasons import Reason

_log = logging.getLogger(__name__)

_RETRY_REFUSED_S = 30.0
_REPLACE_AFTER = timedelta(minutes=1)
_EVICTIONS_WITHIN = timedelta(days=1)
_BLOCKED = ("AdmissionRefused", "NotCreated", "JobTokenTooLong")
"""States of jobs whose trainer cannot be created; other jobs need not wait for them."""


class SiteJobReconciler:
    """Reconciles SiteJobs, one at a time because they share the policy's concurrency."""

    def __init__(
        self,
        client: Client,
        caches: SiteCaches,
        key: Ed25519PrivateKey,
        settings: SiteSettings,
        now: Callable[[], datetime],
        writer: StatusWriter,
    ) -> None:
        self._client, self._caches, self._key, self._settings, self._now = client, caches, key, settings, now
        self._writer = writer

    def policy(self) -> SitePolicySpec | None:
        found = self._caches.policies.values()
        try:
            return SitePolicySpec.model_validate(found[0].spec) if len(found) == 1 else None
        except ValidationError:
            return None

    async def reconcile(self, name: str) -> float | None:
        """Reconcile a SiteJob; return the seconds after which to do so again."""
        job = self._caches.site_jobs.get((self._settings.namespace, name))
        if job is None or job.deleting:
            return None
        spec, policy = SiteJobSpec.model_validate(job.spec), self.policy()
        seen = self._observe(job, spec, policy)
        decision = decide(seen)
        if policy is not None and isinstance(seen.verdict, Admitted) and decision.stage is SiteJobStage.RUNNING:
            refused = await self._run(job, spec, policy, seen.verdict)
            if refused is not None:
                seen = self._observe(job, spec, policy, refused)
                decision = decide(seen)
        elif decision.replaces_trainer and seen.trainer is not None:
            await self._client.delete(kinds.JOB, seen.trainer.namespace, seen.trainer.name, seen.trainer.uid)
        elif decision.stage is SiteJobStage.FAILED and find_outcome(job.status, spec.attempt):
            await self._stop(name)  # only once the failure is recorded: the evicted pods go with their Job
        elif decision.stage in (SiteJobStage.REFUSED, SiteJobStage.WAITING, SiteJobStage.SUSPENDED):
            await self._stop(name)
        status = build_status(seen, decision, approval_digest(spec), find_approval(job, spec, self._now()))
        about = {"namespace": self._settings.namespace, "name": name, "uid": job.uid}
        delayed_s = await self._writer.update(about, job.status, status)
        retry_s = _RETRY_REFUSED_S if seen.refused else None
        token = self._caches.tokens.get((self._settings.namespace, naming.job_token(name)))
        if token is not None and decision.stage is SiteJobStage.RUNNING and retry_s is None:
            retry_s = (datetime.fromisoformat(token.renew_after) - self._now()).total_seconds()
        return min((each for each in (delayed_s, decision.again_s, retry_s) if each is not None), default=None)

    def _observe(
        self, job: SiteJobView, spec: SiteJobSpec, policy: SitePolicySpec | None, refused: Problem | None = None
    ) -> ObservedSiteJob:
        caches, now = self._caches, self._now()
        trainer = caches.trainer_of(job)
        refusals = caches.refusals.of((trainer.namespace, trainer.name)) if trainer else []
        return ObservedSiteJob(
            spec=spec,
            generation=job.generation,
            status=job.status,
            verdict=self._admit(job, spec, policy, now),
            is_selected=policy is not None and job.name in select(policy.concurrency, list(self._candidates(job.name))),
            trainer=trainer,
            pods=[pod for pod in caches.pods.of(job.name) if pod.attempt == spec.attempt],
            not_created=refusals[-1].message if refusals else None,
            refused=refused,
            now=now,
        )

    def _admit(self, job: SiteJobView, spec: SiteJobSpec, policy: SitePolicySpec | None, now: datetime) -> Verdict:
        settings = self._settings
        if (spec.site, spec.federation) != (settings.site, settings.federation):
            return Rejected("SiteMismatch", f"this is the site {settings.site} of {settings.federation}")
        if len(self._caches.policies) > 1:
            return Pending("MultipleSitePolicies", "the hospital has several SitePolicies")
        return admit(spec, policy, settings.trainer_image, find_approval(job, spec), now)

    def _candidates(self, name: str) -> Iterator[tuple[str, bool]]:
        """Return the jobs that are running or may run, the oldest first."""
        for job in sorted(self._caches.site_jobs.values(), key=lambda job: (job.created, job.name)):
            is_running = any(not trainer.ended for trainer in self._caches.trainers.of(job.name))
            admitted = conditions.find(job.status.get("conditions") or (), "Admitted") or {}
            # The window opens for all jobs at once, and the oldest is next.
            is_admitted = admitted.get("status") == "True" or admitted.get("reason") == "OutsideWindow"
            trainer = self._caches.trainer_of(job)
            has_ended = find_outcome(job.status, job.spec["attempt"]) or (trainer is not None and trainer.ended)
            is_over = has_ended or job.spec.get("suspend") or job.deleting
            can_run = is_admitted and job.status.get("state") not in _BLOCKED
            if is_running or ((can_run or job.name == name) and not is_over):
                yield job.name, is_running

    async def _run(
        self, job: SiteJobView, spec: SiteJobSpec, policy: SitePolicySpec, admitted: Admitted
    ) -> Problem | None:
        """Create or restore the objects of a running trainer; return why the API server refused that."""
        caches, settings, now = self._caches, self._settings, self._now()
        basis = resources.basis_of(spec, policy, admitted)
        trainers, state = caches.trainers.of(job.name), caches.claims.get((settings.namespace, naming.state(job.name)))
        volume = resources.state_volume(spec, policy, settings)
        try:
            for each in trainers:
                # An earlier attempt, one that was started under other rules, or that of a deleted job with this name.
                if not each.deleting and (each.attempt != spec.attempt or each.basis != basis):
                    await self._client.delete(kinds.JOB, each.namespace, each.name, each.uid)
            if volume and state is not None and state.controller != job.uid:
                return Problem("VolumePending", "the volume of a deleted job with this name is being deleted")
            writes = []
            token = caches.tokens.get((settings.namespace, naming.job_token(job.name)))
            approval = find_approval(job, spec)
            token_basis = basis + (approval.model_dump_json() if approval else "")
            if token is None or token.basis != token_basis or token.renew_after <= conditions.show_time(now):
                secret = resources.token_secret(job, spec, policy, token_basis, self._key, settings, now)
                writes.append(self._apply("tokens", kinds.SECRET, secret))
            if volume and state is None:
                claim = resources.state_claim(job, volume, settings)
                writes.append(self._apply("claims", kinds.CLAIM, claim))
            if not any(each.attempt == spec.attempt for each in trainers):
                writes.append(self._start(resources.trainer_job(job, spec, admitted, policy, basis, settings)))
            await asyncio.gather(*writes)
        except ValueError as error:
            return Problem("JobTokenTooLong", str(error))
        except ApiError as error:
            if not error.is_final:
                raise
            _log.warning("an object was refused", extra={"site_job": job.name, "error": str(error)})
            return explain_refusal(error.message)
        return None

    async def _start(self, trainer: Mapping[str, Any]) -> None:
        """Apply the network policy, and only then the Job: it runs the researcher's code next to patient data."""
        await self._client.apply(kinds.NETWORK_POLICY, resources.network_policy(self._settings))
        await self._apply("trainers", kinds.JOB, trainer)

    async def _apply(self, cache: str, kind: kinds.Kind, manifest: Mapping[str, Any]) -> None:
        getattr(self._caches, cache).put(await self._client.apply(kind, manifest))

    async def _stop(self, name: str) -> None:
        for trainer in self._caches.trainers.of(name):
            if not trainer.deleting and not trainer.ended:
                await self._client.delete(kinds.JOB, trainer.namespace, trainer.name, trainer.uid)


async def keep_network_policies(client: Client, settings: SiteSettings) -> None:
    """Restore the network policies of trainers and inspections every minute."""
    while True:
        for policy in (resources.network_policy(settings), resources.inspection_network_policy(settings)):
            try:
                await client.apply(kinds.NETWORK_POLICY, policy)
            except (ApiError, UnavailableError) as error:
                extra = {"name": policy["metadata"]["name"], "error": str(error)}
                _log.warning("cannot apply a network policy", extra=extra)
        await asyncio.sleep(60.0)


class SiteJobStage(Enum):
    """State of a SiteJob; only in RUNNING it has a trainer."""

    REFUSED = "rejected by the policy"
    WAITING = "not admitted yet"
    SUSPENDED = "suspended by the hub"
    RUNNING = "running"
    COMPLETED = "completed"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class ObservedSiteJob:
    """A SiteJob and what is known about it.

    Attributes:
        is_selected: the policy's concurrency allows it to run now.
        trainer: Job of the current attempt.
        not_created: why Kubernetes created no pod for it.
        refused: why the API server refused an object.
    """

    spec: SiteJobSpec
    generation: int
    status: Mapping[str, Any]
    verdict: Verdict
    is_selected: bool
    trainer: JobView | None
    pods: Sequence[PodView]
    not_created: str | None
    refused: Problem | None
    now: datetime


@dataclass(frozen=True, slots=True)
class SiteJobDecision:
    """The stage of a SiteJob, its reason, and when to decide again."""

    stage: SiteJobStage
    reason: Problem | None
    again_s: float | None = None
    replaces_trainer: bool = False


def decide(seen: ObservedSiteJob) -> SiteJobDecision:
    if (ended := _ended(seen)) is not None:
        return ended
    if seen.spec.suspend:
        return SiteJobDecision(SiteJobStage.SUSPENDED, Problem("Suspended", "the hub has suspended the job"))
    match seen.verdict:
        case Rejected(reason, message):
            return SiteJobDecision(SiteJobStage.REFUSED, Problem(reason, message))
        case Pending(reason, message, seconds):
            return SiteJobDecision(SiteJobStage.WAITING, Problem(reason, message), seconds)
        case Admitted(seconds=seconds):
            if not seen.is_selected:
                return SiteJobDecision(
                    SiteJobStage.WAITING, Problem("WaitingForTurn", "other jobs are running"), _RETRY_REFUSED_S
                )
            return SiteJobDecision(SiteJobStage.RUNNING, seen.refused or diagnose(seen.pods, seen.not_created), seconds)


def find_outcome(status: Mapping[str, Any], attempt: int) -> Mapping[str, Any] | None:
    """Return the condition Completed or Failed if this attempt has ended."""
    return conditions.find_outcome(status.get("conditions") or ()) if status.get("attempt") == attempt else None


def _ended(seen: ObservedSiteJob) -> SiteJobDecision | None:
    if (outcome := find_outcome(seen.status, seen.spec.attempt)) is not None:
        return SiteJobDecision(
            SiteJobStage[outcome["type"].upper()], Problem(outcome["reason"], outcome.get("message", ""))
        )
    job = seen.trainer
    if job is None or job.deleting:
        return None
    if job.complete:
        return SiteJobDecision(SiteJobStage.COMPLETED, Problem("Completed", "the trainer has finished"))
    pods = [pod for pod in seen.pods if pod.controller == job.uid]
    if job.failed is None:
        return _evicted_too_often(seen, pods)
    lost = sum(pod.lost_with_node for pod in pods)
    if job.failed[0] == "BackoffLimitExceeded" and lost and job.failures - lost <= seen.spec.backoff_limit:
        return _replace(job, seen.now)
    problem = diagnose(seen.pods, seen.not_created)
    reason, message = job.failed
    if reason == "PodFailurePolicy":
        reason = problem.reason if problem and problem.reason in tuple(Reason) else "TrainerRefused"
    return SiteJobDecision(
        SiteJobStage.FAILED, Problem(reason or "BackoffLimitExceeded", problem.message if problem else message)
    )


def _evicted_too_often(seen: ObservedSiteJob, pods: Sequence[PodView]) -> SiteJobDecision | None:
    """Fail a trainer that keeps exhausting its node; a podFailurePolicy cannot tell that from a drained node."""
    since = conditions.show_time(seen.now - _EVICTIONS_WITHIN)
    evictions = sum(pod.exhausted_node and pod.created >= since for pod in pods)
    if evictions <= max(seen.spec.backoff_limit, 1):
        return None
    text = f"the trainer's node ran out of memory or disk {evictions} times in a day; set resources.memory in the job"
    return SiteJobDecision(SiteJobStage.FAILED, Problem("EvictedTooOften", text))


def _replace(job: JobView, now: datetime) -> SiteJobDecision:
    """Replace a Job whose retries its node used up, at most once a minute."""
    why = Problem("NodeRestarted", "the trainer's node restarted or did not admit it; a new trainer follows")
    left_s = ((conditions.read_time(job.created) or now) + _REPLACE_AFTER - now).total_seconds()
    return SiteJobDecision(SiteJobStage.WAITING, why, max(left_s, 1.0), replaces_trainer=left_s <= 0)


def build_status(
    seen: ObservedSiteJob, decision: SiteJobDecision, approval_digest: str, approval: Approval | None
) -> dict[str, Any]:
    before, reason = seen.status, decision.reason
    started = before.get("startedAt") if before.get("attempt") == seen.spec.attempt else None
    if decision.stage is SiteJobStage.RUNNING and started is None:
        started = conditions.show_time(seen.now)
    findings = tuple(_conditions(seen, decision))
    document = {
        "observedGeneration": seen.generation,
        "attempt": seen.spec.attempt,
        "state": _state(seen, decision),
        "message": reason.message[:2048] if reason else "",
        "approvalDigest": approval_digest,
        "approval": approval,
        "approvedDigest": approval_digest if approval else None,
        "startedAt": started,
        "conditions": conditions.join(before.get("conditions") or (), findings, seen.generation, seen.now),
    }
    status = SiteJobStatus.model_validate({name: value for name, value in document.items() if value is not None})
    return status.model_dump(mode="json", by_alias=True, exclude_none=True)


def _state(seen: ObservedSiteJob, decision: SiteJobDecision) -> str:
    if decision.stage is not SiteJobStage.RUNNING:
        return decision.stage.name.capitalize()
    if decision.reason is not None:
        return decision.reason.reason
    # A pod that has succeeded counts until its Job is complete, a moment later.
    is_training = any((pod.ready or pod.phase == "Succeeded") and not pod.deleting for pod in seen.pods)
    return "Training" if is_training else "Starting"


def _conditions(seen: ObservedSiteJob, decision: SiteJobDecision) -> Iterator[Finding]:
    match seen.verdict:
        case Rejected(reason, message):
            yield Finding("Admitted", False, reason, message)
        case Pending(reason, message):
            yield Finding("Admitted", None, reason, message)
        case Admitted():
            yield Finding("Admitted", True, "PolicyAllows")
    stage, why = decision.stage, decision.reason or Problem(_state(seen, decision), "")
    yield Finding("Running", stage is SiteJobStage.RUNNING and decision.reason is None, why.reason, why.message)
    for final, kind, otherwise in (
        (SiteJobStage.COMPLETED, "Completed", "NotFinished"),
        (SiteJobStage.FAILED, "Failed", "NotFailed"),
    ):
        yield Finding(kind, True, why.reason, why.message) if stage is final else Finding(kind, False, otherwise)
