"""Reconcile a SitePolicy: inspect its datasets in isolated pods, measure its devices, and write its status."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime

from pydantic import ValidationError

from fedward_operator import naming, reasons
from fedward_operator.api import migrations
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.api.policy_status import DeviceCheck, InspectedDataset, LastStatistics, SharedDataset
from fedward_operator.api.site import Devices
from fedward_operator.conditions import ConditionState, StatusWriter, show_time
from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError, Client
from fedward_operator.pods import JobView, explain_refusal, with_events
from fedward_operator.site import resources
from fedward_operator.site.cache import SiteCaches, SiteSettings
from fedward_operator.site.decide import RETRY_REFUSED_S
from fedward_operator.site.devices import ObservedCheck, decide_check, failed_check, offered_devices
from fedward_operator.site.inspection import ObservedDatasets, basis_of, decide, refused_result
from fedward_operator.site.isolation import INSPECTION
from fedward_operator.site.membership import SecretStore
from fedward_operator.site.network_policies import IsolationGuard, NotIsolatedError
from fedward_operator.site.policy_status import (
    build_status,
    datasets_condition,
    last_check,
    last_results,
    opt_outs_condition,
    ready_condition,
)
from fedward_operator.site.record_claims import ClaimDecision, claim_name, decide_claims
from fedward_operator.site.sharing import shared_of, within_terms
from fedward_operator.site.statistics_store import StatisticsStore
from fedward_operator.site.views import PolicyView
from fedward_protocol.datasets import erasure

_log = logging.getLogger(__name__)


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

    def devices(self, spec: SitePolicySpec | None) -> Devices | None:
        """Return what the hub may receive about the trainers' hardware under `spec`."""
        if spec is None:
            return None
        (policy,) = self._caches.policies.values()
        return offered_devices(spec, last_check(policy))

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
        check = last_check(policy)
        again_s = check_again_s = None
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
                check, check_again_s = await self._check_devices(policy, spec)
                results, again_s = await self._inspect(policy, spec)
                results = _with_shared(spec, results)
                outdated = "; ".join(migrations.warnings({"spec": policy.spec}))
                offered = [each for each in results if each.reason != reasons.TERMS_ENDED]
                findings = [ready_condition(spec, outdated), datasets_condition(offered, spec.datasets)]
                findings.append(opt_outs_condition(offered))
        await self._statistics.store(results)  # before the status, from which they leave
        findings += [self._guard.condition(), self._connection()]
        status = build_status(policy, findings, self._caches.site_jobs.values(), results, self._now(), check)
        about = {"namespace": self._settings.namespace, "name": name, "uid": policy.uid}
        delayed_s = await self._writer.update(about, policy.status, status)
        return min((each for each in (delayed_s, again_s, check_again_s) if each is not None), default=None)

    async def _check_devices(self, policy: PolicyView, spec: SitePolicySpec) -> tuple[DeviceCheck | None, float | None]:
        caches = self._caches
        jobs = caches.device_checks.values()
        refusals = [refusal for job in jobs for refusal in caches.refusals.of((job.namespace, job.name))]
        seen = ObservedCheck(
            policy=spec,
            inspect=policy.inspect,
            before=last_check(policy),
            jobs=jobs,
            pods=caches.device_check_pods.values(),
            has_trainer=any(not job.ended for job in caches.trainers.values()),
            now=self._now(),
            not_created=refusals[-1].message if refusals else None,
        )
        decision = decide_check(seen)
        for job in decision.delete:
            await self._client.delete(kinds.JOB, job.namespace, job.name, job.uid)
        if not decision.start:
            return decision.result, decision.again_s
        try:
            manifest = resources.device_check_job(policy, spec, seen.basis, self._settings)
            caches.device_checks.put(await self._client.apply(kinds.JOB, manifest))
        except ApiError as error:
            if not error.is_final:
                raise
            return failed_check(seen, explain_refusal(error.message).message), None
        return decision.result, None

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
