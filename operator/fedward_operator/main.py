"""The operator's process: `fedward-operator hub` or `fedward-operator site`."""

from __future__ import annotations

import argparse
import asyncio
import itertools
import json
import logging
import os
import signal
import uuid
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from datetime import timedelta
from pathlib import Path

from fedward_operator import handlers
from fedward_operator.api.common import check_positive, parse_duration
from fedward_operator.diagnosis import Level, check_namespace
from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError, Client, UnavailableError, load_configuration
from fedward_operator.kube.controller import Manager
from fedward_operator.kube.election import LeaderElection, LeadershipLostError
from fedward_operator.metrics import Metrics
from fedward_protocol import logs, probes
from fedward_protocol.backoff import Backoff

_log = logging.getLogger(__name__)
_BACKOFF = Backoff(first=0.5, cap=5.0)
_KINDS = {"hub": (kinds.FEDERATED_JOB, kinds.FEDERATED_SITE), "site": (kinds.SITE_JOB, kinds.SITE_POLICY)}
"""The kinds that Kopf watches in each role."""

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
        if options.role == "wait":
            return asyncio.run(run_wait(options))
        if options.role == "clean-up":
            return asyncio.run(run_clean_up(options))
        asyncio.run(run(options))
    except asyncio.CancelledError:
        _log.info("received SIGTERM while starting")
    except LeadershipLostError as error:
        _log.critical(str(error))
        return LEADERSHIP_LOST
    except (UnavailableError, OSError, ValueError) as error:
        _log.critical(str(error))
        return UNUSABLE
    _log.info("stopped")
    return 0


async def run_check(options: argparse.Namespace) -> int:
    """Print what is wrong in a namespace; return 1 if there are errors."""
    findings = await check_namespace(await load_configuration(options.kubeconfig), options.namespace)
    print("\n".join(map(str, findings)) or "no problems found", flush=True)  # noqa: T201 the log of `helm test`
    return int(any(finding.level is Level.ERROR for finding in findings))


async def run_wait(options: argparse.Namespace) -> int:
    """Wait until Helm can create a site's policy. Return 1 if SIGTERM ends the wait."""
    async with Client(await load_configuration(options.kubeconfig), "fedward-wait") as client:
        try:
            await _Start().retry(lambda: _require_kinds(client, "site"))
        except asyncio.CancelledError:
            return 1
    return 0


async def run_clean_up(options: argparse.Namespace) -> int:
    """Stop what an uninstalled site has left running. Return 1 if SIGTERM comes first."""
    from fedward_operator.site.uninstalling import clean_up

    async with Client(await load_configuration(options.kubeconfig), "fedward-clean-up") as client:
        try:
            await _Start().retry(lambda: clean_up(client, options.namespace))
        except asyncio.CancelledError:
            return 1
    return 0


async def _require_kinds(client: Client, role: str) -> None:
    for kind in _KINDS[role]:
        await client.require(kind)


async def run(options: argparse.Namespace) -> None:
    is_hub = options.role == "hub"
    site = None if is_hub else options.site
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
        start = _Start()
        resources.enter_context(probes.serve(options.metrics, metrics.registry, start.problem, manager.unhealthy))
        # Kopf discovers kinds only once, and would never watch one that appears later.
        await start.retry(lambda: _require_kinds(client, options.role))
        if is_hub:
            add_hub_controllers(options, manager, metrics)
            await handlers.run(handlers.hub, manager)
        else:
            await start.retry(lambda: add_site_controllers(options, manager, metrics, resources))
            await handlers.run(handlers.site, manager, options.namespace)


class _Start:
    """Retries the operator's start-up requests until the API server answers them."""

    def __init__(self) -> None:
        self._problem: str | None = None

    def problem(self) -> str | None:
        """Return why the process is not ready."""
        return self._problem

    async def retry(self, step: Callable[[], Awaitable[None]]) -> None:
        """Run `step` again and again, with pauses, until it ends without an error from the API server.

        SIGTERM cancels the wait. It is handled here because Kopf has not installed its signal handlers yet.
        """
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        assert task is not None
        loop.add_signal_handler(signal.SIGTERM, task.cancel)
        for failures in itertools.count(1):
            try:
                await step()
                break
            except (ApiError, UnavailableError) as error:  # a restarted server refuses all until it has its roles
                self._problem = f"waiting for the API server: {error}"
                _log.warning("waiting for the API server", extra={"error": str(error)})
            await asyncio.sleep(_BACKOFF.after(failures))
        self._problem = None
        loop.remove_signal_handler(signal.SIGTERM)


def add_hub_controllers(options: argparse.Namespace, manager: Manager, metrics: Metrics) -> None:
    from fedward_operator.roles import hub  # a process loads only its own role

    hub.add_controllers(options, manager, metrics)


async def add_site_controllers(
    options: argparse.Namespace, manager: Manager, metrics: Metrics, resources: AsyncExitStack
) -> None:
    from fedward_operator.roles import site

    await site.add_controllers(options, manager, metrics, resources)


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
    wait = roles.add_parser("wait", help="waits until the API server offers a site's kinds, for helm install")
    wait.add_argument("--kubeconfig", type=Path, help="for use outside a cluster")
    clean_up = roles.add_parser("clean-up", help="stops a site's trainers and inspections, for helm uninstall")
    clean_up.add_argument("--namespace", required=True, help="where it was installed")
    clean_up.add_argument("--kubeconfig", type=Path, help="for use outside a cluster")
    hub = roles.add_parser("hub", help="runs FederatedJobs at the coordinating centre")
    add = hub.add_argument
    add("--address", required=True, metavar="HOST:PORT", help="where sites reach the hub")
    add("--authority-secret", required=True, metavar="NAME", help="Secret of the certificate authority")
    add("--make-authority", action="store_true", help="create that Secret if it is missing")
    add("--research-namespace", action="append", default=[], metavar="NAME", help="where jobs run; default: anywhere")
    add("--aggregator-image", required=True)
    add("--storage-class", help="StorageClass of the aggregators' claims")
    add("--storage", default="20Gi", help="size of such a claim")
    add("--fit-storage", action="store_true", help="request less for a model that is known to need less")
    add("--verify-isolation", action="store_true", help="test a pod's isolation before it creates the first model")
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
    add("--audit-log", metavar="HOST:PORT", help="where the operator reaches the gateway, to record decisions")
    add("--gateway-ca", default="fedward-federation-ca", help="ConfigMap whose ca.crt trainers trust")
    add("--storage-class", help="StorageClass of the trainers' claims if the policy has no stateVolume")
    add("--accept-network-policy", action="append", default=[], metavar="NAME@DIGEST", help="it may open trainers")
    for role in (hub, site):
        add = role.add_argument
        add("--federation", required=True, help="SPIFFE trust domain")
        add("--namespace", required=True, help="the operator's namespace")
        add("--trainer-image", required=True)
        add("--pod-template", type=json.loads, default={}, metavar="JSON", help="settings for all pods that it creates")
        add("--kubeconfig", type=Path, help="for use outside a cluster")
        add("--metrics", required=True, metavar="HOST:PORT", help="listen address for probes and Prometheus")
    return parser
