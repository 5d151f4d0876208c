"""Run a site's gateway."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import math
import signal
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.calls.service import Gateway
from fedward_node.gateway.integrity.guarded_log import GuardedLog, Paths
from fedward_node.gateway.metrics import Metrics
from fedward_node.gateway.readiness import find_problem
from fedward_node.gateway.storage.erasure import PendingRecords
from fedward_protocol import logs, probes
from fedward_protocol.logs import LogThrottle
from fedward_protocol.pki import CertificateFolder
from fedward_protocol.probes import keep_chunk_buffers
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.rpc import Server

STOP_S = 2.0
"""How long calls may continue after SIGTERM; trainers repeat those that are cut off."""
SWEEP_EVERY_S = 3600.0
_RECORD_EVERY_S = 1.0
_PROBES_AFTER_S = 5.0
"""If verifying the audit log takes longer, the probes answer meanwhile, so that Kubernetes does not end the pod."""

_log = logging.getLogger(__name__)


def main(arguments: Sequence[str] | None = None) -> int:
    """Serve until SIGTERM and return the exit code."""
    chosen = _parser().parse_args(arguments)
    logs.configure("gateway")
    keep_chunk_buffers()
    try:
        asyncio.run(_serve(chosen))
    except (probes.ProbesError, RefusedError) as error:
        _log.critical(str(error))
        return 1
    return 0


async def _serve(chosen: argparse.Namespace) -> None:
    stopped = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    operator_key = load_pem_public_key(chosen.operator_key.read_bytes())
    if not isinstance(operator_key, Ed25519PublicKey):
        raise SystemExit(f"{chosen.operator_key} is not an Ed25519 public key")
    certificates = CertificateFolder(chosen.tls)
    certificate = certificates.current()
    site = certificate.identity.name
    logs.bind(site=site)
    paths, metrics = Paths(chosen.state, chosen.audit, chosen.tls, chosen.operator_key), Metrics(site)
    audit = GuardedLog(paths, metrics.uncharged.set, is_local=chosen.local)
    throttle = LogThrottle()

    def ready() -> str | None:
        problem = find_problem(certificates.current(), paths.volumes, datetime.now(UTC))
        if problem is None:
            throttle.reset()
        elif throttle.should_log(problem):
            _log.error("not ready: %s", problem)
        return problem or audit.obstacle

    for folder in paths.volumes.values():
        with contextlib.suppress(OSError):  # the probe reports it
            folder.mkdir(parents=True, exist_ok=True)
    gateway = Gateway(chosen.state, audit.append, certificates, operator_key, metrics, lambda: audit.obstacle)
    ledger = paths.ledger()
    metrics.ledger_entries.set_function(lambda: _count_releases(ledger))
    metrics.closed.set_function(lambda: audit.obstacle is not None)
    metrics.watch_volumes(paths.volumes)
    metrics.watch_certificate(lambda: certificates.current().x509.not_valid_after_utc)
    server = Server(gateway.handler(), certificates, chosen.listen, require_client=False)
    with contextlib.closing(audit):
        opening = asyncio.create_task(asyncio.to_thread(audit.refresh))
        await asyncio.wait([opening], timeout=_PROBES_AFTER_S)
        with probes.serve(chosen.metrics, metrics.registry, ready):
            await opening
            if chosen.local and audit.obstacle:
                raise RefusedError(Reason.AUDIT_FAILED, audit.obstacle)
            sweeping = asyncio.create_task(_sweep(gateway))
            recording = asyncio.create_task(_record(PendingRecords(chosen.state), audit))
            await server.start()
            _log.info("serving", extra={"identity": certificate.identity.uri, "listen": chosen.listen})
            await stopped.wait()
            sweeping.cancel()
            recording.cancel()
            await server.stop(STOP_S)
    _log.info("stopped")


def _count_releases(ledger: Ledger) -> float:
    try:
        return ledger.count_releases()
    except RefusedError:  # the other metrics must still show a broken disk
        return math.nan


async def _sweep(gateway: Gateway) -> None:
    while True:
        try:
            gateway.sweep(datetime.now(UTC))
        except (OSError, ValueError) as error:  # the disk is broken, or a file on it
            _log.warning("files of expired jobs cannot be deleted: %s", error)
        try:
            await asyncio.to_thread(gateway.apply_retention, datetime.now(UTC))
        except (OSError, ValueError, RefusedError) as error:
            _log.error("files beyond the policy's retentionDays cannot be erased: %s", error)
        await asyncio.sleep(SWEEP_EVERY_S)


async def _record(pending: PendingRecords, audit: GuardedLog) -> None:
    """Periodically check whether the audit log is usable, and append the records that wait in the queue."""
    throttle, closures = LogThrottle(), LogThrottle()
    while True:
        await asyncio.to_thread(audit.refresh)
        if audit.obstacle is None:
            closures.reset()
        elif closures.should_log(audit.obstacle):
            _log.error("nothing leaves the site: %s", audit.obstacle)
        try:
            pending.flush(audit.append)
        except (OSError, ValueError, RefusedError) as error:
            if throttle.should_log(str(error)):
                _log.error("a queued record, such as that of an erasure, is not in the audit log yet: %s", error)
        await asyncio.sleep(_RECORD_EVERY_S)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="fedward-gateway", description=__doc__)
    parser.add_argument("--state", type=Path, required=True, help="folder for the ledger and what is resumed")
    parser.add_argument("--audit", type=Path, required=True, help="folder of the audit log")
    parser.add_argument("--listen", required=True, metavar="HOST:PORT", help="where trainers connect")
    parser.add_argument("--metrics", required=True, metavar="HOST:PORT", help="where probes and Prometheus connect")
    parser.add_argument("--tls", type=Path, required=True, help="folder of tls.crt, tls.key and ca.crt")
    parser.add_argument("--operator-key", type=Path, required=True, help="the site operator's public key, PEM")
    parser.add_argument("--local", action="store_true", help="for fedward run: exit if the audit log cannot be used")
    return parser
