"""The sums for which a site has masked its updates. No update may enter two different sums.

Their difference would reveal single updates. A restored hub asks for earlier rounds again, and an update that is
trained again counts as the same. So the records are never deleted.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from pydantic import BaseModel, ConfigDict

from fedward_node.gateway.updates.migrations import delete_masking_secrets, read_last_sum
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb

_SCHEMA = """
CREATE TABLE IF NOT EXISTS sums (job, round, opened_model, record, UNIQUE (job, round, opened_model));
CREATE INDEX IF NOT EXISTS by_model ON sums (job, opened_model);
CREATE TABLE IF NOT EXISTS compactions (job, round, digest, PRIMARY KEY (job, round));
"""


class SumRecord(BaseModel):
    """A site's part in the sum of one round.

    Attributes:
        members: In the order of their names, like `abstaining`.
        model: The digest of the model that the update was trained from, in hexadecimal.
        basis: That of the update's `Training`; None if the site abstains, or the record lacks it.
        factor: What has lowered the weight of a site without findings; None if the record lacks it.
        is_opened: Whether the site has revealed its shares, so that the hub may have read the sum.
    """

    model_config = ConfigDict(frozen=True)

    members: tuple[str, ...]
    abstaining: tuple[str, ...] = ()
    model: str = ""
    basis: str | None = None
    factor: float | None = None
    is_opened: bool = False

    @property
    def roster(self) -> pb.Roster:
        return pb.Roster(members=self.members, abstaining=self.abstaining)

    def has_basis(self, basis: str | None) -> bool:
        return self.basis in (None, basis)

    def allows(self, other: SumRecord) -> bool:
        """Return whether the same update may also enter the sum `other`."""
        return not self.is_opened or (self.roster == other.roster and self.has_basis(other.basis))


class SumRecords:
    """Stores the sums of all jobs in `folder`. The methods raise RefusedError if the file cannot be used."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        folder.mkdir(parents=True, exist_ok=True)
        delete_masking_secrets(folder)
        with self._connection() as connection:
            connection.executescript(_SCHEMA)

    def earlier(self, plan: Plan, round_number: int, model: bytes) -> list[SumRecord]:
        """Return the opened sums of this round or model, and this round's latest sum if it was not opened."""
        with self._connection() as connection:
            return self._earlier(connection, plan, round_number, model)

    def add(self, plan: Plan, round_number: int, record: SumRecord, *, is_zero: bool) -> None:
        """Record a sum durably, unless the round has an opened one.

        If the site adds only zeros, the model can stay the same, and must not bind the next round's sum.

        Raises:
            ValueError: the update is in another sum that may have been opened.
        """
        model = bytes.fromhex(record.model)
        with self._connection() as connection:
            connection.execute("BEGIN IMMEDIATE")
            earlier = self._earlier(connection, plan, round_number, model)
            if not all(each.allows(record) for each in earlier):
                raise ValueError("the update is in a sum with other members or weights, which may have been opened")
            if record.is_opened or not any(each.is_opened for each in earlier):
                # The rows of models stay, because the hub could send each of them again in another round.
                query = "DELETE FROM sums WHERE job = ? AND round = ? AND opened_model IS NULL"
                connection.execute(query, (plan.job.uid, round_number))
                opened_model = model if record.is_opened and not is_zero else None
                row = (plan.job.uid, round_number, opened_model, record.model_dump_json())
                connection.execute("INSERT OR REPLACE INTO sums VALUES (?, ?, ?, ?)", row)
            connection.execute("COMMIT")

    def is_first_compaction(self, plan: Plan, round_number: int, digest: bytes) -> bool:
        """Record the digest of a round's first compaction with its ranges, and return whether `digest` is that one.

        Whether an update fits is a question that the hub chooses. Several answers would show its largest changes.
        """
        with self._connection() as connection:
            row = (plan.job.uid, round_number, digest)
            connection.execute("INSERT OR IGNORE INTO compactions VALUES (?, ?, ?)", row)
            query = "SELECT 1 FROM compactions WHERE (job, round, digest) = (?, ?, ?)"
            return connection.execute(query, row).fetchone() is not None

    def _earlier(self, connection: sqlite3.Connection, plan: Plan, round_number: int, model: bytes) -> list[SumRecord]:
        query = "SELECT record FROM sums WHERE job = ? AND (round = ? OR opened_model = ?)"
        rows = connection.execute(query, (plan.job.uid, round_number, model))
        records = [SumRecord.model_validate_json(text) for (text,) in rows]
        if (migrated := read_last_sum(self._folder, plan, round_number)) is not None:
            records.append(SumRecord.model_validate(migrated))
        return records

    @contextmanager
    def _connection(self) -> Iterator[sqlite3.Connection]:
        path = self._folder / "sums.db"
        try:
            with closing(sqlite3.connect(path, timeout=30, isolation_level=None)) as connection:
                connection.execute("PRAGMA synchronous = EXTRA")
                yield connection
        except sqlite3.Error as error:
            code = getattr(error, "sqlite_errorcode", 0) & 0xFF
            is_full = code in (sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_CANTOPEN)
            reason = Reason.STORAGE_FULL if is_full else Reason.SECURE_AGGREGATION_FAILED
            raise RefusedError(reason, f"the record of sums, {path}: {error}") from error
