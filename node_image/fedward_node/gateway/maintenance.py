"""Bring a gateway back after a restore or a damage. `fedward audit status`, `archive` and `settle` run this in its pod.

Each step leaves the gateway closed if it is interrupted, and can be repeated.
"""

from __future__ import annotations

import argparse
import json
import select
import sys
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path
from shutil import copyfileobj
from tempfile import TemporaryDirectory

from pydantic import JsonValue

from fedward_node.gateway.audit_log.audit import AuditLog, find_damage, read_genesis, sealed_records, verify
from fedward_node.gateway.audit_log.log_copies import digest_log, log_files, receive_log, send_log
from fedward_node.gateway.budgets.ledger import Note
from fedward_node.gateway.integrity.continuity import (
    ARCHIVE,
    VOLUMES_LOST,
    Installation,
    count_rounds,
    find_obstacles,
    find_uncharged,
    has_lost_volumes,
    note_origin,
)
from fedward_node.gateway.integrity.guarded_log import Paths, explain_damage, paused_gateway
from fedward_node.gateway.integrity.policies import Policies, charge_missing, explain_removal
from fedward_node.gateway.integrity.restored_patients import explain_undone_erasures, settle_patients
from fedward_node.gateway.readiness import find_problem
from fedward_protocol.files import replacing
from fedward_protocol.pki import CertificateFolder
from fedward_protocol.reasons import RefusedError

Facts = dict[str, JsonValue]

_CONFIRMED_WITHIN_S = 600.0


def find_problems(paths: Paths) -> list[str]:
    """Return each problem that stops the gateway from sending results, such as a damaged audit log, with its remedy."""
    ledger = paths.ledger()
    certificate, now = CertificateFolder(paths.tls).current(), datetime.now(UTC)
    problems = [find_problem(certificate, {"state": paths.state}, now)]
    unwritable = None if certificate.obstacle(now) else find_problem(certificate, {"audit log": paths.audit}, now)
    if damage := find_damage(paths.audit) or unwritable:
        problems.append(explain_damage(damage))
    uncharged = count_rounds(find_uncharged(ledger, sealed_records(paths.audit))).total()
    problems += find_obstacles(ledger, paths.audit, Installation.read(paths.operator_key), uncharged)
    problems += explain_undone_erasures(paths.state, paths.audit)
    problems += (explain_removal(*each) for each in Policies(paths.state).removed().items())
    return [each for each in problems if each]


def begin_chain(paths: Paths, digest: str, decision: Facts) -> Facts:
    """Delete the audit log, of which a copy has been archived, and begin a new one.

    The new log's first record identifies the old log. The fields of that record are returned.

    Args:
        paths: the folders of a gateway that is paused.
        digest: the `digest_log` of a copy that is stored elsewhere.
        decision: who does this, and why.

    Raises:
        ValueError: the copy is not that of the log, or a new log would hide the loss of the ledger.
    """
    if digest != digest_log(paths.audit):
        raise ValueError("the copy differs from the audit log, so nothing was changed; run the command again")
    ledger, found, genesis = paths.ledger(), verify(paths.audit), read_genesis(paths.audit)
    if has_lost_volumes(ledger, paths.audit, Installation.read(paths.operator_key)):
        raise ValueError(VOLUMES_LOST)
    known = ledger.note(Note.CHAIN)
    follows: Facts = {
        "chain": genesis.chain if genesis else known,
        "digest": digest,
        "records": found.records,
        "head": found.head,
        "broken": found.broken and found.broken.replace(f"{paths.audit}/", ""),
    }
    facts = paths.origin() | decision | {"follows": follows, "charged": charge_missing(paths.state, [paths.audit])}
    facts |= settle_patients(paths.state, [paths.audit])
    # The summary of the new chain needs these to state the patients' guarantee.
    facts["unbounded"] = [name for name in ledger.datasets() if ledger.has_unbounded_updates(name)]
    facts["spent_delta"] = {name: ledger.reported_delta(name) for name in ledger.datasets()}
    for path in log_files(paths.audit):  # the oldest first, so that no part of the log ever looks intact
        path.unlink()
    with AuditLog(paths.audit, facts) as log:
        if policy := Policies(paths.state).last():
            log.append("policy", policy)
        # A ledger from before the closed chain still lacks what earlier ones record.
        if (genesis is None or genesis.belongs_to(known)) and (begun := read_genesis(paths.audit)):
            ledger.set_note(Note.CHAIN, begun.chain)
    return facts


