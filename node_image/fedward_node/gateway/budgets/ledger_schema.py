"""The stored format of the privacy ledger: its SQLite tables, and the upgrade from earlier versions."""

from __future__ import annotations

import sqlite3
from pathlib import Path

from fedward_protocol.reasons import Reason, RefusedError

_SCHEMA_VERSION = 2
_SCHEMA = """
CREATE TABLE IF NOT EXISTS release (
    dataset TEXT NOT NULL,
    id TEXT NOT NULL,
    guaranteed INTEGER NOT NULL,
    pure REAL NOT NULL,
    gaussian REAL NOT NULL,
    PRIMARY KEY (dataset, id)
) STRICT, WITHOUT ROWID
"""
_REPORTED_SCHEMA = """
CREATE TABLE IF NOT EXISTS reported (
    dataset TEXT NOT NULL,
    job TEXT NOT NULL,
    round INTEGER NOT NULL,
    digest TEXT NOT NULL,
    version INTEGER NOT NULL,
    epsilon REAL NOT NULL,
    delta REAL NOT NULL,
    PRIMARY KEY (dataset, job, round, digest)
) STRICT, WITHOUT ROWID
"""
_ANSWERS_SCHEMA = """
CREATE TABLE IF NOT EXISTS answers (dataset TEXT PRIMARY KEY, total REAL NOT NULL, squares REAL NOT NULL) STRICT
"""
"""The table for costs of the sparse vector filter that were migrated from version 1 of the ledger.

For each dataset it has the sum of the ε spent on that filter's released values, and the sum of their squares.
"""
_SCORES_SCHEMA = """
CREATE TABLE IF NOT EXISTS scores (
    dataset TEXT NOT NULL,
    job TEXT NOT NULL,
    plan TEXT NOT NULL,
    is_test INTEGER NOT NULL,
    model TEXT NOT NULL,
    epsilon REAL NOT NULL,
    delta REAL NOT NULL,
    released BLOB NOT NULL,
    PRIMARY KEY (plan, is_test, model)
) STRICT
"""
"""The table of released noisy scores. `epsilon` and `delta` cover all scores of the plan together."""
_ROUND_COSTS_SCHEMA = "CREATE TABLE IF NOT EXISTS round_costs (job TEXT PRIMARY KEY, gaussian REAL NOT NULL) STRICT"
"""The table of the μ² of one update, for the jobs whose updates are known to be plain Gaussian releases."""
_RESERVATIONS_SCHEMA = """
CREATE TABLE IF NOT EXISTS reservations (
    job TEXT PRIMARY KEY,
    dataset TEXT NOT NULL,
    attempt INTEGER NOT NULL,
    expires REAL NOT NULL,
    epsilon REAL NOT NULL,
    delta REAL NOT NULL,
    gaussian REAL
) STRICT
"""
"""The table of what jobs plan to spend in all. `expires` is when the job's token does, or 0 once the job has ended."""
_LATER_UPDATES_SCHEMA = """
CREATE TABLE IF NOT EXISTS later_updates (
    job TEXT PRIMARY KEY,
    dataset TEXT NOT NULL,
    attempt INTEGER NOT NULL,
    expires REAL NOT NULL,
    pure REAL NOT NULL,
    gaussian REAL NOT NULL
) STRICT
"""
"""The table of what the filters will cost in the jobs' remaining rounds. `expires` is as in `reservations`."""
_NOTES_SCHEMA = "CREATE TABLE IF NOT EXISTS notes (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT"
_SCHEMAS = (
    _SCHEMA,
    _REPORTED_SCHEMA,
    _ANSWERS_SCHEMA,
    _SCORES_SCHEMA,
    _ROUND_COSTS_SCHEMA,
    _RESERVATIONS_SCHEMA,
    _LATER_UPDATES_SCHEMA,
    _NOTES_SCHEMA,
)


def create_or_migrate(connection: sqlite3.Connection, path: Path) -> None:
    """Give the ledger in the file `path` the current version's tables. This runs in the caller's transaction.

    Raises:
        RefusedError: FILTER_FAILED; the file is of a newer version.
    """
    (version,) = connection.execute("PRAGMA user_version").fetchone()
    if version > _SCHEMA_VERSION:
        detail = (
            f"the privacy ledger {path} has version {version}, and this release reads {_SCHEMA_VERSION} at "
            "most; run the newer release, and do not delete the file: it records the spent budget"
        )
        raise RefusedError(Reason.FILTER_FAILED, detail)
    if version == 1:
        connection.execute("ALTER TABLE release RENAME TO release_1")
    for schema in _SCHEMAS:
        connection.execute(schema)
    if version == 1:
        _copy_version_1(connection)
    if version < _SCHEMA_VERSION:
        connection.execute(f"PRAGMA user_version = {_SCHEMA_VERSION}")


def _copy_version_1(connection: sqlite3.Connection) -> None:
    """Convert a privacy ledger of schema version 1: copy its table `release_1` into the current tables, and drop it.

    This runs in the caller's transaction.
    """
    connection.execute(
        "INSERT INTO release SELECT dataset, "
        "job || '/' || attempt || '/' || round || '/' || lower(hex(raw)) || '/' || lower(hex(released)), "
        "guaranteed, pure + answers, gaussian FROM release_1"
    )
    connection.execute(
        "INSERT INTO answers SELECT dataset, sum(answers), sum(answers_squared) FROM release_1 "
        "WHERE answers > 0 GROUP BY dataset"
    )
    # These updates were trained without DP-SGD, so a patientBudget cannot be promised after them.
    connection.execute(
        "INSERT OR IGNORE INTO reported SELECT dataset, job, round, lower(hex(raw)), 0, 0, 0 FROM release_1"
    )
    connection.execute("DROP TABLE release_1")
