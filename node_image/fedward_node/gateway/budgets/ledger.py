"""The privacy ledger, which adds up the privacy loss (ε) of everything sent to the hub about each dataset.

A release is one update or one set of noisy scores that leaves the site. To charge it is to record its loss.
"""

from __future__ import annotations

import json
import math
import sqlite3
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import astuple, dataclass
from enum import StrEnum
from pathlib import Path
from typing import Any

from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.budgets.ledger_schema import create_or_migrate
from fedward_node.gateway.budgets.reported_losses import ReportedLoss, loss_of_training
from fedward_protocol.job_token import Budget, JobToken, PatientBudget
from fedward_protocol.privacy.composition import JobLoss, compose, excess, with_planned
from fedward_protocol.privacy.loss import DEFAULT_DELTA
from fedward_protocol.privacy.score_noise import NoisyScores
from fedward_protocol.reasons import Reason, RefusedError

_LOCK_TIMEOUT_S = 30.0


class Note(StrEnum):
    """The keys of further values that the gateway stores in the ledger's file, beside the privacy losses.

    They are stored there so that a backup always restores them together with the ledger.
    """

    CHAIN = "chain"
    OPERATOR_KEY = "operator key"
    COHORT_KEY = "cohort key"
    DATASETS = "datasets"


@dataclass(frozen=True, slots=True)
class SentUpdate:
    """An update that has left the site, as the audit log records it.

    `released` is the digest of the file that was charged, and `identity` differs between the updates of a round.
    `loss` is the (ε, δ) for one patient that the trainer reported with it. `round_cost` is as in `charge_update`.
    """

    dataset: str
    job: str
    attempt: int
    round: int
    released: str
    identity: str
    cost: Cost | None
    loss: tuple[float, float]
    round_cost: float | None = None


@dataclass(frozen=True, slots=True)
class SentScores:
    """A set of noisy scores that has left the site, as the audit log records it.

    `loss` is the (ε, δ) of all the scores of that plan together.
    """

    dataset: str
    job: str
    plan: str
    is_test: bool
    model: str
    loss: tuple[float, float]


@dataclass(frozen=True, slots=True)
class _Group:
    """Datasets that have the same patients, and therefore share their privacy loss.

    A new loss is recorded under the name `dataset`. The losses recorded under `others` are added to its total.
    """

    dataset: str
    others: Sequence[str] = ()

    @classmethod
    def of(cls, token: JobToken) -> _Group:
        return cls(token.dataset, token.same_patients)


