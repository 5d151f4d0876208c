"""Reconcile FederatedJobs: plan, aggregator, SiteJobs, status."""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Callable, Coroutine, Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any

from pydantic import ValidationError

from fedward_operator import naming, reasons
from fedward_operator.api import migrations
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.api.site import FederatedSiteStatus
from fedward_operator.api.turn import Turn
from fedward_operator.api.typed_dicts import FederatedJobDict, FederatedJobStatusDict
from fedward_operator.conditions import StatusWriter, find
from fedward_operator.hub import backup, resources
from fedward_operator.hub.aggregators import Aggregators
from fedward_operator.hub.cache import HubCaches, HubSiteJobView, network_policy_hash, own, service_content
from fedward_operator.hub.certificates import HubAuthority
from fedward_operator.hub.children import Owner, owner_labels
from fedward_operator.hub.decide import START_OVER, decide
from fedward_operator.hub.effort import sites_with_gpu
from fedward_operator.hub.job_progress import standing_with_progress
from fedward_operator.hub.members import members_of, revoked_of
from fedward_operator.hub.namespaces import ResearchNamespaces, forbidden
from fedward_operator.hub.observed import ENDED, Decision, Observed, Stage
from fedward_operator.hub.planner import Planner, PlanReference, recorded_plan
from fedward_operator.hub.settings import HubSettings
from fedward_operator.hub.status import build_status, invalid_status
from fedward_operator.hub.tracking import TrackerReconciler
from fedward_operator.hub.version_skew import skewed_sites
from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError, Client
from fedward_operator.kube.informer import Key
from fedward_operator.manifests import Manifest
from fedward_operator.pods import JobView, PodView, Problem, explain_refusal, with_events
from fedward_protocol.members import Members
from fedward_protocol.plan import Plan

_log = logging.getLogger(__name__)

_RETRY_REFUSED_S = 30.0
_RETRY_RECORD_S = 5.0


