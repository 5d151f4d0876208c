"""The audit log of a running gateway. While it cannot be written, the gateway stays up but sends the hub nothing."""

from __future__ import annotations

import fcntl
import math
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path
from threading import Lock

from cryptography.hazmat.primitives import hashes
from pydantic import JsonValue

from fedward_node.gateway.audit_log.audit import AuditLog, find_damage, sealed_records, wait_for_writer
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.integrity.continuity import (
    ARCHIVE,
    VERSION,
    Installation,
    count_rounds,
    count_uncharged,
    find_obstacles,
    find_uncharged,
    note_origin,
    was_never_compared,
)
from fedward_node.gateway.integrity.policies import charge_missing
from fedward_node.gateway.integrity.restored_patients import explain_undone_erasures
from fedward_node.gateway.storage.erasure import PendingRecords
from fedward_protocol.pki import CertificateFolder
from fedward_protocol.reasons import Reason, RefusedError

_VERSION = version("fedward")
_RETRY_S = 60.0
"""The pause between attempts to open the log, each of which reads all of it."""

_SETTLED_BY_UPGRADE: Mapping[str, JsonValue] = {
    "by": "The gateway",
    "reason": "after the upgrade, the ledger lacked rounds that the audit log records",
    "copies": [],
    "restored_records": 0,
    "renamed": {},
    "retired": [],
    "lost": [],
}


@dataclass(frozen=True, slots=True)
class Paths:
    """A gateway's folders and its operator's key, as its command line names them."""

    state: Path
    audit: Path
    tls: Path
    operator_key: Path

    @property
    def lock(self) -> Path:
        """The file that a maintenance command locks while it works on the audit log.

        Its modification time shows when such a command last ran.
        """
        return self.state / "maintenance.lock"

    @property
    def volumes(self) -> dict[str, Path]:
        return {"state": self.state, "audit log": self.audit}

    def ledger(self) -> Ledger:
        return Ledger(self.state / "ledger.db")

    def origin(self) -> dict[str, JsonValue]:
        """Return this gateway's site, federation and certificate fingerprint, which identify it in the audit log."""
        certificate = CertificateFolder(self.tls).current()
        fingerprint = certificate.x509.fingerprint(hashes.SHA256()).hex()
        identity = certificate.identity
        return {"site": identity.name, "federation": identity.federation, "certificate": fingerprint, VERSION: _VERSION}


def explain_damage(cause: str) -> str:
    return f"the audit log cannot be continued: {cause}; repair or enlarge its volume, or run {ARCHIVE}"


@contextmanager
def paused_gateway(paths: Paths) -> Iterator[None]:
    """Make the running gateway close its audit log until the `with` block ends or this process dies.

    Raises:
        OSError: the gateway does not react, or the state cannot be written.
    """
    with paths.lock.open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        paths.lock.touch()
        wait_for_writer(paths.audit)
        yield


class GuardedLog:
    """Keeps the gateway's audit log open only while the log is intact and the privacy ledger agrees with it.

    Args:
        paths: the gateway's folders.
        show_uncharged: called with the number of rounds that the audit log shows but whose ε is missing from the
            ledger.
        is_local: the gateway belongs to a local run, where keys change each time. Only the log itself is checked.

    Attributes:
        obstacle: why the log is closed, with the remedy; None while it is open.
    """

    def __init__(self, paths: Paths, show_uncharged: Callable[[int], None], *, is_local: bool = False) -> None:
        self.obstacle: str | None = "the audit log is being verified"
        self._paths, self._show_uncharged, self._is_local = paths, show_uncharged, is_local
        self._log: AuditLog | None = None
        self._checked: tuple[Installation, int] | None = None
        self._retry_at = math.inf
        self._refreshing = Lock()

    def append(self, event: str, facts: Mapping[str, JsonValue]) -> None:
        """Write a record to the audit log. Raise RefusedError if the log is closed or cannot be written."""
        if (log := self._log) is None:
            raise RefusedError(Reason.AUDIT_FAILED, self.obstacle or "")
        log.append(event, facts)

    def refresh(self) -> None:
        """Open the audit log if it may be written now, or close it if not.

        It is closed, for example, while `fedward audit` works on it. Call this every second, in a thread, because it
        may read and verify the whole log.
        """
        with self._refreshing:
            try:
                self._paths.state.mkdir(parents=True, exist_ok=True)
                with self._paths.lock.open("a+") as lock:
                    fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
                    current = (Installation.read(self._paths.operator_key), self._paths.lock.stat().st_mtime_ns)
                    if current != self._checked or time.monotonic() >= self._retry_at:
                        self._checked = current
                        self._try_to_open(current[0])
            except BlockingIOError:
                self._checked = None
                self._close("a command of fedward audit is working on the audit log")
            except OSError as error:
                self._checked = None
                self._close(f"the gateway's files cannot be used: {error}")

    def close(self) -> None:
        with self._refreshing:
            self._close("the gateway is stopping")

    def _try_to_open(self, installation: Installation) -> None:
        try:
            self._open(installation)
        except (OSError, RefusedError) as error:
            self._close(f"the audit log or the privacy ledger cannot be used: {error}")

    def _open(self, installation: Installation) -> None:
        self._close(self.obstacle or "the audit log is being verified")
        ledger, folder = self._paths.ledger(), self._paths.audit
        uncharged = count_uncharged(ledger, sealed_records(folder))
        if uncharged and not self._is_local and self._catch_up(ledger, installation):
            uncharged = 0
        self._show_uncharged(uncharged)
        obstacles: list[str] = []
        if not self._is_local:
            obstacles += find_obstacles(ledger, folder, installation, uncharged)
            obstacles += explain_undone_erasures(self._paths.state, folder)
        if obstacles:
            self._close(". Also, ".join(obstacles))
            return
        try:
            self._log = AuditLog(folder, self._paths.origin())
        except RefusedError as refused:
            self._close(refused.detail if self._is_local else explain_damage(refused.detail))
            return
        if not self._is_local:
            note_origin(ledger, folder, installation)
        self.obstacle, self._retry_at = None, math.inf

    def _catch_up(self, ledger: Ledger, installation: Installation) -> bool:
        """Migrate a ledger that was never compared with the audit log: charge the rounds that only the log shows.

        Return whether that was done. It is not if the two have been compared before, or if one of them has another
        fault; an administrator must then repair it.

        The site has gone on sending updates after such a loss, so an upgrade must not stop it.
        """
        folder = self._paths.audit
        has_other_obstacle = any(find_obstacles(ledger, folder, installation, 0))
        if has_other_obstacle or not was_never_compared(ledger, folder) or find_damage(folder):
            return False
        # The record is queued first, because nothing shows afterwards what the ledger has lacked.
        charged: dict[str, JsonValue] = dict(count_rounds(find_uncharged(ledger, sealed_records(folder))))
        with PendingRecords(self._paths.state).announcing("settled", {**_SETTLED_BY_UPGRADE, "charged": charged}):
            charge_missing(self._paths.state, [folder])
        return True

    def _close(self, obstacle: str) -> None:
        self.obstacle, self._retry_at = obstacle, time.monotonic() + _RETRY_S
        log, self._log = self._log, None
        if log is not None:
            log.close()
