"""The operator's process: `fedward-operator hub` or `fedward-operator site`."""

from __future__ import annotations

import argparse
import asyncio
import json
import logging
import os
import uuid
from collections.abc import Iterable, Sequence
from contextlib import AsyncExitStack
from dataclasses import fields
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any

from fedward_operator import handlers
from fedward_operator.api.common import check_positive, parse_duration
from fedward_operator.conditions import StatusWriter
from fedward_operator.diagnosis import Level, check_namespace
from fedward_operator.kube.client import Client, UnavailableError, load_configuration
from fedward_operator.kube.controller import Controller, Manager
from fedward_operator.kube.election import LeaderElection, LeadershipLostError
from fedward_operator.metrics import Metrics
from fedward_protocol import logs, probes

if TYPE_CHECKING:
    from fedward_operator.kube.informer import Key
    from fedward_operator.metrics import Sample

_log = logging.getLogger(__name__)

PROGRESS_PERIOD_S = 1.0
"""How long reports of an aggregator are collected before its job's status changes."""

LEADERSHIP_LOST, UNUSABLE = 1, 2
"""Exit codes: another replica leads; an argument cannot be used."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one role until SIGTERM and return the exit code."""
    options = _parser().parse_args(arguments)
    logs.configure("operator")
    logging.getLogger("kopf").setLevel(logging.WARNING)
    try:
        if options.role == "check":
            return asyncio.run(run_check(options))
        asyncio.run(run(options))
    except LeadershipLostError as error:
        _log.critical(str(error))
        return LEADERSHIP_LOST
    except (UnavailableError, OSError, ValueError) as error:
        _log.critical(str(error))
        return UNUSABLE
    _log.info("stopped")
    return 0


def _now() -> datetime:
    return datetime.now(UTC)


async def run_check(options: argparse.Namespace) -> int:
    """Print what is wrong in a namespace; return 1 if there are errors."""
    findings = await check_namespace(await load_configuration(options.kubeconfig), options.namespace)
    print("\n".join(map(str, findings)) or "no problems found", flush=True)  # noqa: T201 the log of `helm test`
    return int(any(finding.level is Level.ERROR for finding in findings))


async def run(options: argparse.Namespace) -> None:
    is_hub, site = options.role == "hub", None if options.role == "hub" else options.site
    logs.bind(role=options.role, **({} if is_hub else {"site": options.site}))
    metrics = Metrics(options.role, site)
    lease = "fedward-hub" if is_hub else "fedward-site-operator"
    async with AsyncExitStack() as resources:
        configuration = await load_configuration(options.kubeconfig)
        client = Client(configuration, f"fedward-{options.role}", metrics.api_calls(options.role))
        await resources.enter_async_context(client)
        # With the pod's name, a container that restarts in its pod keeps its Lease.
        identity = os.environ.get("POD_NAME") or str(uuid.uuid4())
        manager = Manager(client, LeaderElection(client, options.namespace, lease, identity), metrics.watch_restarted)
        metrics.add(manager.samples)
        resources.enter_context(probes.serve(options.metrics, metrics.registry, lambda: None, manager.unhealthy))
        if is_hub:
            add_hub_controllers(options, manager, metrics)
            await handlers.run(handlers.hub, manager)
        else:
            await add_site_controllers(options, manager, metrics, resources)
            await handlers.run(handlers.site, manager, options.namespace)


def add_hub_controllers(options: argparse.Namespace, manager: Manager, metrics: Metrics) -> None:
    from fedward_operator import naming
    from fedward_operator.hub.aggregators import Aggregators
    from fedward_operator.hub.cache import PORT, WATCHED, HubCaches, HubSettings
    from fedward_operator.hub.certificates import HubAuthority, SigningReconciler
    from fedward_operator.hub.reconciler import HubReconciler
    from fedward_operator.hub.sites import FederatedSiteReconciler
    from fedward_operator.kube import kinds
    from fedward_operator.metrics import hub_samples

    settings = HubSettings(**{field.name: getattr(options, field.name) for field in fields(HubSettings)})
    client = manager.client
    jobs: Controller[Key] = Controller("FederatedJob", metrics.reconciled, timed=metrics.timed)
    sites: Controller[str] = Controller("FederatedSite", metrics.reconciled, timed=metrics.timed, workers=4)
    requests: Controller[str] = Controller(
        "CertificateSigningRequest", metrics.reconciled, timed=metrics.timed, workers=2
    )
    caches = HubCaches(jobs.queue.add, sites.queue.add, requests.queue.add, _now)

    def queue_all() -> None:
        for key in caches.jobs:
            jobs.queue.add(key)
        for _, name in caches.sites:
            sites.queue.add(name)

    authority = HubAuthority(
        *(client, settings.federation, settings.namespace, options.authority_secret, queue_all, _now),
        create=options.make_authority,
    )
    aggregators = Aggregators(
        credentials=authority.operator_credentials,
        address=lambda key: f"{naming.aggregator(key[1])}.{key[0]}.svc:{PORT}",
        federation=settings.federation,
        changed=lambda key: jobs.queue.add_after(key, PROGRESS_PERIOD_S),
    )
    writer = StatusWriter(client, kinds.FEDERATED_JOB, caches.jobs, jobs.is_busy)
    reconciler = HubReconciler(client, caches, aggregators, authority, settings, _now, writer)
    site_reconciler = FederatedSiteReconciler(client, caches, authority, queue_all, _now)
    signer = SigningReconciler(client, caches, authority, settings.site_certificate_life, _now)

    manager.watch(kinds.FEDERATED_JOB, caches.jobs, kopf_watches=True)
    manager.watch(kinds.FEDERATED_SITE, caches.sites, kopf_watches=True)
    for name, (kind, selector) in WATCHED.items():
        manager.watch(kind, getattr(caches, name), selector=selector)
    manager.run(authority.run)
    manager.control(jobs, reconciler.reconcile, after=[authority.ready])
    manager.control(requests, signer.reconcile, after=[authority.ready])
    manager.control(sites, site_reconciler.reconcile)

    metrics.add(lambda: hub_samples(caches, authority, _now()))


