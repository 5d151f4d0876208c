"""Run a site's gateway."""

from __future__ import annotations

import argparse
import asyncio
import logging
import math
import signal
import tempfile
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from fedward_node.gateway.audit import AuditLog, read_records
from fedward_node.gateway.continuity import count_uncharged
from fedward_node.gateway.erasure import PendingRecords
from fedward_node.gateway.ledger import Ledger
from fedward_node.gateway.metrics import Metrics
from fedward_node.gateway.service import Gateway
from fedward_protocol import logs, probes
from fedward_protocol.logs import LogThrottle
from fedward_protocol.pki import Certificate, CertificateFolder
from fedward_protocol.probes import keep_chunk_buffers
from fedward_protocol.reasons import RefusedError
from fedward_protocol.rpc import Server

STOP_S = 2.0
"""How long calls may continue after SIGTERM; trainers repeat those that are cut off."""
SWEEP_EVERY_S = 3600.0
_RECORD_EVERY_S = 1.0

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
    fingerprint = certificate.x509.fingerprint(hashes.SHA256()).hex()
    origin = {"site": site, "federation": certificate.identity.federation, "certificate": fingerprint}
    folders, throttle = {"state": chosen.state, "audit log": chosen.audit}, LogThrottle()

    def ready() -> str | None:
        problem = find_problem(certificates.current(), folders, datetime.now(UTC))
        if problem is None:
            throttle.reset()
        elif throttle.should_log(problem):
            _log.error("not ready: %s", problem)
        return problem

    with AuditLog(chosen.audit, origin) as audit:
        metrics = Metrics(site)
        gateway = Gateway(chosen.state, audit.append, certificates, operator_key, metrics)
        ledger = Ledger(chosen.state / "ledger.db")
        metrics.uncharged.set(count_uncharged(ledger, read_records(chosen.audit)))
        metrics.ledger_entries.set_function(lambda: _count_releases(ledger))
        metrics.watch_volumes(folders)
        metrics.watch_certificate(lambda: certificates.current().x509.not_valid_after_utc)
        server = Server(gateway.handler(), certificates, chosen.listen, require_client=False)
        with probes.serve(chosen.metrics, metrics.registry, ready):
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


async def _record(pending: PendingRecords, audit: AuditLog) -> None:
    throttle = LogThrottle()
    while True:
        try:
            pending.flush(audit.append)
        except (OSError, ValueError, RefusedError) as error:
            if throttle.should_log(str(error)):
                _log.error("an erasure is not in the audit log yet: %s", error)
        await asyncio.sleep(_RECORD_EVERY_S)


def find_problem(certificate: Certificate, folders: Mapping[str, Path], now: datetime) -> str | None:
    """Return why no trainer can be served; None if the gateway is ready.

    Args:
        certificate: the site's certificate.
        folders: the folders that must be writable before anything leaves, by name.
        now: the wall clock.
    """
    if problem := certificate.obstacle(now):
        return problem
    for name, folder in folders.items():
        try:
            with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
                file.write(bytes(4096))
        except OSError as error:
            return f"the folder of the {name} cannot be written: {error.strerror}"
    return None


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="fedward-gateway", description=__doc__)
    parser.add_argument("--state", type=Path, required=True, help="folder for the ledger and what is resumed")
    parser.add_argument("--audit", type=Path, required=True, help="folder of the audit log")
    parser.add_argument("--listen", required=True, metavar="HOST:PORT", help="where trainers connect")
    parser.add_argument("--metrics", required=True, metavar="HOST:PORT", help="where probes and Prometheus connect")
    parser.add_argument("--tls", type=Path, required=True, help="folder of tls.crt, tls.key and ca.crt")
    parser.add_argument("--operator-key", type=Path, required=True, help="the site operator's public key, PEM")
    return parser
