"""Reconcile SiteJobs at a hospital: admission, job token, trainer, status."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any, cast

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from pydantic import ValidationError

from fedward_operator import conditions, naming, reasons
from fedward_operator.api.job import SiteJobSpec
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.api.policy_status import InspectedDataset
from fedward_operator.api.turn import Turn
from fedward_operator.api.typed_dicts import (
    DiskInStatusDict,
    InspectedDatasetDict,
    SiteJobStatusDict,
    StartingTermsDict,
    StudyApprovalDict,
)
from fedward_operator.conditions import StatusWriter
from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError, Client
from fedward_operator.manifests import Manifest
from fedward_operator.pods import JobView, Problem, explain_refusal, find_stranded, with_events
from fedward_operator.site import resources, studies
from fedward_operator.site.admission import (
    Admission,
    Admitted,
    Pending,
    Rejected,
    admit,
    approval_digest,
    find_approval,
    is_approval_outdated,
)
from fedward_operator.site.cache import SiteCaches, SiteSettings
from fedward_operator.site.decide import (
    RETRY_REFUSED_S,
    ObservedSiteJob,
    SiteJobDecision,
    SiteJobStage,
    decide,
    find_outcome,
    needs_approval,
)
from fedward_operator.site.disk import compare_disk
from fedward_operator.site.isolation import TRAINER
from fedward_operator.site.kept_studies import KeptStudies
from fedward_operator.site.network_policies import IsolationGuard, NotIsolatedError
from fedward_operator.site.queue import Candidate, Place, allocate, patience_left_s
from fedward_operator.site.retention import find_expiry, kept_until
from fedward_operator.site.starting_terms import summarise_terms, under_starting_terms
from fedward_operator.site.status import build_status
from fedward_operator.site.terms import find_refusal, offered_until
from fedward_operator.site.views import OwnedView, SiteJobView
from fedward_protocol.datasets.erasure import Cause
from fedward_protocol.job_token import StudyScope, TokenSubject
from fedward_protocol.plan import Plan

_log = logging.getLogger(__name__)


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
        record_erasure: Callable[[SiteJobView, Cause, str], None] = lambda *_: None,
    ) -> None:
        self._client = client
        self._caches = caches
        self._key = key
        self._settings = settings
        self._now = now
        self._writer = writer
        self._record_erasure = record_erasure
        self._guard = IsolationGuard(client, caches, settings)
        self._kept_studies = KeptStudies(client, caches, settings.namespace)
        self._last_places: dict[str, Place] = {}
        self._last_occupants: set[str] = set()
        self._last_studies: list[tuple[StudyApprovalDict, str, bool]] = []

    def policy(self) -> SitePolicySpec | None:
        """Return the hospital's policy; None unless there is exactly one, and it is valid."""
        policies = self._caches.policies.values()
        if len(policies) != 1:
            return None
        try:
            return SitePolicySpec.model_validate(policies[0].spec)
        except ValidationError:
            return None

    async def reconcile(self, name: str) -> float | None:
        """Reconcile a SiteJob; return the seconds after which to do so again."""
        await self._guard.stop_exposed_pods()
        job = self._caches.site_jobs.get((self._settings.namespace, name))
        policy = self.policy()
        try:
            if job is None or job.deleting:
                return min(self._deadlines_s(name, {}), default=None)
            if job.kept_from:
                return await self._kept_studies.reconcile(job, self._now())
            return await self._reconcile(job, policy)
        finally:
            # Jobs share the slots and the approvals of studies, so a change of one can concern the others.
            self._queue_others(policy)
            self._queue_after_change_of_studies()

    async def _reconcile(self, job: SiteJobView, policy: SitePolicySpec | None) -> float | None:
        """Settle a job's retry and its approval, and then advance it.

        A step that writes the status returns 0, so that the next reconciliation starts from what was written.
        """
        spec = SiteJobSpec.model_validate(job.spec)
        if policy and (terms := self._starting_terms(job)):
            (stored,) = self._caches.policies.values()
            policy = under_starting_terms(policy, terms, stored.defaulted, spec.pod_template)
        about = {"namespace": self._settings.namespace, "name": job.name, "uid": job.uid}
        if job.retry is not None and job.retry != job.status.get("retry") and "conditions" in job.status:
            await self._retry(job, job.retry, about)
            return 0.0
        trainer = self._caches.trainer_of(job)
        if trainer is not None and needs_approval(trainer, self._caches.pods.of(job.name)):
            await self._ask_again(job, trainer, about)
            return 0.0

        job = await self._end_outdated_approval(job, spec)
        await self._remove_withdrawn_study(job)
        # A job needs no approval of its own if that of an earlier job covers its whole study.
        cover = studies.find_cover(job, spec, self._caches.site_jobs.values(), policy, self._now())
        if cover:
            job = replace(job, approved=approval_digest(spec), approver=cover["user"])
        if cover != job.status.get("coveredBy") and find_approval(job, spec, self._now()):
            await self._record_cover(job, spec, cover, about)
            return 0.0
        return await self._advance(job, spec, policy, cover, about)

    async def _advance(
        self,
        job: SiteJobView,
        spec: SiteJobSpec,
        policy: SitePolicySpec | None,
        cover: StudyApprovalDict | None,
        about: Mapping[str, str],
    ) -> float | None:
        """Start or stop the trainer of a job whose approval is settled, and write its status."""
        seen = self._observe(job, spec, policy)
        decision = decide(seen)
        if refused := await self._carry_out(decision, job, seen, policy):
            # Decide again, so that the status reports the refusal.
            seen = self._observe(job, spec, policy, refused)
            decision = decide(seen)
        expiry_s = await self._expire(job, seen, decision.stage, policy)

        status = build_status(seen, decision, approval_digest(spec), find_approval(job, spec, self._now()))
        if "approval" in status:
            status.update(self._scope_of_approval(job, cover))
        until = kept_until(job, policy, self._now())
        if until is not None:
            status["offeredUntil"] = conditions.show_time(until)
        if policy and self._starting_terms(job):
            status["startingTerms"] = cast(StartingTermsDict, summarise_terms(policy, spec.dataset).as_stored())
        status.update(self._disk_status(job, seen, decision.stage, policy))
        # All sites of a job wait for this one's admission, so a change of it is written without delay.
        has_admission_changed = _is_admitted(status) != _is_admitted(job.status)
        delayed_s = await self._writer.update(about, job.status, status, at_once=has_admission_changed)

        timers_s = [delayed_s, decision.again_s, expiry_s, *self._deadlines_s(job.name, status)]
        if until and until > self._now():
            timers_s.append((until - self._now()).total_seconds())
        if seen.refused:
            timers_s.append(RETRY_REFUSED_S)
        elif decision.stage is SiteJobStage.RUNNING:
            timers_s.append(self._token_renewal_s(job))
        return min((seconds for seconds in timers_s if seconds is not None), default=None)

    async def _carry_out(
        self, decision: SiteJobDecision, job: SiteJobView, seen: ObservedSiteJob, policy: SitePolicySpec | None
    ) -> Problem | None:
        """Replace, start or stop the trainer; return the problem that prevented a start."""
        if decision.replaces_trainer and seen.trainer is not None:
            await self._delete_once_counted(seen.trainer, decision, job.status)
        elif decision.stage is SiteJobStage.RUNNING and policy is not None and isinstance(seen.verdict, Admitted):
            may_start = seen.stranded is None or seen.may_replace
            return await self._run(job, seen.spec, policy, seen.verdict, may_start=may_start)
        elif decision.stage is SiteJobStage.FAILED and find_outcome(job.status, seen.spec.attempt):
            await self._stop(job.name)  # only once the failure is recorded: the evicted pods go with their Job
        elif decision.stage in (SiteJobStage.REFUSED, SiteJobStage.WAITING, SiteJobStage.SUSPENDED):
            await self._stop(job.name)
        return None

    def _token(self, job: SiteJobView) -> OwnedView | None:
        """Return the Secret with a job's token, which exists from the start of its first trainer."""
        token = self._caches.tokens.get((self._settings.namespace, naming.job_token(job.name)))
        # That of a deleted job with the same name can still be there.
        return token if token is not None and token.controller == job.uid else None

    def _starting_terms(self, job: SiteJobView) -> TokenSubject | None:
        token = self._token(job)
        return token.starting_terms if token else None

    def _token_renewal_s(self, job: SiteJobView) -> float | None:
        token = self._token(job)
        if token is None:
            return None
        return (datetime.fromisoformat(token.renew_after) - self._now()).total_seconds()

    def _inspections(self) -> Iterator[InspectedDatasetDict]:
        """Yield the result of each dataset's last inspection, from the policy's status."""
        for policy in self._caches.policies.values():
            yield from policy.status.get("datasets") or ()

    def _disk_status(
        self, job: SiteJobView, seen: ObservedSiteJob, stage: SiteJobStage, policy: SitePolicySpec | None
    ) -> SiteJobStatusDict:
        """Return the status's field `disk` for a job that waits or runs, if its need is known."""
        if policy is None or stage not in (SiteJobStage.WAITING, SiteJobStage.RUNNING):
            return {}
        result = next((result for result in self._inspections() if result["name"] == seen.spec.dataset), None)
        if result is None:
            return {}
        claim = self._caches.claims.get((self._settings.namespace, naming.state(job.name)))
        try:
            plan = Plan.parse(seen.spec.plan.encode())
        except ValueError:
            return {}  # the admission reports that
        inspected = InspectedDataset.model_validate(result)
        rules = policy.for_dataset(seen.spec.dataset)
        disk = compare_disk(plan, seen.spec.site, rules, inspected, claim.size if claim else None)
        return {"disk": cast(DiskInStatusDict, disk.as_stored())} if disk else {}

    def _scope_of_approval(self, job: SiteJobView, cover: StudyApprovalDict | None) -> SiteJobStatusDict:
        """Return the fields of an approved job's status that say how far its approval goes, and where it comes from."""
        # An empty list is written too, because a missing one marks an approval whose list is unknown.
        fields: SiteJobStatusDict = {"acceptedNetworkPolicies": sorted(self._settings.accept_network_policy)}
        if study := studies.approved_study(job, self._now()):
            fields["approvedStudy"] = study
        if cover:
            fields["coveredBy"] = cover
        return fields

    async def _record_cover(
        self, job: SiteJobView, spec: SiteJobSpec, cover: StudyApprovalDict | None, about: Mapping[str, str]
    ) -> None:
        """Record that a job has come under a study's approval, or has got its own instead, before that takes effect.

        The conditions stay as they are, so that the researcher does not see the job wait for a person.
        """
        status = job.status.copy()
        status.setdefault("conditions", [])
        status["approval"] = {"user": job.approver, "time": conditions.show_time(self._now())}
        status["approvalDigest"] = approval_digest(spec)
        if cover:
            status["coveredBy"] = cover
        else:
            del status["coveredBy"]
        await self._writer.write(about, job.status, status)

    async def _ask_again(self, job: SiteJobView, trainer: JobView, about: Mapping[str, str]) -> None:
        """Let a job wait for a person, because its held-out patients differ from those of its approved study.

        The trainer is deleted last, so that the other steps are repeated after a crash.
        """
        cover = job.status.get("coveredBy")
        status = job.status.copy()
        status["heldOutChangedSince"] = cover["time"] if cover else conditions.show_time(self._now())
        await self._writer.write(about, job.status, status)
        if cover is None and job.approved_study:
            # The approved job itself differs from the others, and its approval was given before that.
            await self._remove_approval(job)
        await self._delete_trainer(trainer)
        self._caches.trainers.drop((trainer.namespace, trainer.name))

    async def _remove_withdrawn_study(self, job: SiteJobView) -> None:
        """Remove a study's annotation that has outlasted the job's approval, so that a new one does not revive it."""
        if job.approved_study and not job.approver:
            changes = {"metadata": {"uid": job.uid, "annotations": {naming.APPROVED_STUDY: None}}}
            await self._client.patch(kinds.SITE_JOB, self._settings.namespace, job.name, changes)

    def _queue_after_change_of_studies(self) -> None:
        """Schedule a reconciliation of all jobs if the approval of a study has begun, changed or ended."""
        jobs = sorted(self._caches.site_jobs.values(), key=lambda job: job.name)
        current = []
        for job in jobs:
            if not job.deleting and (study := job.status.get("approvedStudy")):
                # `studies.uncovered_fields` also depends on the annotation and on the job's completion.
                current.append((study, job.approved_study, _is_completed(job.status)))
        if current != self._last_studies:
            self._last_studies = current
            self._caches.queue_all()

    async def _delete_once_counted(
        self, trainer: JobView, decision: SiteJobDecision, status: SiteJobStatusDict
    ) -> None:
        """Delete a trainer that is to be replaced, but only once the SiteJob's status counts the replacement."""
        if set(decision.replacements) <= set(status.get("replacements", ())):
            await self._delete_trainer(trainer)

    async def _expire(
        self, job: SiteJobView, seen: ObservedSiteJob, stage: SiteJobStage, policy: SitePolicySpec | None
    ) -> float | None:
        """Delete the trainer's volume and ended Jobs once they have expired; until then, return the seconds left."""
        expiry = find_expiry(seen, stage, policy.retention_days if policy else None)
        if expiry is None:
            return None
        if expiry.seconds:
            return expiry.seconds
        # A pod that has ended keeps its log, and keeps Kubernetes from deleting its claim.
        for trainer in self._caches.trainers.of(job.name):
            if trainer.ended and not trainer.deleting:
                await self._delete_trainer(trainer)
        key = (self._settings.namespace, naming.state(job.name))
        if (claim := self._caches.claims.get(key)) is not None and not claim.deleting:
            await self._client.delete(kinds.CLAIM, *key, claim.uid)
            self._record_erasure(job, expiry.cause, claim.uid)
        return None

    async def _end_outdated_approval(self, job: SiteJobView, spec: SiteJobSpec) -> SiteJobView:
        """Remove a job's approval if the hospital has since accepted a NetworkPolicy that widens its network access.

        This concerns only jobs with the researcher's own code. Return the job, without the approval if that was
        removed.
        """
        if _is_completed(job.status) or not is_approval_outdated(job, spec, self._settings.accept_network_policy):
            return job
        _log.warning("an approval ends, because another network policy is accepted", extra={"site_job": job.name})
        return await self._remove_approval(job)

    async def _remove_approval(self, job: SiteJobView) -> SiteJobView:
        changes = {"metadata": {"uid": job.uid, "annotations": {naming.APPROVED: None, naming.APPROVER: None}}}
        patched = await self._client.patch(kinds.SITE_JOB, self._settings.namespace, job.name, changes)
        self._caches.site_jobs.put(patched)
        return replace(job, approved=None, approver="")

    async def _retry(self, job: SiteJobView, request: str, about: Mapping[str, str]) -> None:
        """Handle the hospital's request to retry a job: delete its failed trainer, and remove the condition Failed.

        A new trainer then joins the same attempt.
        """
        status: SiteJobStatusDict = {**job.status, "retry": request}
        if conditions.holds(job.status["conditions"], "Failed"):
            for trainer in self._caches.trainers.of(job.name):
                await self._delete_trainer(trainer)
                self._caches.trainers.drop((trainer.namespace, trainer.name))
            status["conditions"] = [condition for condition in status["conditions"] if condition["type"] != "Failed"]
            status["state"] = reasons.STARTING
            status.pop("restarts", None)
            status.pop("replacements", None)
        await self._writer.write(about, job.status, status)

    def _deadlines_s(self, name: str, status: SiteJobStatusDict) -> list[float]:
        """Return the seconds until each timeout after which a job loses its slot.

        There is one for a trainer that has stalled, and one for each pod that is terminating and may be stuck. Another
        ends the approval of the job's study.
        """
        now = self._now()
        left_s = [patience_left_s(status, now), *(pod.stranded_in_s(now) for pod in self._caches.pods.of(name))]
        if study := status.get("approvedStudy"):
            left_s.append(max(studies.seconds_left(study, now), 1.0))
        return [seconds for seconds in left_s if seconds is not None and seconds > 0]

    def _observe(
        self, job: SiteJobView, spec: SiteJobSpec, policy: SitePolicySpec | None, refused: Problem | None = None
    ) -> ObservedSiteJob:
        """Collect from the caches everything that `decide` and the status depend on."""
        caches = self._caches
        now = self._now()
        pods = []
        for pod in caches.pods.of(job.name):
            if pod.attempt == spec.attempt:
                events = caches.pod_events.of((self._settings.namespace, pod.name))
                pods.append(with_events(pod, events, job.status.get("message", "")))

        trainer = caches.trainer_of(job)
        refusals = caches.refusals.of((trainer.namespace, trainer.name)) if trainer else []
        place = self._places(policy, now, job.name).get(job.name, Place(reasons.WAITING_FOR_TURN))
        has_claim = caches.claims.get((self._settings.namespace, naming.state(job.name))) is not None
        return ObservedSiteJob(
            spec=spec,
            generation=job.generation,
            status=job.status,
            verdict=self._admit(job, spec, policy, now),
            is_selected=place.reason is None,
            trainer=trainer,
            pods=pods,
            not_created=refusals[-1].message if refusals else None,
            refused=refused,
            now=now,
            place=place,
            stranded=find_stranded(caches.pods.of(job.name), now),
            # The old trainer may still run. It must neither share a volume with the new one nor take its session.
            may_replace=not has_claim and job.turn is not None and job.turn.disconnected,
            turn=job.turn or Turn(),
        )

    def _admit(self, job: SiteJobView, spec: SiteJobSpec, policy: SitePolicySpec | None, now: datetime) -> Admission:
        """Apply `admit`, and the rules that depend on the state of the cluster besides the policy."""
        settings = self._settings
        if refusal := find_refusal(job):
            return Rejected(*refusal)
        if (spec.site, spec.federation) != (settings.site, settings.federation):
            return Rejected(reasons.SITE_MISMATCH, f"this is the site {settings.site} of {settings.federation}")
        if len(self._caches.policies) > 1:
            return Pending(reasons.MULTIPLE_SITE_POLICIES, "the hospital has several SitePolicies")

        # A dataset's last day still applies after the dataset has been removed from the policy.
        until = offered_until(job, policy)
        is_removed = policy is None or policy.dataset(spec.dataset) is None
        if is_removed and until is not None and until <= now:
            return Rejected(reasons.TERMS_ENDED, f'the dataset "{spec.dataset}" was removed, and its last day is over')

        is_new = self._token(job) is None
        undeclared = {result["name"] for result in self._inspections() if result.get("declaresPatients") is False}
        approval = find_approval(job, spec)
        verdict = admit(spec, policy, settings.trainer_image, approval, now, is_new=is_new, undeclared=undeclared)
        if isinstance(verdict, Pending) and verdict.reason == reasons.APPROVAL_PENDING:
            if outside := studies.explain_outside(job, self._caches.site_jobs.values(), policy, now):
                return replace(verdict, message=f"{verdict.message}; {outside}")
            return verdict

        # A trainer must not run while a NetworkPolicy would let it send data past the gateway.
        would_run = isinstance(verdict, Admitted) or verdict.reason == reasons.OUTSIDE_WINDOW
        if would_run and (objection := self._guard.objection(TRAINER)):
            return Pending(reasons.NETWORK_POLICY_OPEN, objection)
        return verdict

    def _places(self, policy: SitePolicySpec | None, now: datetime, admitted: str | None = None) -> dict[str, Place]:
        """Return, by job name, each admitted job's place in the site's queue for trainer slots.

        The job named by `admitted` is included even if its status does not say yet that it is admitted.
        """
        candidates = []
        for job in self._caches.site_jobs.values():
            attempt = job.spec["attempt"]
            trainer = self._caches.trainer_of(job)
            has_ended = find_outcome(job.status, attempt) or (trainer is not None and trainer.complete)
            if has_ended or job.spec.get("suspend") or job.deleting:
                continue
            if job.name != admitted and not _is_admitted(job.status):
                continue
            # A stall or a requeueing of an earlier attempt does not count against this one.
            status = job.status if job.status.get("attempt", attempt) == attempt else {}
            candidates.append(Candidate(job.name, job.created, job.turn, trainer is not None, status))
        return allocate(policy.concurrency, candidates, now) if policy else {}

    def _occupants(self) -> set[str]:
        """Return the SiteJobs whose trainers count against `concurrency`, including deleted ones that still run."""
        now = self._now()
        occupants = {trainer.owner for trainer in self._caches.trainers.values() if not trainer.ended}
        for pod in self._caches.pods.values():
            # A pod on a dead node never ends, and would hold its slot for ever.
            if not pod.ended and not pod.is_stranded(now):
                occupants.add(pod.owner)
        return occupants

    def _queue_others(self, policy: SitePolicySpec | None) -> None:
        """Schedule a reconciliation of the jobs whose place in the queue changed, or that a freed slot lets start."""
        places = self._places(policy, self._now())
        occupants = self._occupants()
        has_freed = bool(self._last_occupants - occupants)
        for name, place in places.items():
            if place != self._last_places.get(name) or (has_freed and place.reason is None):
                self._caches.queue_site_job(name)
        self._last_places = places
        self._last_occupants = occupants

    async def _run(
        self, job: SiteJobView, spec: SiteJobSpec, policy: SitePolicySpec, admitted: Admitted, *, may_start: bool
    ) -> Problem | None:
        """Create whatever an admitted job's trainer lacks: its token Secret, its volume claim and its Kubernetes Job.

        The Job is created only with `may_start` and a free slot. Return the problem that prevented any of this, or
        None.
        """
        caches = self._caches
        settings = self._settings
        now = self._now()
        policy = policy.for_dataset(spec.dataset)
        basis = resources.basis_of(spec, policy, admitted)
        trainers = caches.trainers.of(job.name)
        claim = caches.claims.get((settings.namespace, naming.state(job.name)))
        volume = resources.state_volume(spec, policy, settings)
        # This comes before the first `await`, while the approval that covers the job is certain to be in the cache.
        study = studies.find_scope(job, caches.site_jobs.values())
        try:
            await self._delete_outdated(job.name, spec.attempt, basis)
            is_stale = claim is not None and (claim.controller != job.uid or (claim.deleting and not trainers))
            if volume and is_stale:
                return Problem(reasons.VOLUME_PENDING, "an earlier volume of a job with this name is being deleted")

            writes = []
            if secret := self._renewed_token(job, spec, policy, basis, study, now):
                writes.append(self._apply("tokens", kinds.SECRET, secret))
            if volume and claim is None:
                writes.append(self._apply("claims", kinds.CLAIM, resources.state_claim(job, volume, settings)))
            has_trainer = any(trainer.attempt == spec.attempt for trainer in trainers)
            if may_start and not has_trainer and self._has_room(job, policy):
                writes.append(self._start(resources.trainer_job(job, spec, admitted, policy, basis, settings)))
            await asyncio.gather(*writes)
        except NotIsolatedError as error:
            return Problem(reasons.NETWORK_POLICY_OPEN, str(error))
        except ValueError as error:
            return Problem(reasons.JOB_TOKEN_TOO_LONG, str(error))
        except ApiError as error:
            if not error.is_final:
                raise
            _log.warning("an object was refused", extra={"site_job": job.name, "error": str(error)})
            return explain_refusal(error.message)
        return None

    def _renewed_token(
        self,
        job: SiteJobView,
        spec: SiteJobSpec,
        policy: SitePolicySpec,
        basis: str,
        study: StudyScope | None,
        now: datetime,
    ) -> Manifest | None:
        """Return the Secret with a new job token; None if the current token is still up to date.

        The token carries the approval and the policy's terms to the gateway, so any change of them renews it.
        """
        if approval := find_approval(job, spec):
            basis += approval.model_dump_json()
        basis += resources.token_terms(spec, policy, self._settings)
        if study:
            basis += study.model_dump_json()
        token = self._token(job)
        if token is not None and token.basis == basis and token.renew_after > conditions.show_time(now):
            return None
        secret = resources.token_secret(job, spec, policy, basis, self._key, self._settings, now, study)
        if self._starting_terms(job) is None:
            secret["metadata"]["annotations"][naming.SAFE_DEFAULTS] = "true"
        return secret

    def _has_room(self, job: SiteJobView, policy: SitePolicySpec) -> bool:
        """Return whether a slot is really free: the pods of a stopped trainer, also this job's, take time to end."""
        occupants = self._occupants()
        return job.name not in occupants and len(occupants) < policy.concurrency

    async def _delete_outdated(self, name: str, attempt: int, basis: str) -> None:
        """Delete a SiteJob's trainers whose attempt or digest of settings (`basis`) is not the current one."""
        for trainer in self._caches.trainers.of(name):
            if not trainer.deleting and (trainer.attempt != attempt or trainer.basis != basis):
                await self._delete_trainer(trainer)

    async def _start(self, trainer: Mapping[str, Any]) -> None:
        """Apply the NetworkPolicy that isolates trainers, and only then the Job, which runs the researcher's code."""
        await self._guard.prepare(TRAINER)
        await self._apply("trainers", kinds.JOB, trainer)

    async def _apply(self, cache: str, kind: kinds.Kind, manifest: Mapping[str, Any]) -> None:
        getattr(self._caches, cache).put(await self._client.apply(kind, manifest))

    async def _stop(self, name: str) -> None:
        for trainer in self._caches.trainers.of(name):
            if not trainer.deleting and not trainer.ended:
                await self._delete_trainer(trainer)

    async def _delete_trainer(self, trainer: JobView) -> None:
        await self._client.delete(kinds.JOB, trainer.namespace, trainer.name, trainer.uid)


def _is_admitted(status: SiteJobStatusDict) -> bool:
    return conditions.is_admitted(status.get("conditions") or ())


def _is_completed(status: SiteJobStatusDict) -> bool:
    return conditions.holds(status.get("conditions") or (), "Completed")