async def add_site_controllers(
    options: argparse.Namespace, manager: Manager, metrics: Metrics, resources: AsyncExitStack
) -> None:
    """Create a hospital's caches and controllers. They keep working while the hub is away."""
    from fedward_operator import naming
    from fedward_operator.kube import kinds
    from fedward_operator.kube.informer import Informer
    from fedward_operator.metrics import site_samples
    from fedward_operator.site.cache import WATCHED, SiteCaches, SiteSettings
    from fedward_operator.site.inspection import PolicyReconciler
    from fedward_operator.site.membership import Membership, SecretStore, offer_of, signing_key
    from fedward_operator.site.mirror import Mirror
    from fedward_operator.site.reconciler import SiteJobReconciler, keep_network_policies
    from fedward_operator.site.sharing import published

    settings = SiteSettings(**{field.name: getattr(options, field.name) for field in fields(SiteSettings)})
    client, namespace = manager.client, settings.namespace
    site_jobs: Controller[str] = Controller("SiteJob", metrics.reconciled, timed=metrics.timed, workers=1)
    mirrors: Controller[str] = Controller("Mirror", metrics.reconciled, timed=metrics.timed, workers=8)
    policies: Controller[str] = Controller("SitePolicy", metrics.reconciled, timed=metrics.timed, workers=1)
    caches = SiteCaches(site_jobs.queue.add, mirrors.queue.add, policies.queue.add)

    secrets = SecretStore(client, namespace)
    membership = Membership(secrets, settings, metrics.api_calls("hub"), _now, caches.queue_mirrors)
    hub = await resources.enter_async_context(membership.hub)
    key = await signing_key(secrets)
    writer = StatusWriter(client, kinds.SITE_JOB, caches.site_jobs, site_jobs.is_busy)
    reconciler = SiteJobReconciler(client, caches, key, settings, _now, writer)
    writer = StatusWriter(client, kinds.SITE_POLICY, caches.policies, policies.is_busy)
    policy_reconciler = PolicyReconciler(client, caches, settings, lambda: membership.condition, _now, writer)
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


def _duration(text: str) -> timedelta:
    try:
        return check_positive(parse_duration(text))
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="fedward-operator", description=__doc__)
    roles = parser.add_subparsers(dest="role", required=True)
    check = roles.add_parser("check", help="diagnoses what is installed in a namespace, for helm test")
    check.add_argument("--namespace", required=True, help="where it is installed")
    check.add_argument("--kubeconfig", type=Path, help="for use outside a cluster")
    hub = roles.add_parser("hub", help="runs FederatedJobs at the coordinating centre")
    add = hub.add_argument
    add("--address", required=True, metavar="HOST:PORT", help="where sites reach the hub")
    add("--authority-secret", required=True, metavar="NAME", help="Secret of the certificate authority")
    add("--make-authority", action="store_true", help="create that Secret if it is missing")
    add("--aggregator-image", required=True)
    add("--storage-class", help="StorageClass of the aggregators' claims")
    add("--storage", default="20Gi", help="size of such a claim")
    add("--site-certificate-life", type=_duration, default="720h", metavar="DURATION", help="for example 720h")
    add("--scrapers", type=json.loads, default=[], metavar="JSON", help="NetworkPolicy peers that scrape aggregators")
    add("--tracker-image", default="", help="logs jobs to MLflow; disabled if left out")
    add("--tracking-egress", type=json.loads, default=[], metavar="JSON", help="egress rules of trackers")
    site = roles.add_parser("site", help="runs a hospital's part in them")
    add = site.add_argument
    add("--site", required=True, help="the hospital's name in the federation")
    add("--hub", required=True, metavar="HOST:PORT", help="address of the hub")
    add("--hub-ca", required=True, type=Path, help="CA of the hub's API server, PEM")
    add("--hub-server-name", default="kubernetes.default.svc", help="TLS server name of the hub's API server")
    add("--invitation", required=True, type=Path, help="file with the invitation's token; may be gone after joining")
    add("--gateway", required=True, metavar="HOST:PORT", help="where trainers reach the gateway")
    add("--gateway-ca", default="fedward-federation-ca", help="ConfigMap whose ca.crt trainers trust")
    add("--storage-class", help="StorageClass of the trainers' claims if the policy has no stateVolume")
    for role in (hub, site):
        add = role.add_argument
        add("--federation", required=True, help="SPIFFE trust domain")
        add("--namespace", required=True, help="the operator's namespace")
        add("--trainer-image", required=True)
        add("--pod-template", type=json.loads, default={}, metavar="JSON", help="settings for all pods that it creates")
        add("--kubeconfig", type=Path, help="for use outside a cluster")
        add("--metrics", required=True, metavar="HOST:PORT", help="listen address for probes and Prometheus")
    return parser
