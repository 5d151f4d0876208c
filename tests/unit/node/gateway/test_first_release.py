"""A gateway with state and tokens that the code of the first release wrote."""

import hashlib
import json
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from datetime import UTC, datetime, timedelta

import grpc
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from pydantic import ValidationError
from tests import releases
from tests.unit.node.factories import SITE, Audit, Site, Update

from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_protocol import job_token, rpc
from fedward_protocol.job_token import Budget, PatientBudget
from fedward_protocol.plan import Plan, explain_unreadable
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb

KEY = Ed25519PrivateKey.from_private_bytes(bytes(32))
WRITE = """
import asyncio, json, shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path
import numpy as np
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from safetensors.numpy import save_file
from fedward_node.gateway import accounting, ledger, plans, randomness, releases
from fedward_protocol import plan, work_order
from fedward_protocol.tensors.file import TensorFile
from fedward_protocol.tensors.update import encode_update

job = dict(federation="north.example", job=dict(name="brain", namespace="research", uid="uid-00000001"))
made = plan.Plan(
    **job, sites=["mercy"], model=dict(network={}), data=dict(dataset="brats"),
    rounds=dict(count=3, quorum=1, deadline_s=60, grace_s=0),
)
Path("plan.json").write_bytes(made.canonical())
now = datetime.now(UTC)
for name, days in (("expired", -1), ("token", 1)):
    order = work_order.WorkOrder(
        **job, order_id="first", attempt=1, site="mercy", dataset="brats", plan_digest=made.digest().hex(),
        aggregator="127.0.0.1:1", aggregator_name="hub", exports=["casesPerSecond", "gpuUtilisation"],
        floor=[dict(name="gaussianNoise", max_norm=1, multiplier=5)], budget=dict(epsilon=2, delta=1e-5),
        not_before=now - timedelta(days=2), expires=now + timedelta(days=days),
    )
    Path(name).write_bytes(work_order.sign(order, Ed25519PrivateKey.from_private_bytes(bytes(32))))
state = Path("gateway")
(state / "plans").mkdir(parents=True)
plans.Plans(state / "plans").learn(order, made.canonical())

save_file({"w": np.ones(100, "f4")}, "model")
model = TensorFile.open(Path("model"))
raw = encode_update(Path("update"), model, model.layout, "fp32").digest
source = releases.Source(made.job.uid, 1, 1, raw, order.floor, "fp32")
stored = releases.Releases(state / "releases", randomness.Randomness.kept(state / "noise.key"), print)
with stored.spool(source) as path:
    shutil.copy("update", path)
ready = asyncio.run(stored.make(source, path, model.layout))

book = ledger.Ledger(state / "ledger.db")
book.charge("brats", ledger.ReleaseKey(made.job.uid, 1, 1, raw, bytes.fromhex(ready.digest)), ready.cost, None)
many, few = accounting.sparse_vector(10_000, 0.1, 1e-5, 1e-3), accounting.sparse_vector(2, 0.1, 0.2, 0.3)
costs = {"many": [many, many], "few": [few], "mixed": [many, ready.cost], "unfiltered": [ready.cost, None]}
for dataset, charges in costs.items():
    for number, cost in enumerate(charges):
        book.charge(dataset, ledger.ReleaseKey("earlier", 1, number, raw, raw), cost, None)
Path("spent.json").write_text(json.dumps({name: book.spent(name, 1e-5).epsilon for name in book.datasets()}))
Path("released").write_text(ready.digest)
"""


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    folder = tmp_path_factory.mktemp("first-release")
    subprocess.run([sys.executable, "-c", WRITE], env=releases.environment("91788e6"), cwd=folder, check=True)
    return folder


@pytest.fixture
def old(written, tmp_path):
    return shutil.copytree(written, tmp_path / "old")


@pytest.fixture
def token(old):
    return job_token.verify((old / "token").read_bytes(), KEY.public_key(), datetime.now(UTC), SITE)


@pytest.fixture
async def upgraded(old, hub, token):
    plan = Plan.parse((old / "plan.json").read_bytes())
    site = Site(old, hub.authority, hub, KEY, Audit(), plan, token.required_filters, token.budget)
    await site.start()
    yield site
    await site.close()


