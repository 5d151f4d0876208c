"""A hospital's controllers."""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import Iterable
from contextlib import AsyncExitStack
from dataclasses import fields
from typing import Any

from fedward_operator import naming
from fedward_operator.conditions import StatusWriter
from fedward_operator.kube import kinds
from fedward_operator.kube.controller import Controller, Manager
from fedward_operator.kube.informer import Informer
from fedward_operator.metrics import Metrics, Sample, site_samples
from fedward_operator.roles import now
from fedward_operator.site.cache import WATCHED, SiteCaches, SiteSettings
from fedward_operator.site.inspection import PolicyReconciler
from fedward_operator.site.membership import Membership, SecretStore, offer_of, signing_key
from fedward_operator.site.mirror import Mirror
from fedward_operator.site.network_policies import keep_network_policies
from fedward_operator.site.reconciler import SiteJobReconciler
from fedward_operator.site.sharing import published


async def add_controllers(
    options: argparse.Namespace, manager: Manager, metrics: Metrics, resources: AsyncExitStack
) -> None:
    """Create a hospital's caches and controllers. They keep working while the hub is away."""
    settings = SiteSettings(**{field.name: getattr(options, field.name) for field in fields(SiteSettings)})
    client, namespace = manager.client, settings.namespace
    site_jobs: Controller[str] = Controller("SiteJob", metrics.reconciled, timed=metrics.timed, workers=1)
    mirrors: Controller[str] = Controller("Mirror", metrics.reconciled, timed=metrics.timed, workers=8)
    policies: Controller[str] = Controller("SitePolicy", metrics.reconciled, timed=metrics.timed, workers=1)
    caches = SiteCaches(site_jobs.queue.add, mirrors.queue.add, policies.queue.add)

    secrets = SecretStore(client, namespace)
    membership = Membership(secrets, settings, metrics.api_calls("hub"), now, caches.queue_mirrors)
    hub = await resources.enter_async_context(membership.hub)
    key = await signing_key(secrets)
    writer = StatusWriter(client, kinds.SITE_JOB, caches.site_jobs, site_jobs.is_busy)
    reconciler = SiteJobReconciler(client, caches, key, settings, now, writer)
    writer = StatusWriter(client, kinds.SITE_POLICY, caches.policies, policies.is_busy)
    policy_reconciler = PolicyReconciler(client, caches, settings, lambda: membership.condition, now, writer)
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

    def offer() -> dict[str, Any]:
        policy = reconciler.policy()
        shared = policy_reconciler.shared(policy)
        return offer_of(policy, {name: each.cases for name, each in shared.items() if each.cases is not None})

    def statistics() -> str:
        policy = reconciler.policy()
        return published(policy, policy_reconciler.shared(policy))

    async def follow_hub() -> None:
        await membership.joined.wait()
        await manager.own_informers[kinds.SITE_POLICY.plural].synced.wait()  # heartbeats offer what the policy allows
        async with asyncio.TaskGroup() as group:
            group.create_task(hub_jobs.run())
            group.create_task(membership.send_heartbeats(offer, statistics))

    manager.watch(kinds.SITE_JOB, caches.site_jobs, namespace=namespace, kopf_watches=True)
    manager.watch(kinds.SITE_POLICY, caches.policies, namespace=namespace, kopf_watches=True)
    for name, (kind, labels) in WATCHED.items():
        manager.watch(kind, getattr(caches, name), namespace=namespace, selector=labels)
    manager.run(membership.run)
    manager.run(follow_hub)
    manager.run(lambda: keep_network_policies(client, settings))
    manager.control(site_jobs, reconciler.reconcile)
    manager.control(policies, policy_reconciler.reconcile)
    manager.control(mirrors, mirror.reconcile, after=[hub_jobs.synced])

    def samples() -> Iterable[Sample]:
        if not manager.election.is_leader:
            return ()
        status = bool(membership.condition.holds), membership.certificate_expires
        return site_samples(caches, reconciler.policy(), policy_reconciler.cases(), *status)

    metrics.add(samples)
