"""Notice a privacy ledger that was lost or restored from a backup, so that its spent budget is too low."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from fedward_node.gateway.ledger import Ledger

_SCORES = -1
"""The placeholder round number under which a job's noisy scores are counted."""

_log = logging.getLogger(__name__)


def count_uncharged(ledger: Ledger, records: Iterable[Mapping[str, Any]]) -> int:
    """Return how many rounds the audit log records as sent and the ledger lacks, and log them by data set.

    An update is charged before it is recorded, so the ledger is never behind unless it was replaced.
    """
    sent = set()
    scored_jobs = ledger.scored_jobs()
    for record in records:
        facts = record["facts"]
        # Earlier records are of updates that were charged without their job and round.
        if record["event"] == "update" and "reported_epsilon" in facts:
            sent.add((facts["dataset"], facts["job_uid"], facts["round"]))
        if "scores_epsilon" in facts and facts["job_uid"] not in scored_jobs:
            sent.add((facts["dataset"], facts["job_uid"], _SCORES))
    missing = Counter(dataset for dataset, _, _ in sent - ledger.rounds())
    for dataset, count in missing.items():
        _log.error(
            "the privacy ledger lacks updates that the audit log records, so its spent budget is too low; "
            "restore a newer ledger, or lower the policy's budget by what the audit log shows",
            extra={"dataset": dataset, "rounds": count},
        )
    return missing.total()