def execute(path, statement):
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        return connection.execute(statement).fetchall()


def test_the_ledger_keeps_what_each_dataset_has_spent(old):
    expected = json.loads((old / "spent.json").read_text())
    for _ in range(2):
        ledger = Ledger(old / "gateway/ledger.db")
        assert {name: ledger.spent(name) for name in ledger.datasets()} == pytest.approx(expected)
    budget = Budget(epsilon=expected["many"] + 1.5, delta=1e-5)
    assert ledger.charge("many", "next", Cost(pure=1), budget) == pytest.approx(expected["many"] + 1)
    with pytest.raises(RefusedError, match="ε would be"):
        ledger.charge("many", "last", Cost(pure=1), budget)
    with pytest.raises(RefusedError, match="earlier job reports no ε"):
        ledger.charge_reported("unfiltered", ("new", 1, "00"), 1.0, 1e-5, PatientBudget(epsilon=8))


def test_a_migration_that_fails_halfway_changes_nothing(old):
    path = old / "gateway/ledger.db"
    execute(path, "CREATE TABLE reported (unusable)")
    before = execute(path, "SELECT * FROM release")
    with pytest.raises(RefusedError):
        Ledger(path)
    assert execute(path, "SELECT * FROM release") == before
    assert execute(path, "PRAGMA user_version") == [(1,)]


def test_a_newer_ledger_is_refused(tmp_path):
    execute(tmp_path / "ledger.db", "PRAGMA user_version = 99")
    with pytest.raises(RefusedError, match="run the newer release, and do not delete"):
        Ledger(tmp_path / "ledger.db")


def test_a_token_keeps_its_filters_and_budget(old, token):
    assert [each.multiplier for each in token.required_filters] == [5]
    assert (token.token_id, token.budget.epsilon, token.exports) == ("first", 2, ("casesPerSecond", "gpuUtilisation"))
    assert job_token.read((old / "token").read_bytes()).site == SITE


@pytest.mark.parametrize("change", [(b'"order"', b'"token"'), (b"brats", b"other")])
def test_a_changed_token_is_refused(old, change):
    with pytest.raises(RefusedError) as refused:
        job_token.verify((old / "token").read_bytes().replace(*change), KEY.public_key(), datetime.now(UTC), SITE)
    assert refused.value.reason is Reason.JOB_TOKEN_FORGED


async def test_its_trainers_get_the_code_on_which_they_read_a_renewed_token(old, upgraded):
    metadata = (("fedward-work-order-bin", (old / "expired").read_bytes()),)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await upgraded.stub().FetchModel(pb.FetchModelRequest(), metadata=metadata).read()
    assert caught.value.trailing_metadata()["fedward-reason"] == "WorkOrderExpired"
    assert rpc.from_rpc_error(caught.value).reason is Reason.JOB_TOKEN_EXPIRED


async def test_an_update_that_was_filtered_and_charged_leaves_without_a_second_charge(old, upgraded, hub):
    model = (old / "model").read_bytes()
    hub.models[hashlib.sha256(model).digest()] = model
    update = Update(old, old / "model", hashlib.sha256(model).digest(), seed=1)
    update.path = old / "update"
    update.header.digest = hashlib.sha256(update.path.read_bytes()).digest()
    update.header.nbytes = update.path.stat().st_size
    upgraded.gateway.sweep(datetime.now(UTC) + timedelta(hours=12))

    assert (await upgraded.submit(update)).receipt.digest.hex() == (old / "released").read_text()
    assert hub.headers[0].release.spent_epsilon == pytest.approx(json.loads((old / "spent.json").read_text())["brats"])


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ((b'"seed"', b'"novelty"'), "novelty needs a newer release"),
        ((b"FedAvg", b"FedNew"), "aggregation needs a newer release"),
        ((b"}", b""), "damaged"),
    ],
)
def test_a_plan_that_cannot_be_used_is_explained(old, change, message):
    with pytest.raises(ValidationError) as caught:
        Plan.parse((old / "plan.json").read_bytes().replace(*change))
    assert message in explain_unreadable(caught.value)