def settle(
    paths: Paths, copies: Sequence[Path], successors: Mapping[str, str | None], decision: Facts, *, accept_loss: bool
) -> Facts:
    """Bring the privacy ledger up to date after a restore, so that the gateway may send results again.

    Every update and score that the audit log or its copies record as sent is added to the ledger if it is missing.
    Erasures that the restore has undone are repeated, and the jobs whose cohorts it has lost are noted.

    Args:
        paths: the folders of a gateway that is paused.
        copies: folders with exports and archives of the site's log.
        successors: the new name of each dataset that has left the policy; None if it is no longer offered.
        decision: who does this, and why.
        accept_loss: go on although a part of the log, or the key of pseudonyms, is lost.

    Returns:
        The fields of the `settled` record that is appended to the audit log.

    Raises:
        ValueError: something is missing; the message has the remedy.
    """
    ledger, policies, origin = paths.ledger(), Policies(paths.state), paths.origin()
    installation = Installation.read(paths.operator_key)
    if damage := find_damage(paths.audit):
        raise ValueError(explain_damage(damage))
    for copy in copies:
        genesis = read_genesis(copy)
        if genesis is not None and genesis.facts.get("site") != origin["site"]:
            raise ValueError(f"--from: one log is that of {genesis.facts.get('site')}, and this is {origin['site']}")
    _check_names(paths, successors, copies)
    longer = _find_continuation(paths.audit, copies)
    log = longer or paths.audit
    if read_genesis(log) is None and ledger.note(Note.CHAIN) is not None:
        raise ValueError(f"the audit log is missing; name an intact export with --from, or run {ARCHIVE} first")
    losses = [_find_gap(log, ledger.note(Note.CHAIN), copies)]
    if installation.has_other_cohort_key(ledger):
        losses.append("the Secret fedward-cohort-key has another key than before")
    lost: list[JsonValue] = [each for each in losses if each]
    if lost and not accept_loss:
        raise ValueError(f"{'; '.join(map(str, lost))}. Supply what is missing, or go on with --accept-loss")

    facts = decision | {
        "charged": charge_missing(paths.state, [*copies, paths.audit]),
        "copies": [verify(copy).head for copy in copies],
        "restored_records": verify(log).records - verify(paths.audit).records,
        "renamed": {name: successor for name, successor in successors.items() if successor},
        "retired": [name for name, successor in successors.items() if successor is None],
        "lost": lost,
        **settle_patients(paths.state, [*copies, paths.audit]),
    }
    for path in log_files(longer) if longer else ():
        with path.open("rb") as source, replacing(paths.audit / path.name, 0o640) as target:
            copyfileobj(source, target)
    with AuditLog(paths.audit, origin, is_start=False) as writer:
        writer.append("settled", facts)
    for name, successor in successors.items():
        policies.settle(name, successor)
    note_origin(ledger, paths.audit, installation)
    return facts


def _check_names(paths: Paths, successors: Mapping[str, str | None], copies: Sequence[Path]) -> None:
    if not successors:
        return
    offered = Policies(paths.state).offered() or set()
    records = chain.from_iterable(map(sealed_records, [*copies, paths.audit]))
    spent = {*paths.ledger().datasets(), *(each.dataset for each in find_uncharged(paths.ledger(), records))}
    for name, successor in successors.items():
        if name in offered:
            raise ValueError(f"the policy still has the dataset {name}; use samePatientsAs, or remove it first")
        if name not in spent:
            raise ValueError(
                f"no dataset {name} has spent anything; the ledger has {', '.join(sorted(spent)) or 'none'}"
            )
        if successor is not None and successor not in offered:
            raise ValueError(f"the policy has no dataset {successor}; it has {', '.join(sorted(offered)) or 'none'}")