class Ledger:
    """The privacy loss of each dataset over all jobs, in an SQLite file that threads and processes may share."""

    def __init__(self, path: Path) -> None:
        """Open, create or migrate the ledger, in one transaction.

        Raises:
            RefusedError: FILTER_FAILED or STORAGE_FULL; the file cannot be read, or is of a newer version.
        """
        self._path = path
        with self._transaction() as connection:
            create_or_migrate(connection, path)

    def reserve(self, token: JobToken, planned: JobLoss, round_cost: float | None = None) -> None:
        """Set aside what a job plans to spend of the patients' budget, until the job ends or its token expires.

        A job that holds a reservation keeps it. So that running jobs go on, one that began to send without any, such
        as before the dataset had a budget, is not refused here either.

        Args:
            planned: the loss of the whole job, including what it has spent already.
            round_cost: as in `charge_update`.

        Raises:
            RefusedError: BUDGET_SPENT if the job cannot finish beside what other jobs have spent and reserved.
        """
        group = _Group.of(token)
        job = token.job.uid
        with self._transaction() as connection:
            _insert_round_cost(connection, job, round_cost)
            problem = _budget_problem(connection, group, token.patient_budget, job, planned)
            if problem is None:
                row = (job, token.dataset, token.attempt, token.expires.timestamp(), *astuple(planned))
                connection.execute("INSERT OR REPLACE INTO reservations VALUES (?, ?, ?, ?, ?, ?, ?)", row)
                return
            earlier = connection.execute("SELECT expires FROM reservations WHERE job = ?", (job,)).fetchone()
            if earlier:
                (expires,) = earlier
                is_running = expires > time.time()
            else:
                is_running = job in _job_losses(connection, group)
            if not is_running:
                raise RefusedError(Reason.BUDGET_SPENT, f"the job cannot finish: {problem}")

    def end_reservation(self, job: str, attempt: int) -> None:
        """Free what the job with the uid `job` has reserved and not spent, unless a later attempt has reserved it."""
        with self._transaction() as connection:
            connection.execute("UPDATE reservations SET expires = 0 WHERE job = ? AND attempt <= ?", (job, attempt))
            connection.execute("UPDATE later_updates SET expires = 0 WHERE job = ? AND attempt <= ?", (job, attempt))

    def end_all_reservations(self) -> None:
        """Free what any job has reserved and not spent. A job that resumes must then fit the budget again."""
        with self._transaction() as connection:
            connection.execute("UPDATE reservations SET expires = 0")
            connection.execute("UPDATE later_updates SET expires = 0")

    def charge_update(
        self,
        token: JobToken,
        round_number: int,
        digest: str,
        released: str,
        cost: Cost | None,
        loss: tuple[float, float],
        round_cost: float | None = None,
        later_rounds: int = 0,
    ) -> tuple[float | None, float]:
        """Record an update's privacy loss before it leaves the site, and check it against the dataset's two budgets.

        One budget limits the ε from the gateway's filters, and the other the ε for one patient that trainers report.
        If one budget refuses the update, neither is spent. The record is on disk when this returns.

        The same update is charged once. A trainer that has lost its state repeats a round with other noise, and the
        loss of such a second update is added.

        Args:
            token: names job, dataset and budgets.
            digest: the digest of the trainer's update.
            released: digest of the filtered update.
            cost: the privacy cost of the filtered update; None if no filter gives a guarantee.
            loss: the patients' (ε, δ) that the trainer reports.
            round_cost: the μ² of each of the job's updates for one patient, if they are plain Gaussian releases.
            later_rounds: the number of rounds that follow. Their `cost` is reserved, as `reserve` does for patients.

        Returns:
            The dataset's total ε from the filters (None if an update had no such ε), and its total ε for one patient.
        """
        update = (token.job.uid, round_number, digest)
        release = _release_id(token.job.uid, token.attempt, round_number, digest, released)
        with self._transaction() as connection:
            # Both are read before the update is inserted, which would make them true.
            query = "SELECT 1 FROM reported WHERE (dataset, job) = (?, ?)"
            has_begun = connection.execute(query, (token.dataset, token.job.uid)).fetchone() is not None
            query = "SELECT 1 FROM release WHERE (dataset, id) = (?, ?)"
            is_retry = connection.execute(query, (token.dataset, release)).fetchone() is not None
            _insert_round_cost(connection, token.job.uid, round_cost)
            reported = _charge_reported(connection, _Group.of(token), update, *loss, token.patient_budget)
            spent = _charge(connection, _Group.of(token), release, cost, token.budget)
            if cost and not is_retry:
                _reserve_later_updates(connection, token, cost * later_rounds, has_begun=has_begun)
            return spent, reported

    def charge_scores(
        self, token: JobToken, noise: NoisyScores, model: str, drawn: bytes, *, is_test: bool
    ) -> bytes | None:
        """Record a set of noisy scores before it leaves the site, and return the scores that may be sent.

        The ε of all the job's evaluations is spent at once, with its first scores.

        Args:
            token: names job, dataset and budget.
            noise: the job's `evaluation.noise`, with the ε and δ of all its scores.
            model: digest of the evaluated model.
            drawn: the serialised scores, with newly drawn noise.
            is_test: whether they are of the test patients.

        Returns:
            The scores that were recorded first for this model, so that a repetition reveals nothing new. None if the
            job has already sent as many evaluations as that ε covers.

        Raises:
            RefusedError: the dataset's privacy budget would be exceeded, or the ledger cannot be written.
        """
        with self._transaction() as connection:
            query = "SELECT model, released FROM scores WHERE (plan, is_test) = (?, ?)"
            recorded: dict[str, bytes] = dict(connection.execute(query, (token.plan_digest, is_test)))
            if model in recorded or len(recorded) >= noise.releases(is_test=is_test):
                return recorded.get(model) or None  # empty if only the audit log had them
            row = (token.dataset, token.job.uid, token.plan_digest, is_test, model, noise.epsilon, noise.delta, drawn)
            connection.execute("INSERT INTO scores VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)
            _check_patient_budget(connection, _Group.of(token), token.patient_budget, token.job.uid)
            return drawn

    def charge_sent(self, sent: Iterable[SentUpdate | SentScores]) -> None:
        """Record updates and scores that the audit log shows as already sent, even if they exceed a budget."""
        with self._transaction() as connection:
            for record in sent:
                if isinstance(record, SentScores):
                    _insert_sent_scores(connection, record)
                else:
                    _insert_sent_update(connection, record)

    def rename(self, dataset: str, successor: str) -> None:
        """Add the privacy loss that is recorded for `dataset` to its new name, `successor`."""
        names = (dataset, successor)
        with self._transaction() as connection:
            connection.execute("UPDATE OR IGNORE release SET dataset = ?2 WHERE dataset = ?1", names)
            connection.execute("UPDATE OR IGNORE reported SET dataset = ?2 WHERE dataset = ?1", names)
            connection.execute("UPDATE reservations SET dataset = ?2 WHERE dataset = ?1", names)
            connection.execute("UPDATE later_updates SET dataset = ?2 WHERE dataset = ?1", names)
            connection.execute("UPDATE scores SET dataset = ?2 WHERE dataset = ?1", names)
            connection.execute(
                "INSERT INTO answers SELECT ?2, total, squares FROM answers WHERE dataset = ?1 "
                "ON CONFLICT DO UPDATE SET total = total + excluded.total, squares = squares + excluded.squares",
                names,
            )
            connection.execute("DELETE FROM answers WHERE dataset = ?", (dataset,))

    def note(self, name: Note) -> Any:
        """Return the JSON value that is stored in the ledger under `name`; None if there is none."""
        with self._transaction() as connection:
            row = connection.execute("SELECT value FROM notes WHERE name = ?", (name,)).fetchone()
        return json.loads(row[0]) if row else None

    def set_note(self, name: Note, value: object) -> None:
        if value != self.note(name):
            with self._transaction() as connection:
                connection.execute("INSERT OR REPLACE INTO notes VALUES (?, ?)", (name, json.dumps(value)))

    def spent(self, dataset: str, delta: float = DEFAULT_DELTA, same_patients: Sequence[str] = ()) -> float | None:
        """Return the total ε of a dataset's updates from the gateway's filters; None if one had no guarantee.

        The updates of the datasets in `same_patients` count too.
        """
        with self._transaction() as connection:
            return _spent(connection, _Group(dataset, same_patients), delta)

    def reported(self, dataset: str, same_patients: Sequence[str] = (), budget: PatientBudget | None = None) -> float:
        """Return the ε that all jobs on a dataset have cost one patient; 0 if nothing is recorded.

        It comes from the noisy scores that were sent, and from the losses that trainers reported for their training.
        It holds at the δ of `budget`, or else at the sum of the jobs' δ.
        """
        return compose(self.job_losses(dataset, same_patients).values(), budget)[0]

    def reported_delta(self, dataset: str) -> float:
        """Return the δ of differential privacy that all jobs on a dataset together have cost one patient."""
        return compose(self.job_losses(dataset).values())[1]

    def patient_loss(self, token: JobToken) -> tuple[float, float]:
        """Return the (ε, δ) that all jobs have cost one patient of the token's dataset, as its budget counts them."""
        return compose(self.job_losses(token.dataset, token.same_patients).values(), token.patient_budget)

    def job_losses(self, dataset: str, same_patients: Sequence[str] = ()) -> dict[str, JobLoss]:
        """Return what each job has cost one patient so far, by the job's uid."""
        with self._transaction() as connection:
            return _job_losses(connection, _Group(dataset, same_patients))

    def reservations(self, dataset: str, same_patients: Sequence[str] = ()) -> dict[str, JobLoss]:
        """Return what each unfinished job plans to spend in all, by the job's uid."""
        with self._transaction() as connection:
            return _reservations(connection, _Group(dataset, same_patients))

    def has_unbounded_updates(self, dataset: str, same_patients: Sequence[str] = ()) -> bool:
        """Return whether any update was sent without a per-patient ε. If so, `reported` may understate the loss."""
        with self._transaction() as connection:
            return _has_unbounded_updates(connection, _Group(dataset, same_patients))

    def datasets(self) -> list[str]:
        """Return the names of the datasets for which the ledger has any update or noisy scores."""
        query = "SELECT dataset FROM release UNION SELECT dataset FROM scores ORDER BY dataset"
        with self._transaction() as connection:
            return [name for (name,) in connection.execute(query)]

    def updates(self) -> list[tuple[str, int, int, str]]:
        """Return (job uid, attempt, round, digest of the sent file) for every update in the ledger."""
        with self._transaction() as connection:
            ids = [name.rsplit("/", 4) for (name,) in connection.execute("SELECT id FROM release")]
        whole = (parts for parts in ids if len(parts) == 5)  # `charge` takes any id
        return [(job, int(attempt), int(number), released) for job, attempt, number, _, released in whole]

    def scores(self) -> set[tuple[str, bool, str]]:
        """Return (plan digest, whether it is a test, model digest) for every set of noisy scores in the ledger."""
        with self._transaction() as connection:
            rows = connection.execute("SELECT plan, is_test, model FROM scores")
            return {(plan, bool(is_test), model) for plan, is_test, model in rows}

    def updates_of(self, token: JobToken, round_number: int) -> set[str]:
        """Return the digests of the trainer's updates that were charged for a round of a job."""
        query = "SELECT digest FROM reported WHERE (dataset, job, round) = (?, ?, ?)"
        with self._transaction() as connection:
            return {digest for (digest,) in connection.execute(query, (token.dataset, token.job.uid, round_number))}

    def count_releases(self) -> int:
        """Return the number of updates in the ledger. It never decreases, unless the ledger's file is replaced."""
        with self._transaction() as connection:
            return int(connection.execute("SELECT count(*) FROM release").fetchone()[0])

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        try:
            with closing(sqlite3.connect(self._path, timeout=_LOCK_TIMEOUT_S, isolation_level=None)) as connection:
                # EXTRA also syncs the folder: otherwise a power cut could restore the journal, and with it the budget.
                connection.execute("PRAGMA synchronous = EXTRA")
                connection.execute("BEGIN IMMEDIATE")
                try:
                    yield connection
                except BaseException:
                    if connection.in_transaction:  # a full disk has rolled it back already
                        connection.execute("ROLLBACK")
                    raise
                connection.execute("COMMIT")
        except sqlite3.Error as error:
            is_full = getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_FULL
            reason = Reason.STORAGE_FULL if is_full else Reason.FILTER_FAILED
            raise RefusedError(reason, f"privacy ledger {self._path}: {error}") from error


def _select(connection: sqlite3.Connection, query: str, group: _Group) -> Iterator[Any]:
    """Run an SQL query once for each dataset in `group`, with its name as the parameter, and yield all rows."""
    for dataset in sorted({group.dataset, *group.others}):
        yield from connection.execute(query, (dataset,))


def _release_id(job: str, attempt: int, round_number: int, digest: str, released: str) -> str:
    return f"{job}/{attempt}/{round_number}/{digest}/{released}"


def _insert_release(connection: sqlite3.Connection, dataset: str, release: str, cost: Cost | None) -> bool:
    """Insert the privacy cost of an update that is sent to the hub; return False if it was already recorded."""
    parts = cost or Cost()
    row = (dataset, release, cost is not None, parts.pure, parts.gaussian)
    return connection.execute("INSERT OR IGNORE INTO release VALUES (?, ?, ?, ?, ?)", row).rowcount == 1


def _insert_reported(
    connection: sqlite3.Connection, dataset: str, update: tuple[str, int, str], epsilon: float, delta: float
) -> bool:
    """Insert the (ε, δ) that a trainer reported with an update; return False if it was already recorded."""
    # A round that is trained again gets the next version: the number of updates already recorded for it.
    insertion = connection.execute(
        "INSERT OR IGNORE INTO reported SELECT ?1, ?2, ?3, ?4, count(*) AS version, ?5, ?6 FROM reported "
        "WHERE (dataset, job, round) = (?1, ?2, ?3)",
        (dataset, *update, epsilon, delta),
    )
    return insertion.rowcount == 1


def _insert_round_cost(connection: sqlite3.Connection, job: str, round_cost: float | None) -> None:
    if round_cost is not None:
        connection.execute(
            "INSERT INTO round_costs VALUES (?1, ?2) ON CONFLICT DO UPDATE SET gaussian = max(gaussian, ?2)",
            (job, round_cost),
        )


def _insert_sent_scores(connection: sqlite3.Connection, scores: SentScores) -> None:
    # The audit log has no copy of the released bytes.
    row = (scores.dataset, scores.job, scores.plan, scores.is_test, scores.model, *scores.loss, b"")
    connection.execute("INSERT OR IGNORE INTO scores VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)


def _insert_sent_update(connection: sqlite3.Connection, update: SentUpdate) -> None:
    # The audit log has no digest of the trainer's update, so one that was filtered twice counts as two.
    _insert_reported(connection, update.dataset, (update.job, update.round, update.identity), *update.loss)
    _insert_round_cost(connection, update.job, update.round_cost)
    release = _release_id(update.job, update.attempt, update.round, update.identity, update.released)
    _insert_release(connection, update.dataset, release, update.cost)


def _charge(
    connection: sqlite3.Connection, group: _Group, release: str, cost: Cost | None, budget: Budget | None
) -> float | None:
    is_new = _insert_release(connection, group.dataset, release, cost)
    spent = _spent(connection, group, budget.delta if budget else DEFAULT_DELTA)
    if not is_new:
        return spent  # sending the same bytes again reveals nothing new
    if budget is None or budget.epsilon is None:
        return spent

    # Each refusal rolls the transaction back, and with it the row that was just inserted.
    if cost is None:
        detail = "the dataset has a budget, and no filter of this job gives a guarantee"
        raise RefusedError(Reason.BUDGET_SPENT, detail)
    if spent is None:
        detail = "updates without any guarantee left this dataset before it had a budget"
        raise RefusedError(Reason.BUDGET_SPENT, detail)
    if spent > budget.epsilon:
        detail = f"ε would be {spent:.4g}, the budget is {budget.epsilon:.4g}"
        raise RefusedError(Reason.BUDGET_SPENT, detail)
    return spent


def _reserve_later_updates(connection: sqlite3.Connection, token: JobToken, later: Cost, *, has_begun: bool) -> None:
    """Set aside what the filters will cost in a job's remaining rounds, after one of its updates was charged.

    The size of an update can decide its cost, so this is not known when the trainer connects. As in `Ledger.reserve`,
    a job that is running goes on even if it cannot finish.
    """
    if token.budget is None or token.budget.epsilon is None:
        return
    group = _Group.of(token)
    job = token.job.uid
    limit = token.budget.epsilon

    has_reserved_before = False
    reserved = {}
    query = "SELECT job, expires, pure, gaussian FROM later_updates WHERE dataset = ?"
    for holder, expires, pure, gaussian in _select(connection, query, group):
        if holder == job:
            has_reserved_before = True
        if expires > time.time():
            reserved[holder] = Cost(pure, gaussian)
    # A job whose reservation has ended must fit the budget again, like a new one.
    is_running = job in reserved if has_reserved_before else has_begun

    others = sum((cost for holder, cost in reserved.items() if holder != job), Cost())
    so_far = _spent(connection, group, token.budget.delta, others) or 0.0
    at_end = _spent(connection, group, token.budget.delta, others + later) or 0.0
    needed = so_far if is_running else at_end
    if needed > limit:
        context = "" if others == Cost() else "with what unfinished jobs have reserved, "
        detail = f"the job cannot finish: {context}ε would be {at_end:.4g}, the budget is {limit:.4g}"
        raise RefusedError(Reason.BUDGET_SPENT, detail)
    if at_end <= limit or job in reserved:
        row = (job, token.dataset, token.attempt, token.expires.timestamp(), *astuple(later))
        connection.execute("INSERT OR REPLACE INTO later_updates VALUES (?, ?, ?, ?, ?, ?)", row)


def _charge_reported(
    connection: sqlite3.Connection,
    group: _Group,
    update: tuple[str, int, str],
    epsilon: float,
    delta: float,
    budget: PatientBudget | None,
) -> float:
    if _insert_reported(connection, group.dataset, update, epsilon, delta):
        _check_patient_budget(connection, group, budget, job=update[0])
    return compose(_job_losses(connection, group).values(), budget)[0]


def _check_patient_budget(
    connection: sqlite3.Connection, group: _Group, budget: PatientBudget | None, job: str
) -> None:
    if problem := _budget_problem(connection, group, budget, job, JobLoss()):
        raise RefusedError(Reason.BUDGET_SPENT, problem)


def _budget_problem(
    connection: sqlite3.Connection, group: _Group, budget: PatientBudget | None, job: str, planned: JobLoss
) -> str | None:
    """Return why the budget does not cover what was spent, what `job` has `planned`, and other jobs' reservations."""
    if budget is None:
        return None
    if _has_unbounded_updates(connection, group):
        return "the dataset has a patientBudget, and the trainer of this or an earlier job reports no ε"
    reserved = _reservations(connection, group) | {job: planned}
    problem = excess(with_planned(_job_losses(connection, group), reserved), budget)
    if problem and len(reserved) > 1:
        return f"with what unfinished jobs have reserved, {problem}"
    return problem


def _has_unbounded_updates(connection: sqlite3.Connection, group: _Group) -> bool:
    query = "SELECT count(*) FROM reported WHERE dataset = ? AND epsilon = 0"
    return any(count for (count,) in _select(connection, query, group))


def _spent(connection: sqlite3.Connection, group: _Group, delta: float, planned: Cost | None = None) -> float | None:
    """Return the ε of the filters' recorded costs plus `planned`; None if an update has left without a guarantee."""
    query = "SELECT guaranteed, pure, gaussian FROM release WHERE dataset = ?"
    total = planned or Cost()
    for guaranteed, pure, gaussian in _select(connection, query, group):
        if not guaranteed:
            return None
        total += Cost(pure, gaussian)
    migrated = list(_select(connection, "SELECT total, squares FROM answers WHERE dataset = ?", group))
    if not migrated or delta == 0:
        return total.epsilon(delta)
    # Version 1 also bounded these by zero-concentrated DP. Without that bound, migrating would spend budget.
    answers = math.fsum(epsilons for epsilons, _ in migrated)
    squares = math.fsum(squared_epsilons for _, squared_epsilons in migrated)
    rho = (squares + total.gaussian) / 2
    concentrated: float = total.pure - answers + rho + 2 * math.sqrt(-rho * math.log(delta))
    return min(total.epsilon(delta), concentrated)


def _job_losses(connection: sqlite3.Connection, group: _Group) -> dict[str, JobLoss]:
    reports: defaultdict[str, list[ReportedLoss]] = defaultdict(list)
    query = "SELECT job, round, version, epsilon, delta FROM reported WHERE dataset = ? AND epsilon > 0 ORDER BY round"
    for job, *report in _select(connection, query, group):
        reports[job].append(ReportedLoss(*report))
    losses: defaultdict[str, JobLoss] = defaultdict(JobLoss)
    query = "SELECT DISTINCT job, plan, epsilon, delta FROM scores WHERE dataset = ?"
    for job, _, epsilon, delta in _select(connection, query, group):
        losses[job] += JobLoss.of_gaussian(epsilon, delta)
    round_costs = dict(connection.execute("SELECT job, gaussian FROM round_costs"))
    # In one job a patient trains or is held out, and may have the other part in the next job.
    for job, job_reports in reports.items():
        losses[job] = losses[job].at_least(loss_of_training(job_reports, round_costs.get(job)))
    return dict(losses)


def _reservations(connection: sqlite3.Connection, group: _Group) -> dict[str, JobLoss]:
    query = "SELECT job, expires, epsilon, delta, gaussian FROM reservations WHERE dataset = ?"
    now = time.time()
    reservations = {}
    for job, expires, epsilon, delta, gaussian in _select(connection, query, group):
        if expires > now:
            reservations[job] = JobLoss(epsilon, delta, gaussian)
    return reservations
