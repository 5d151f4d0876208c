"""A hospital's controllers."""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import Iterable
from contextlib import AsyncExitStack
from dataclasses import fields
from functools import partial

from fedward_operator import naming
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.api.policy_status import SharedDataset
from fedward_operator.api.typed_dicts import FederatedSiteStatusDict
from fedward_operator.conditions import StatusWriter
from fedward_operator.kube import kinds
from fedward_operator.kube.controller import Controller, Manager
from fedward_operator.kube.informer import Informer
from fedward_operator.metrics import Metrics, Sample, site_samples
from fedward_operator.roles import now
from fedward_operator.site.audit import AuditTrail, Backlog, gateway_sender
from fedward_operator.site.cache import WATCHED, SiteCaches, SiteSettings
from fedward_operator.site.membership import Membership, SecretStore, offer_of, signing_key
from fedward_operator.site.mirror import Mirror
from fedward_operator.site.network_policies import IsolationGuard, keep_network_policies
from fedward_operator.site.policy_reconciler import PolicyReconciler
from fedward_operator.site.reconciler import SiteJobReconciler
from fedward_operator.site.sharing import published
from fedward_protocol.datasets.cohort import KEY_FILE


async def add_controllers(
    options: argparse.Namespace, manager: Manager, metrics: Metrics, resources: AsyncExitStack
) -> None:
    """Create the caches and controllers of a site's operator. They keep working while the hub is unreachable.

    All API requests are made before anything is added to `manager`, so that the call can be repeated if one fails.
    """
    client, namespace = manager.client, options.namespace
    secrets = SecretStore(client, namespace)
    key = await signing_key(secrets)
    cohort_files = await secrets.read(naming.COHORT_KEY)  # `signing_key` has created and checked it
    given = vars(options) | {"cohort_key": cohort_files[KEY_FILE]}
    settings = SiteSettings(**{field.name: given[field.name] for field in fields(SiteSettings)})
    send = gateway_sender(settings.audit_log, secrets, key, settings) if settings.audit_log else None
    audit = AuditTrail(send, now, Backlog(secrets) if send else None)
    site_jobs: Controller[str] = Controller("SiteJob", metrics.reconciled, timed=metrics.timed, workers=1)
    mirrors: Controller[str] = Controller("Mirror", metrics.reconciled, timed=metrics.timed, workers=8)
    policies: Controller[str] = Controller("SitePolicy", metrics.reconciled, timed=metrics.timed, workers=1)

    def queue_site_job(name: str) -> None:
        site_jobs.queue.add(name)
        audit.observe(name, caches.site_jobs.get((namespace, name)))

    record_policies = partial(audit.record_policies, accepted=settings.accept_network_policy)
    caches = SiteCaches(queue_site_job, mirrors.queue.add, policies.queue.add, record_policies)

    membership = Membership(secrets, settings, metrics.api_calls("hub"), now, caches.queue_mirrors)
    hub = await resources.enter_async_context(membership.hub)
    writer = StatusWriter(client, kinds.SITE_JOB, caches.site_jobs, site_jobs.is_busy)
    reconciler = SiteJobReconciler(client, caches, key, settings, now, writer, audit.record_erasure)
    writer = StatusWriter(client, kinds.SITE_POLICY, caches.policies, policies.is_busy)
    policy_reconciler = PolicyReconciler(
        client, caches, settings, lambda: membership.condition, now, writer, audit.record_erased_checks
    )
    mirror = Mirror(hub, client, caches, settings)
    selector = {"labelSelector": f"{naming.LABEL_SIDE}=hub"}
    hub_jobs = Informer(
        hub,
        kinds.SITE_JOB,
        caches.hub_jobs,
        namespace=naming.site_namespace(settings.site),
        selector=selector,
        restarted=metrics.watch_restarted,
    )

    async def reconcile_policy(name: str) -> float | None:
        audit.observe_policy(reconciler.policy())
        return await policy_reconciler.reconcile(name)

    def released(policy: SitePolicySpec | None) -> dict[str, SharedDataset]:
        return audit.released(policy_reconciler.shared(policy), policy_reconciler.renewals())

    def offer() -> FederatedSiteStatusDict:
        policy = reconciler.policy()
        shared = released(policy)
        cases = {name: each.cases for name, each in shared.items() if each.cases is not None}
        return offer_of(policy, cases, policy_reconciler.devices(policy))

    def statistics() -> str:
        policy = reconciler.policy()
        return published(policy, released(policy))

    async def follow_hub() -> None:
        await membership.joined.wait()
        await manager.own_informers[kinds.SITE_POLICY.plural].synced.wait()  # heartbeats offer what the policy allows
        async with asyncio.TaskGroup() as group:
            group.create_task(hub_jobs.run())
            group.create_task(membership.send_heartbeats(offer, statistics, reconciler.policy))

    manager.watch(kinds.SITE_JOB, caches.site_jobs, namespace=namespace, kopf_watches=True)
    manager.watch(kinds.SITE_POLICY, caches.policies, namespace=namespace, kopf_watches=True)
    for name, (kind, labels) in WATCHED.items():
        manager.watch(kind, getattr(caches, name), namespace=namespace, selector=labels)
    manager.run(membership.run)
    manager.run(follow_hub)
    manager.run(audit.run)
    manager.run(lambda: keep_network_policies(client, settings, IsolationGuard(client, caches, settings)))
    manager.control(site_jobs, reconciler.reconcile)
    manager.control(policies, reconcile_policy)
    manager.control(mirrors, mirror.reconcile, after=[hub_jobs.synced])

    def samples() -> Iterable[Sample]:
        if not manager.election.is_leader:
            return ()
        status = bool(membership.condition.holds), membership.certificate_expires
        return site_samples(caches, reconciler.policy(), policy_reconciler.cases(), *status)

    metrics.add(samples)
