"""The privacy ledgers of every release keep what was spent and reserved."""

import sqlite3
from contextlib import closing

import pytest
from tests.stored import frozen
from tests.unit.protocol.job_tokens import job_token

from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_protocol.job_token import Budget, PatientBudget
from fedward_protocol.plan import JobIdentity
from fedward_protocol.privacy.composition import JobLoss
from fedward_protocol.reasons import Reason, RefusedError

NEXT = JobIdentity(name="next", namespace="research", uid="uid-of-next")
NO_LOSS = (0, 0)


def execute(path, statement):
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        return connection.execute(statement).fetchall()


def ledger_of(release, folder):
    frozen.restore("ledger", release, folder)
    with closing(sqlite3.connect(folder / "ledger.db")) as connection:
        connection.executescript((folder / "ledger.sql").read_text())
    return Ledger(folder / "ledger.db")


def spent_by_dataset(ledger):
    return {name: ledger.spent(name) for name in ledger.datasets()}


@pytest.mark.parametrize("release", frozen.samples("ledger"))
def test_a_ledger_keeps_what_was_spent_and_enforces_both_budgets(release, tmp_path):
    ledger = ledger_of(release, tmp_path)
    spent = frozen.expected(tmp_path)["spent"]
    assert spent_by_dataset(ledger) == pytest.approx(spent)
    assert ledger.reported("brats") == frozen.expected(tmp_path)["reported"] == 3

    token = job_token(budget=Budget(epsilon=spent["brats"] + 0.5, delta=1e-5))
    again = ledger.charge_update(token, 1, "00", "00", Cost(pure=1), (1, 1e-6))
    assert again == pytest.approx((spent["brats"], 3)), "an update is charged once"

    with pytest.raises(RefusedError) as of_updates:
        ledger.charge_update(token, 4, "00", "00", Cost(pure=1), (3, 1e-6))
    assert of_updates.value.reason is Reason.BUDGET_SPENT

    later = job_token(job=NEXT, budget=None, patient_budget=PatientBudget(epsilon=3.5))
    with pytest.raises(RefusedError) as of_patients:
        ledger.charge_update(later, 1, "00", "00", None, (1, 1e-6))
    assert of_patients.value.reason is Reason.BUDGET_SPENT


@pytest.mark.parametrize("release", frozen.samples("ledger")[frozen.samples("ledger").index("0.7.0") :])
def test_a_reserved_budget_is_kept_from_other_jobs_until_its_job_ends(release, tmp_path):
    ledger = ledger_of(release, tmp_path)
    first = job_token()
    other = job_token(job=NEXT, patient_budget=PatientBudget(epsilon=8))
    assert ledger.reservations("brats") == {first.job.uid: JobLoss(5, 1e-6, None)}

    with pytest.raises(RefusedError) as refused:
        ledger.reserve(other, JobLoss(4, 1e-6, None))
    assert refused.value.reason is Reason.BUDGET_SPENT

    ledger.end_reservation(first.job.uid, first.attempt)
    ledger.reserve(other, JobLoss(4, 1e-6, None))


@pytest.fixture
def version_1(tmp_path):
    return frozen.restore("gateway", "0.0-early", tmp_path) / "gateway/ledger.db"


def test_a_ledger_of_version_1_keeps_what_each_dataset_has_spent(version_1, tmp_path):
    spent = frozen.expected(tmp_path)["spent"]
    for _ in range(2):
        ledger = Ledger(version_1)
        assert spent_by_dataset(ledger) == pytest.approx(spent)

    token = job_token(dataset="many", budget=Budget(epsilon=spent["many"] + 1.5, delta=1e-5))
    total, _ = ledger.charge_update(token, 1, "00", "00", Cost(pure=1), NO_LOSS)
    assert total == pytest.approx(spent["many"] + 1)
    with pytest.raises(RefusedError, match="ε would be"):
        ledger.charge_update(token, 2, "00", "00", Cost(pure=1), NO_LOSS)

    private = job_token(dataset="unfiltered", budget=None, patient_budget=PatientBudget(epsilon=8))
    with pytest.raises(RefusedError, match="earlier job reports no ε"):
        ledger.charge_update(private, 1, "00", "00", None, (1, 1e-5))


def test_a_migration_that_fails_halfway_changes_nothing(version_1):
    execute(version_1, "CREATE TABLE reported (unusable)")
    before = execute(version_1, "SELECT * FROM release")

    with pytest.raises(RefusedError):
        Ledger(version_1)

    assert execute(version_1, "SELECT * FROM release") == before
    assert execute(version_1, "PRAGMA user_version") == [(1,)]


def test_a_newer_ledger_is_refused(tmp_path):
    execute(tmp_path / "ledger.db", "PRAGMA user_version = 99")
    with pytest.raises(RefusedError, match="run the newer release, and do not delete"):
        Ledger(tmp_path / "ledger.db")
