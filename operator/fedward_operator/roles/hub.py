"""The hub's controllers."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from dataclasses import fields

from fedward_operator import naming
from fedward_operator.conditions import StatusWriter
from fedward_operator.hub.aggregators import Aggregators
from fedward_operator.hub.cache import OF_SITES, WATCHED, HubCaches
from fedward_operator.hub.certificates import HubAuthority, SigningReconciler
from fedward_operator.hub.children import PORT
from fedward_operator.hub.namespaces import ResearchNamespaces
from fedward_operator.hub.reconciler import HubReconciler
from fedward_operator.hub.settings import HubSettings
from fedward_operator.hub.sites import FederatedSiteReconciler
from fedward_operator.kube import kinds
from fedward_operator.kube.controller import Controller, Manager
from fedward_operator.kube.informer import Informer, Key
from fedward_operator.metrics import Metrics, hub_samples
from fedward_operator.roles import PROGRESS_PERIOD_S, now


def add_controllers(options: argparse.Namespace, manager: Manager, metrics: Metrics) -> None:
    settings = HubSettings(**{field.name: getattr(options, field.name) for field in fields(HubSettings)})
    client = manager.client
    jobs: Controller[Key] = Controller("FederatedJob", metrics.reconciled, timed=metrics.timed)
    sites: Controller[str] = Controller("FederatedSite", metrics.reconciled, timed=metrics.timed, workers=4)
    requests: Controller[str] = Controller(
        "CertificateSigningRequest", metrics.reconciled, timed=metrics.timed, workers=2
    )
    caches = HubCaches(jobs.queue.add, sites.queue.add, requests.queue.add, now)

    def queue_all() -> None:
        for key in caches.jobs:
            jobs.queue.add(key)
        for _, name in caches.sites:
            sites.queue.add(name)

    authority = HubAuthority(
        client,
        settings.federation,
        settings.namespace,
        options.authority_secret,
        queue_all,
        now,
        create=options.make_authority,
    )
    aggregators = Aggregators(
        credentials=authority.operator_credentials,
        address=lambda key: f"{naming.aggregator(key[1])}.{key[0]}.svc:{PORT}",
        federation=settings.federation,
        changed=lambda key: jobs.queue.add_after(key, PROGRESS_PERIOD_S),
    )
    writer = StatusWriter(client, kinds.FEDERATED_JOB, caches.jobs, jobs.is_busy)
    namespaces = _watch(manager, caches, options.research_namespace)
    reconciler = HubReconciler(client, caches, aggregators, authority, settings, now, writer, namespaces)
    site_reconciler = FederatedSiteReconciler(client, caches, authority, settings, queue_all, now)
    signer = SigningReconciler(client, caches, authority, settings.site_certificate_life, now)

    manager.run(authority.run)
    manager.control(jobs, reconciler.reconcile, after=[authority.ready])
    manager.control(requests, signer.reconcile, after=[authority.ready])
    manager.control(sites, site_reconciler.reconcile)

    metrics.add(lambda: hub_samples(caches, authority, now()))


def _watch(manager: Manager, caches: HubCaches, namespaces: Sequence[str]) -> ResearchNamespaces:
    """Fill the caches; the objects of jobs come from these namespaces, or from all if there are none."""
    manager.watch(kinds.FEDERATED_JOB, caches.jobs, kopf_watches=True)
    manager.watch(kinds.FEDERATED_SITE, caches.sites, kopf_watches=True)
    informers: dict[str, list[Informer]] = {namespace: [] for namespace in namespaces}
    for name, (kind, selector) in WATCHED.items():
        cache = getattr(caches, name)
        if name in OF_SITES or not namespaces:
            manager.watch(kind, cache, selector=selector)
            continue
        for namespace, own in informers.items():
            # Optional, because one team's deleted namespace must not stop the jobs of the others.
            own.append(manager.watch(kind, cache, namespace=namespace, selector=selector, is_optional=True))
    return ResearchNamespaces(informers)