def _find_continuation(log: Path, copies: Sequence[Path]) -> Path | None:
    """Return the newest intact one of `copies` that has all records of the audit log `log` and later ones; or None."""
    own = verify(log)
    verdicts = {copy: verify(copy, own.head) for copy in copies}
    ends = {copy: each.last for copy, each in verdicts.items() if each.is_intact and each.last}
    longer = [copy for copy in ends if verdicts[copy].records > own.records]
    return max(longer, key=ends.__getitem__, default=None)


def _find_gap(log: Path, known: str | None, copies: Sequence[Path]) -> str | None:
    """Explain which audit records are missing between the log that the ledger was used with and `log`; or None.

    `known` identifies the ledger's log, and `copies` are the folders of the archived logs that could lie in between.
    """
    archives = {digest_log(copy): copy for copy in copies}
    genesis = read_genesis(log)
    if genesis is None:
        return "there is neither an audit log nor an intact export of it, so the spent budget is unknown"
    while not genesis.belongs_to(known):
        if genesis.follows is None:
            return "the privacy ledger was kept with another audit log"
        if genesis.follows["digest"] not in archives:
            return f"--from names no copy of the archive of {genesis.time[:16]} UTC, whose rounds the ledger may lack"
        if known is not None and genesis.follows["chain"] == known:
            break
        if (genesis := read_genesis(archives[genesis.follows["digest"]])) is None:
            return "the first record of an archive is damaged, so the archives before it are unknown"
    return None


def _archive(paths: Paths, decision: Facts) -> Facts:
    send_log(paths.audit, sys.stdout.buffer)
    is_answered = select.select([sys.stdin], [], [], _CONFIRMED_WITHIN_S)[0]
    return begin_chain(paths, sys.stdin.readline().strip() if is_answered else "", decision)


def _run(chosen: argparse.Namespace, paths: Paths) -> Facts:
    if chosen.action == "status":
        return {}
    decision: Facts = {"by": chosen.by, "reason": chosen.reason}
    if chosen.action == "archive":
        with paused_gateway(paths):
            return _archive(paths, decision)
    with TemporaryDirectory() as folder:
        copies = [Path(folder, str(number)) for number in range(chosen.copies)]
        for copy in copies:
            receive_log(sys.stdin.buffer, copy)
        with paused_gateway(paths):
            return settle(paths, copies, chosen.successors, decision, accept_loss=chosen.accept_loss)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the action `status`, `archive` or `settle`, and return the exit code.

    The output ends with a line of JSON: what was `recorded` in the audit log, and the `problems` that remain.
    """
    parser = argparse.ArgumentParser(prog="fedward_node.gateway.maintenance", description=__doc__)
    for name in ("state", "audit", "tls", "operator_key"):
        parser.add_argument(name, type=Path, help="as for the gateway")
    parser.add_argument("action", choices=("status", "archive", "settle"))
    parser.add_argument("--by", help="who decides")
    parser.add_argument("--reason", help="why")
    parser.add_argument("--copies", type=int, default=0, help="how many logs follow on standard input")
    parser.add_argument("--successors", type=json.loads, default={}, help="new names of datasets, or null, as JSON")
    parser.add_argument("--accept-loss", action="store_true")
    chosen = parser.parse_args(arguments)
    paths = Paths(chosen.state, chosen.audit, chosen.tls, chosen.operator_key)
    try:
        json.dump({"recorded": _run(chosen, paths), "problems": find_problems(paths)}, sys.stdout)
    except (OSError, ValueError, RefusedError) as error:
        sys.stderr.write(f"{error}\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
