"""Notice a restore from a backup or a loss of files, after which the privacy ledger may show too little as spent.

The ledger stores the identifiers of the audit log and of the site's keys that it was used with. Only the commands in
`maintenance` change these identifiers.
"""

from __future__ import annotations

import hashlib
import logging
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from fedward_node.gateway.audit_log.audit import read_genesis, sealed_records
from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.budgets.ledger import Ledger, Note, SentScores, SentUpdate
from fedward_protocol.privacy.gaussian import gaussian_mu
from fedward_protocol.site_events import COHORT_KEY_ID, LOG_BEGUN, RESTORED

SETTLE = "fedward audit settle"
ARCHIVE = "fedward audit archive"
VOLUMES_LOST = (
    "the privacy ledger and the audit log are both empty, although this site has run before. If its volumes still "
    "exist, name them in the chart's gateway.state.existingClaim and gateway.audit.existingClaim. Only if they are "
    f"lost, run {SETTLE} --from with the newest export of the log"
)

VERSION = "gateway_version"
"""The fact with which a gateway records its start. Those that did not compare ledger and log recorded none."""

_ROUNDED_UP = 1 + 1e-6
"""More than the error of `gaussian_mu`, so that a cost that is read back is never below the original."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Installation:
    """The identifiers of the site's keys, which the operator publishes so that the gateway can notice a restore.

    Attributes:
        operator_key: digest of the key that verifies job tokens. A rebuilt cluster has another.
        cohort_key: id of the key of pseudonyms; None if the operator does not publish it.
        is_restored: the operator found a key of pseudonyms when it first started.
        has_begun_log: a gateway of this site has recorded an event.
    """

    operator_key: str
    cohort_key: str | None
    is_restored: bool
    # Not compared, because a running gateway need not reopen its log when the mark appears.
    has_begun_log: bool = field(default=False, compare=False)

    @classmethod
    def read(cls, operator_key: Path) -> Installation:
        """Read the identifiers from the operator's public key file, and from the files in the same folder."""
        cohort_key = operator_key.with_name(COHORT_KEY_ID)
        return cls(
            operator_key=hashlib.sha256(operator_key.read_bytes()).hexdigest(),
            cohort_key=cohort_key.read_text() if cohort_key.exists() else None,
            is_restored=operator_key.with_name(RESTORED).exists(),
            has_begun_log=operator_key.with_name(LOG_BEGUN).exists(),
        )

    def has_other_cohort_key(self, ledger: Ledger) -> bool:
        return self.cohort_key is not None and ledger.note(Note.COHORT_KEY) not in (None, self.cohort_key)


def find_obstacles(ledger: Ledger, audit: Path, installation: Installation, uncharged: int) -> Iterator[str]:
    """Yield each mismatch between privacy ledger, audit log and site keys, as a message with its remedy.

    The gateway sends nothing to the hub until an administrator has resolved them. `uncharged` is the number of rounds
    that the audit log records and the ledger lacks.
    """
    if has_lost_volumes(ledger, audit, installation):
        yield VOLUMES_LOST
        return
    genesis, chain = read_genesis(audit), ledger.note(Note.CHAIN)
    if chain is not None and _is_empty(audit):
        yield f"the audit log is missing; put an export back with {SETTLE} --from, or begin a new log with {ARCHIVE}"
    elif genesis is not None and not genesis.belongs_to(chain):
        yield f"the privacy ledger was not kept with this chain of the audit log; run {SETTLE} --from with the archives"
    if uncharged:
        yield f"the privacy ledger lacks {uncharged} rounds that the audit log records; charge them with {SETTLE}"
    operator_key = ledger.note(Note.OPERATOR_KEY)
    if operator_key != installation.operator_key and (operator_key is not None or installation.is_restored):
        yield f"the site was restored or has a new signing key; run {SETTLE} --from with the newest export of its log"
    if installation.has_other_cohort_key(ledger):
        yield (
            "the Secret fedward-cohort-key has another key than before, so no earlier cohort can be searched; "
            f"restore the Secret and restart the operator, or run {SETTLE} --accept-loss"
        )


def has_lost_volumes(ledger: Ledger, audit: Path, installation: Installation) -> bool:
    """Return whether a site that has run before now has neither a privacy ledger nor an audit log."""
    has_run = installation.has_begun_log or installation.is_restored
    return has_run and _is_empty(audit) and ledger.note(Note.CHAIN) is None


