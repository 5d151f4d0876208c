"""Run `fedward_node.gateway.maintenance` in a gateway's pod."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

from fedward_cli.cluster.approvals import user_name
from fedward_cli.cluster.gateway import python_in_gateway
from fedward_cli.cluster.kubectl import ClusterError, connected, kubectl
from fedward_cli.errors import InputError
from fedward_cli.folders.permissions import create_private
from fedward_node.gateway.audit_log.log_copies import digest_log, log_files, receive_log, send_log

_PROGRAM = ("-m", "fedward_node.gateway.maintenance", "/state", "/audit", "/tls", "/operator/operator.pub")


@dataclass(frozen=True, slots=True)
class Outcome:
    """The reply of a gateway to a maintenance command.

    `recorded` holds the fields that the command wrote to the audit log. `problems` lists what still prevents the
    gateway from sending results to the hub.
    """

    recorded: Mapping[str, Any]
    problems: Sequence[str]


def status(namespace: str | None) -> Outcome:
    with _program(namespace, "status") as (_, replies):
        return _read_outcome(replies)


def archive(namespace: str | None, out: Path, reason: str) -> Outcome:
    """Move a gateway's audit log into the local folder `out`, and have the gateway begin a new hash chain.

    The gateway deletes its log only after it has checked the digest of the copy.

    Raises:
        InputError: the folder is not empty.
    """
    if out.exists() and (not out.is_dir() or any(out.iterdir())):
        raise InputError(f"--out {out}: is not an empty folder; each archive needs its own")
    create_private(out)
    with _program(namespace, "archive", *_decision(reason)) as (requests, replies):
        receive_log(replies, out)
        requests.write(f"{digest_log(out)}\n".encode())
        requests.flush()
        return _read_outcome(replies)


def settle(
    namespace: str | None,
    copies: Sequence[Path],
    successors: Mapping[str, str | None],
    reason: str,
    *,
    accept_loss: bool,
) -> Outcome:
    """Have a gateway add to its privacy ledger all spending that its audit log records, so that it may send again.

    `copies` are folders with exports or archives of the log, whose records count too. `successors` maps each removed
    dataset to its new name, or to None if its patients are in no other dataset. With `accept_loss`, the gateway
    resumes although a part of the log, or the key of its pseudonyms, is lost.

    Raises:
        InputError: a copy is no audit log.
    """
    for copy in copies:
        if not log_files(copy):
            raise InputError(f"--from {copy}: has no audit log; name the --out of an export or an archive")
    options = [f"--copies={len(copies)}", f"--successors={json.dumps(successors)}", *_decision(reason)]
    with _program(namespace, "settle", *options, *["--accept-loss"] * accept_loss) as (requests, replies):
        for copy in copies:
            send_log(copy, requests)
        return _read_outcome(replies)


def _decision(reason: str) -> tuple[str, str]:
    if not reason.strip():
        raise InputError("--reason: is empty; the audit log records why you do this")
    return f"--by={user_name(kubectl)}", f"--reason={reason}"


def _read_outcome(replies: IO[bytes]) -> Outcome:
    return Outcome(**json.loads(replies.readline()))


@contextmanager
def _program(namespace: str | None, *arguments: str) -> Iterator[tuple[IO[bytes], IO[bytes]]]:
    verb, *rest = python_in_gateway(namespace, *_PROGRAM, *arguments)
    try:
        with connected([verb, "--stdin", *rest]) as streams:
            yield streams
    except ClusterError as error:
        if "No module named" in str(error):
            raise ClusterError("this gateway's release lacks the command; upgrade the site") from error
        raise
    except (OSError, ValueError) as error:
        raise ClusterError(f"the command was interrupted ({error}); fedward audit status shows what is left") from error