class HubReconciler:
    """Reconciles FederatedJobs. All its state is in the API server and the caches, so it can restart at any point."""

    def __init__(
        self,
        client: Client,
        caches: HubCaches,
        aggregators: Aggregators,
        authority: HubAuthority,
        settings: HubSettings,
        now: Callable[[], datetime],
        writer: StatusWriter,
        namespaces: ResearchNamespaces | None = None,
    ) -> None:
        self._client = client
        self._caches = caches
        self._aggregators = aggregators
        self._authority = authority
        self._settings = settings
        self._now = now
        self._planner = Planner(client, caches, settings.federation)
        self._tracking = TrackerReconciler(client, caches, settings)
        self._writer = writer
        self._namespaces = namespaces or ResearchNamespaces()

    async def reconcile(self, key: Key) -> float | None:
        """Reconcile a FederatedJob; return the seconds after which to do so again."""
        view = self._caches.jobs.get(key)
        await self._delete_site_jobs(key, except_uid=view.uid if view else None)
        if view is None:
            self._aggregators.forget(key)
            self._planner.forget(key)
            return None

        job = view.read()
        metadata = job["metadata"]
        # A job that is restored from a backup gets a new uid, but its plan and its labels keep the original one.
        restored_uid = None if metadata["uid"] == view.uid else metadata["uid"]
        owner = Owner(*key, view.uid, restored_uid)
        if "deletionTimestamp" in metadata:
            self._aggregators.forget(key)
            await self._delete_site_jobs(key, except_uid=None)
            await self._remove_finalizer(metadata)
            return None
        if job["spec"].get("managedBy", migrations.OPERATOR) != migrations.OPERATOR:
            return None  # another controller manages this job

        try:
            spec = FederatedJobSpec.model_validate(job["spec"])
        except ValidationError as error:
            invalid = invalid_status(job, error, self._now())
            if invalid != job["status"]:
                await self._writer.write(owner.metadata, job["status"], invalid)
            return None
        return await self._reconcile_valid(owner, job, spec)

    async def _reconcile_valid(self, owner: Owner, job: FederatedJobDict, spec: FederatedJobSpec) -> float | None:
        """Plan, observe, decide, apply the job's objects, and write its status."""
        status = job["status"]
        obstacle = self._namespaces.obstacle(owner.namespace)
        if owner.restored_uid is not None and obstacle is None:
            await self._adopt_children(owner)
            if "jobUid" not in status and (record := backup.read_record(job)) is not None:
                await self._restore_status(owner, status, record)
                return 0.0
        record_s = await self._update_backup_record(owner, job)

        plan = await self._plan(owner, spec, status) if obstacle is None else _without_plan(status, obstacle)
        digest = None if isinstance(plan, Problem) else plan.digest
        seen = self._observe(owner, job, spec, plan)
        decision = decide(seen)
        if decision.expired:
            await self._client.delete(kinds.FEDERATED_JOB, *owner.key, uid=owner.object_uid)
            return None
        if _must_record_first(status, decision, digest):
            await self._writer.write(owner.metadata, status, build_status(seen, decision, digest))

        standing = standing_with_progress(seen, decision.stage)
        refused = None
        if not isinstance(plan, Problem):
            refused = await self._apply_children(owner, job, spec, plan, decision, standing.turns)
        not_tracked = await self._tracking.reconcile(owner, job, spec, decision)
        retry_s = None
        if refused is not None or not_tracked is not None:
            # Decide again, so that the status reports the refusal.
            seen = replace(seen, refused=refused, tracker=self._tracking.observe(owner, not_tracked))
            decision = decide(seen)
            retry_s = _RETRY_REFUSED_S

        delayed_s = await self._writer.update(owner.metadata, status, build_status(seen, decision, digest))
        await self._connect(owner, seen, decision)
        timers_s = (delayed_s, decision.again_s, standing.again_s, retry_s, record_s, backup.restoring_s(job, seen.now))
        return min((seconds for seconds in timers_s if seconds is not None), default=None)

    async def _plan(
        self, owner: Owner, spec: FederatedJobSpec, status: FederatedJobStatusDict
    ) -> PlanReference | Problem:
        try:
            return await self._planner.ensure_plan(owner, spec, status)
        except ApiError as error:
            if error.code != 403:
                raise
            return _without_plan(status, _explain(error))

    async def _update_backup_record(self, owner: Owner, job: FederatedJobDict) -> float | None:
        """Update the annotation from which a FederatedJob gets its uid and status back when a backup is restored.

        If the controller is busy, the write is put off, and the seconds until the next try are returned.
        """
        metadata = job["metadata"]
        record = backup.record_of(job, owner.uid)
        if record in (None, metadata.get("annotations", {}).get(naming.RECORD)):
            return None
        if self._writer.is_busy():
            return _RETRY_RECORD_S
        # The uid is a precondition: a new job of this name must not get the record.
        changes = {"metadata": {"uid": owner.object_uid, "annotations": {naming.RECORD: record}}}
        self._caches.jobs.put(await self._client.patch(kinds.FEDERATED_JOB, *owner.key, changes))
        return None

    async def _restore_status(self, owner: Owner, before: FederatedJobStatusDict, record: backup.Record) -> None:
        """Write the status of a FederatedJob that was restored from a backup, from the `record` in its annotation."""
        status = backup.restored_status(record)
        plan = await self._client.find(kinds.CONFIG_MAP, owner.namespace, naming.plan(owner.name))
        files = (plan or {}).get("data") or {}
        if choices := files.get("choices.json"):
            status["choices"] = json.loads(choices)
        if warnings := files.get("warnings.json"):
            status["dataWarnings"] = json.loads(warnings)
        await self._writer.write(owner.metadata, before, status)
        _log.info("a restored job continues", extra={"job": "/".join(owner.key), "attempt": status["attempt"]})

    async def _adopt_children(self, owner: Owner) -> None:
        """Set the owner references of a restored job's objects, so that they are deleted with it."""
        caches = self._caches
        aggregator = naming.aggregator(owner.name)
        for kind, cache, name in (
            (kinds.CONFIG_MAP, caches.plans, naming.plan(owner.name)),
            (kinds.CLAIM, caches.claims, aggregator),
            (kinds.SERVICE, caches.services, aggregator),
            (kinds.NETWORK_POLICY, caches.network_policies, aggregator),
            (kinds.SECRET, caches.secrets, naming.aggregator_tls(owner.name)),
        ):
            child = own(cache, owner, name)
            if child is not None and child.controller != owner.object_uid:
                changes = {"metadata": {"ownerReferences": [owner.reference]}}
                await self._client.patch(kind, owner.namespace, name, changes)

    def _observe(
        self, owner: Owner, job: FederatedJobDict, spec: FederatedJobSpec, plan: PlanReference | Problem
    ) -> Observed:
        """Collect from the caches everything that `decide` and the status depend on."""
        caches = self._caches
        now = self._now()
        status = job["status"]

        attempt = status.get("attempt", 0)
        aggregator = self._latest_aggregator(owner, min_attempt=attempt)
        not_created = None
        if aggregator:
            attempt = aggregator.attempt  # the cached status can lag behind the Job
            if refusals := caches.refusals.of((aggregator.namespace, aggregator.name)):
                not_created = refusals[-1].message

        degraded = find(status.get("conditions") or (), "Degraded") or {}
        pods = []
        for pod in self._pods_of(owner, attempt):
            events = caches.pod_events.of((owner.namespace, pod.name))
            pods.append(with_events(pod, events, degraded.get("message", "")))

        heartbeats = {}
        connected = {}
        for site in caches.sites.values():
            heartbeats[site.name] = caches.heartbeats.get((naming.site_namespace(site.name), naming.HEARTBEAT))
            connected[site.name] = site.is_connected(heartbeats[site.name], now)

        sites = None if isinstance(plan, Problem) else plan.sites
        site_jobs = {site_job.site: site_job for site_job in self._site_jobs_of(owner)}
        return Observed(
            spec=spec,
            generation=job["metadata"].get("generation", 0),
            status=status,
            now=now,
            sites=sites,
            unplanned=plan if isinstance(plan, Problem) else None,
            connected=connected,
            revoked=revoked_of(caches, sites or (), is_being_restored=backup.restoring_s(job, now) is not None),
            members=members_of(caches, sites or ()),
            site_jobs=site_jobs,
            with_gpu=sites_with_gpu(spec, heartbeats, site_jobs),
            skewed=skewed_sites(caches),
            versions={site: heartbeat.offer.version or "" for site, heartbeat in heartbeats.items() if heartbeat},
            is_masked=self._planner.is_masked(owner.key),
            aggregator=aggregator,
            pods=pods,
            not_created=not_created,
            progress=self._aggregators.progress(owner.key, owner.uid, attempt),
            tracker=self._tracking.observe(owner),
            new_notes=None if isinstance(plan, Problem) else plan.notes,
        )

    # The caches are indexed by the job's name, so they also hold the objects of a deleted job with that name.

    def _aggregators_of(self, owner: Owner) -> list[JobView]:
        return [job for job in self._caches.aggregators.of(owner.key) if job.owner == owner.uid]

    def _site_jobs_of(self, owner: Owner) -> list[HubSiteJobView]:
        return [site_job for site_job in self._caches.site_jobs.of(owner.key) if site_job.owner == owner.uid]

    def _pods_of(self, owner: Owner, attempt: int) -> list[PodView]:
        return [pod for pod in self._caches.pods.of(owner.key) if pod.owner == owner.uid and pod.attempt == attempt]

    def _latest_aggregator(self, owner: Owner, min_attempt: int) -> JobView | None:
        jobs = [job for job in self._aggregators_of(owner) if not job.deleting and job.attempt >= min_attempt]
        return max(jobs, key=lambda job: job.attempt, default=None)

    async def _apply_children(
        self,
        owner: Owner,
        job: FederatedJobDict,
        spec: FederatedJobSpec,
        plan: PlanReference,
        decision: Decision,
        turns: Mapping[str, Turn],
    ) -> Problem | None:
        """Create, update and delete a job's objects; return why the API server refused that."""
        await self._give_turns(owner, turns)
        if plan.lost is not None:
            return plan.lost
        try:
            if owner.restored_uid and decision.stage in ENDED and not self._caches.aggregators.of(owner.key):
                # This Job never runs. `fedward report` takes image and user from it to read the volume.
                template = resources.aggregator_job(owner, spec, decision.attempt, self._settings, has_model=True)
                template["spec"]["suspend"] = True
                self._caches.aggregators.put(await self._client.apply(kinds.JOB, template))
            if decision.stage in (Stage.SUSPENDED, Stage.FAILED) or decision.stops_trainers:
                await self._stop(owner, spec, plan, keep_ended=decision.stage is not Stage.SUSPENDED)
            elif decision.stage is Stage.RUNNING:
                if problem := self._find_volume_problem(owner, job["status"]):
                    return problem
                if (old := decision.replaces) is not None:
                    # A job that is suspended before the next Job exists must still be readable.
                    await self._store_pod_template(owner, spec, old.attempt)
                    await self._client.delete(kinds.JOB, old.namespace, old.name, old.uid)
                await self._run(owner, spec, plan, decision.attempt, turns, has_model="model" in job["status"])
        except ApiError as error:
            lacks_namespace = error.is_gone and "namespace" in error.message
            if not error.is_final and not lacks_namespace:
                raise
            _log.warning("an object was refused", extra={"job": "/".join(owner.key), "error": str(error)})
            return _explain(error)
        return None

    def _find_volume_problem(self, owner: Owner, status: FederatedJobStatusDict) -> Problem | None:
        """Return why the aggregator must not start on the volume claim that has its name, if there is a reason."""
        claim = self._caches.claims.get((owner.namespace, naming.aggregator(owner.name)))
        if claim is not None and claim.owner != owner.uid:
            return Problem(reasons.VOLUME_PENDING, "the volume of a deleted job with this name is being deleted")
        # On a new, empty volume, a job that has begun would start from its first round again.
        has_journal = "model" in status or (owner.restored_uid and status["attempt"])
        if has_journal and (claim is None or claim.deleting):
            return _explain_missing_claim(owner)
        return None

    async def _give_turns(self, owner: Owner, turns: Mapping[str, Turn]) -> None:
        """Write the job's queue priority to each SiteJob where it has changed.

        This uses a patch, because applying a SiteJob would send its whole plan.
        """

        async def give_turn(site_job: HubSiteJobView) -> None:
            changes = {"metadata": {"annotations": turns[site_job.site].annotations}}
            patched = await self._client.patch(kinds.SITE_JOB, site_job.namespace, site_job.name, changes)
            self._caches.site_jobs.put(patched)

        writes = []
        for site_job in self._site_jobs_of(owner):
            # Only a running job has a turn at each site. After its end, only sites that would ask a person have one.
            if site_job.deleting or site_job.site not in turns:
                continue
            if site_job.turn != turns[site_job.site]:
                writes.append(give_turn(site_job))
        await _all(writes)

    async def _run(
        self,
        owner: Owner,
        spec: FederatedJobSpec,
        plan: PlanReference,
        attempt: int,
        turns: Mapping[str, Turn],
        *,
        has_model: bool,
    ) -> None:
        """Apply what a running job lacks: SiteJobs, and the aggregator's volume claim, Service, Secret and Job."""
        caches = self._caches
        name = naming.aggregator(owner.name)
        for old in caches.aggregators.of(owner.key):
            if old.attempt < attempt and not old.deleting:
                await self._client.delete(kinds.JOB, old.namespace, old.name, old.uid)

        needs_claim = own(caches.claims, owner, name) is None
        sized_for = None
        if needs_claim and self._settings.fit_storage:
            text, _ = await self._planner.read(owner, plan)
            sized_for = Plan.parse(text.encode())
        outdated = dict.fromkeys(self._outdated_sites(owner, plan, attempt), attempt)
        writes = await self._site_job_writes(owner, spec, plan, outdated, turns, suspend=False)
        if needs_claim:
            claim = resources.claim(owner, self._settings, sized_for)
            writes.append(self._client.apply(kinds.CLAIM, claim, force=False))
        service = resources.service(owner)
        found = own(caches.services, owner, name)
        if found is None or found.content != service_content(service["spec"]):
            writes.append(self._client.apply(kinds.SERVICE, service, force=found is not None))

        async def start() -> None:
            # In this order, so that an aggregator never starts with the members of an earlier attempt.
            await self._apply_secret(owner, plan)
            await self._run_aggregator(owner, spec, attempt, has_model=has_model)

        await _all([*writes, start()])

    async def _apply_secret(self, owner: Owner, plan: PlanReference) -> None:
        """Write the aggregator's TLS Secret if it is missing or outdated.

        The Secret holds the aggregator's certificate, and lists the job's sites that are members of the federation.
        """
        members = members_of(self._caches, plan.sites)
        found = own(self._caches.secrets, owner, naming.aggregator_tls(owner.name))
        if found is None or not self._authority.is_current(found.content, members):
            secret = self._authority.aggregator_secret(owner, members)
            await self._client.apply(kinds.SECRET, secret, force=found is not None)

    async def _run_aggregator(self, owner: Owner, spec: FederatedJobSpec, attempt: int, *, has_model: bool) -> None:
        """Apply the aggregator's NetworkPolicy, and then create its Kubernetes Job unless this attempt has one.

        The policy must come first, because the Job's first container runs the researcher's image.
        """
        policy = resources.network_policy(owner, self._settings)
        found = own(self._caches.network_policies, owner, naming.aggregator(owner.name))
        if found is None or found.content != network_policy_hash(policy["spec"]):
            await self._client.apply(kinds.NETWORK_POLICY, policy, force=found is not None)
        if any(job.attempt == attempt for job in self._aggregators_of(owner)):
            return
        # The pod of a replaced Job locks the journal until it ends, which would cost its successor a retry.
        if any(pod.controller and not pod.ended for pod in self._pods_of(owner, attempt)):
            return
        manifest = resources.aggregator_job(owner, spec, attempt, self._settings, has_model=has_model)
        await self._client.apply(kinds.JOB, manifest, force=False)

    def _outdated_sites(self, owner: Owner, plan: PlanReference, attempt: int) -> Iterator[str]:
        """Yield the sites whose SiteJob is missing, is suspended, or has another attempt or aggregator address."""
        name = naming.site_job(owner.name, owner.namespace)
        skewed = skewed_sites(self._caches)
        for site in plan.sites:
            if site in skewed:
                continue  # it gets the job once it, or the hub, has been upgraded
            site_job = self._caches.site_jobs.get((naming.site_namespace(site), name))
            if site_job is None:
                yield site
            elif site_job.owner != owner.uid:
                continue  # it belongs to a deleted job with this name, and has to disappear first
            elif site_job.suspend or site_job.attempt != attempt or site_job.address != self._settings.address:
                yield site

    async def _site_job_writes(
        self,
        owner: Owner,
        spec: FederatedJobSpec,
        plan: PlanReference,
        attempts: Mapping[str, int],
        turns: Mapping[str, Turn],
        *,
        suspend: bool,
    ) -> list[Coroutine[Any, Any, object]]:
        """Return a coroutine for each site in `attempts` that applies its SiteJob with that attempt number."""
        if not attempts:
            return []
        plan_text, unmasked = await self._planner.read(owner, plan)
        writes: list[Coroutine[Any, Any, object]] = []
        for site, attempt in attempts.items():
            manifest = resources.site_job(
                owner,
                spec,
                site,
                (plan_text, plan.digest),
                self._settings,
                attempt=attempt,
                suspend=suspend,
                turn=turns.get(site),
                gpus=self._gpus(owner, spec, site),
                unmasked=unmasked,
            )
            writes.append(self._client.apply(kinds.SITE_JOB, manifest))
        return writes

    def _gpus(self, owner: Owner, spec: FederatedJobSpec, site: str) -> int | None:
        """Return the number of GPUs to request at a site.

        An existing SiteJob keeps its number, because that is part of what the hospital approves.
        """
        namespace = naming.site_namespace(site)
        found = self._caches.site_jobs.get((namespace, naming.site_job(owner.name, owner.namespace)))
        if found is not None and found.owner == owner.uid:
            return found.gpus
        heartbeat = self._caches.heartbeats.get((namespace, naming.HEARTBEAT))
        return resources.gpus_at(spec, heartbeat.offer if heartbeat else FederatedSiteStatus())

    async def _stop(self, owner: Owner, spec: FederatedJobSpec, plan: PlanReference, *, keep_ended: bool) -> None:
        """Delete the aggregator's Job and suspend the trainers; volumes and checkpoints stay.

        With `keep_ended`, what has ended by itself is left as it is.
        """
        attempts = {}
        for site_job in self._site_jobs_of(owner):
            if site_job.suspend or site_job.deleting:
                continue
            if keep_ended and site_job.ended:
                continue
            attempts[site_job.site] = site_job.attempt
        turns = dict.fromkeys(attempts, Turn(ended=keep_ended))
        writes = await self._site_job_writes(owner, spec, plan, attempts, turns, suspend=True)

        stopping = []
        for job in self._aggregators_of(owner):
            if job.deleting:
                continue
            if keep_ended and (job.ended or job.suspended):
                continue
            stopping.append(job)

        async def delete_aggregators() -> None:
            # In this order, because nothing would repeat a refused patch once the Job is gone.
            await self._store_pod_template(owner, spec, stopping[-1].attempt)
            await _all([self._client.delete(kinds.JOB, job.namespace, job.name, job.uid) for job in stopping])

        if stopping:
            writes.append(delete_aggregators())
        await _all(writes)

    async def _store_pod_template(self, owner: Owner, spec: FederatedJobSpec, attempt: int) -> None:
        """Store the aggregator's pod template on its volume claim, so that the model can be read without its Job."""
        name = naming.aggregator(owner.name)
        if own(self._caches.claims, owner, name) is None:
            return
        job = resources.aggregator_job(owner, spec, attempt, self._settings, has_model=True)
        changes = {"metadata": {"annotations": {naming.AGGREGATOR_POD: json.dumps(job["spec"]["template"])}}}
        await self._client.patch(kinds.CLAIM, owner.namespace, name, changes)

    async def _connect(self, owner: Owner, seen: Observed, decision: Decision) -> None:
        """Follow the aggregator's progress while the job runs, and disconnect from it otherwise.

        Also send the aggregator which of the job's sites are revoked or excused, and which are federation members.
        """
        if decision.stage is not Stage.RUNNING:
            self._aggregators.disconnect(owner.key)
            return
        if not any(pod.ready for pod in seen.pods):
            return
        self._aggregators.observe(owner.key, owner.uid, decision.attempt)

        newly_revoked = seen.revoked - seen.dismissed
        # After a readmission, the old aggregator must keep showing the dismissal until the new one runs.
        is_current = seen.progress is not None and seen.progress.attempt == decision.attempt
        if newly_revoked or (is_current and not self._aggregators.has_members(owner.key, seen.members)):
            members = Members(at=seen.now.timestamp(), since=dict(seen.members))
            await self._aggregators.dismiss(owner.key, owner.uid, newly_revoked, members)
        if is_current:
            await self._aggregators.excuse(owner.key, owner.uid, seen.excused, seen.scheduled)

    async def _remove_finalizer(self, metadata: Manifest) -> None:
        finalizers = metadata.get("finalizers", ())
        if migrations.FINALIZER in finalizers:
            others = [finalizer for finalizer in finalizers if finalizer != migrations.FINALIZER]
            changes = {"metadata": {"resourceVersion": metadata["resourceVersion"], "finalizers": others}}
            await self._client.patch(kinds.FEDERATED_JOB, metadata["namespace"], metadata["name"], changes)

    async def _delete_site_jobs(self, key: Key, except_uid: str | None) -> None:
        """Delete the SiteJobs of all jobs named `key`, except those of the job with `except_uid`."""
        # They are in other namespaces, where garbage collection cannot follow. No finalizer, because it would block the
        # deletion of jobs after the hub is uninstalled.
        writes = []
        for site_job in self._caches.site_jobs.of(key):
            if site_job.owner != except_uid and not site_job.deleting:
                writes.append(self._client.delete(kinds.SITE_JOB, site_job.namespace, site_job.name, site_job.uid))
        await _all(writes)