def _is_empty(audit: Path) -> bool:
    return not any(path.stat().st_size for path in audit.glob("*.jsonl"))


def was_never_compared(ledger: Ledger, audit: Path) -> bool:
    """Return whether the ledger and the audit log were used only by gateways that did not compare them."""
    return ledger.note(Note.CHAIN) is None and not any(VERSION in each["facts"] for each in sealed_records(audit))


def note_origin(ledger: Ledger, audit: Path, installation: Installation) -> None:
    """Store the identifiers of the current audit log and site keys in the ledger, so that a later change is noticed."""
    genesis = read_genesis(audit)
    ledger.set_note(Note.CHAIN, genesis.chain if genesis else None)
    ledger.set_note(Note.OPERATOR_KEY, installation.operator_key)
    if installation.cohort_key is not None:
        ledger.set_note(Note.COHORT_KEY, installation.cohort_key)


def find_uncharged(ledger: Ledger, records: Iterable[Mapping[str, Any]]) -> list[SentUpdate | SentScores]:
    """Return the updates and noisy scores that the audit log records as sent, but that the ledger lacks.

    They are in the order of the log. The gateway writes the ledger before the audit log, so there are none unless the
    ledger was lost or restored from a backup.
    """
    charged = Counter(ledger.updates())
    logged: defaultdict[tuple[object, ...], set[str]] = defaultdict(set)
    known_scores = ledger.scores()
    missing: list[SentUpdate | SentScores] = []
    for record in records:
        facts = record["facts"]
        if is_charged(record["event"], facts):
            file = (facts["job_uid"], facts["attempt"], facts["round"], facts.get("charged_as", facts["digest"]))
            identity = identify_update(facts)
            # With `charged_as`, the noisy values of an earlier record were masked again.
            is_repeated = identity in logged[file] or ("charged_as" in facts and bool(logged[file]))
            if not is_repeated:
                logged[file].add(identity)
                if len(logged[file]) > charged[file]:
                    loss = (facts.get("reported_epsilon") or 0.0, facts.get("reported_delta") or 0.0)
                    cost = _cost_of(facts)
                    missing.append(SentUpdate(facts["dataset"], *file, identity, cost, loss, facts.get("mu_squared")))
        if "scores_epsilon" in facts:
            scores = (facts["plan"], facts.get("split") == "test", facts["model"])
            if scores not in known_scores:
                known_scores.add(scores)
                loss = (facts["scores_epsilon"], facts["scores_delta"])
                missing.append(SentScores(facts["dataset"], facts["job_uid"], *scores, loss))
    return missing


def is_charged(event: str, facts: Mapping[str, Any]) -> bool:
    """Return whether an audit record has the cost of an update. With shared noise, a `ready` one has cost nothing."""
    return event == "update" or (event == "ready" and "digest" in facts)


def identify_update(facts: Mapping[str, Any]) -> str:
    """Return what two audit records of a job's round have in common only if the same update was sent again."""
    digest: str = facts["digest"]
    if "masked_with" in facts and ("needs_full_encoding" in facts or "missing_bits" in facts):
        # In 0.13, all updates that did not fit their masking had the same empty file.
        return f"{digest}-{facts['attempt']}-{facts.get('repeat', 0)}"
    return digest


def count_rounds(sent: Sequence[SentUpdate | SentScores]) -> Counter[str]:
    """Count for each dataset the rounds in which `sent` has an update. A job's noisy scores count as one round."""
    rounds = {(each.dataset, each.job, each.round if isinstance(each, SentUpdate) else None) for each in sent}
    return Counter(dataset for dataset, _, _ in rounds)


def count_uncharged(ledger: Ledger, records: Iterable[Mapping[str, Any]]) -> int:
    """Return how many rounds the audit log records as sent and the ledger lacks, and log them by dataset."""
    missing = count_rounds(find_uncharged(ledger, records))
    for dataset, count in missing.items():
        _log.error(
            "the privacy ledger lacks updates that the audit log records, so its spent budget is too low",
            extra={"dataset": dataset, "rounds": count},
        )
    return missing.total()


def _cost_of(update: Mapping[str, Any]) -> Cost | None:
    """Recover an update's privacy cost from the ε and δ in its audit record. A δ means that the noise was Gaussian."""
    epsilon, delta = update.get("epsilon") or 0.0, update.get("delta")
    if delta:
        return Cost(gaussian=(gaussian_mu(epsilon, delta) * _ROUNDED_UP) ** 2)
    return Cost(pure=epsilon) if epsilon else None
