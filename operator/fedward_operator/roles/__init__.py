"""Connect the caches, reconcilers and controllers of each role.

Only wiring belongs here. The decisions are in `hub` and `site`.
"""

from datetime import UTC, datetime

PROGRESS_PERIOD_S = 1.0
"""How long reports of an aggregator are collected before its job's status changes."""


def now() -> datetime:
    return datetime.now(UTC)