def _must_record_first(status: FederatedJobStatusDict, decision: Decision, digest: str | None) -> bool:
    """Return whether the status must be written before the decision is carried out, in case the operator crashes."""
    if digest and not status.get("planDigest"):
        return True  # a recorded plan makes the spec immutable
    if decision.attempt > status.get("attempt", 0) > 0:
        return True
    # A replacement is counted before its Job is deleted, or it could be repeated without limit.
    return not set(decision.replacements) <= set(status.get("replacements", ()))


async def _all(writes: list[Coroutine[Any, Any, Any]]) -> None:
    """Run all writes, even if one fails; then raise the first error."""
    for result in await asyncio.gather(*writes, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result


def _without_plan(status: FederatedJobStatusDict, why: Problem) -> PlanReference | Problem:
    """Return what the status records of a job's plan, when the ConfigMap with the plan cannot be read.

    The result carries the problem `why`, or is that problem if the status records no plan. No object of such a job is
    created or deleted.
    """
    return replace(recorded_plan(status), lost=why) if status.get("planDigest") else why


def _explain_missing_claim(owner: Owner) -> Problem:
    labels = " ".join(f"{name}={value}" for name, value in owner_labels(owner).items())
    text = (
        f'the claim "{naming.aggregator(owner.name)}" with the journal is missing; restore it with the labels {labels}'
    )
    return Problem(reasons.VOLUME_MISSING, f"{text}. {START_OVER}")


def _explain(error: ApiError) -> Problem:
    """Turn a refusal of the API server into a problem with its remedy."""
    if error.is_gone:
        return Problem(reasons.SITE_NAMESPACE_MISSING, f"{error.message}; invite the site, or leave it out of the job")
    if error.code == 403 and "exceeded quota" not in error.message and "User" in error.message:
        return forbidden(error.message)
    return explain_refusal(error.message)
