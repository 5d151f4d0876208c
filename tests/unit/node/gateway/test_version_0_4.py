"""A gateway on the state and the audit log in which version 0.4.0 recorded noisy scores and subgroups."""

import shutil

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests import releases
from tests.unit.node.factories import Audit, Site
from tests.unit.node.scoring import noisy_of, released, subgroups_of

from fedward_cli.study.audit_summary import Summary
from fedward_node.gateway.audit_log.audit import read_records, verify
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.integrity.continuity import count_uncharged
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.plan import Plan
from fedward_protocol.wire import federation_pb2 as pb

LISTED = EvaluationLimits(subgroups=("sex",))
WRITE = """
import asyncio, sys
from datetime import UTC, datetime
from pathlib import Path
import numpy as np
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from fedward_node.gateway.audit import AuditLog
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.pki import Authority, Identity, aggregator_name
from tests.unit.node.factories import DAY, FEDERATION, Hub, Site, make_plan
from tests.unit.node.scoring import classified, divided_job, grouped, released, trainers_evaluation

async def main(root):
    now = datetime.now(UTC)
    authority = Authority.create(FEDERATION, now)
    name = aggregator_name("brain", "research", FEDERATION)
    hub = Hub(authority.issue(Identity(FEDERATION, "job", "uid-00000001"), [name], now, DAY))
    await hub.start()
    site = Site(root, authority, hub, Ed25519PrivateKey.generate(), AuditLog(root / "audit"), make_plan())
    await site.start()
    scores = classified(np.linspace(0.1, 0.9, 200), [0] * 100 + [1] * 100)
    sex = ["female", "male"] * 100
    for job, epsilon in (("noisy", 8), ("exact", None)):
        divided_job(site, {"sex": ("female", "male")}, epsilon, classifies=True)
        (root / f"{job}.plan").write_bytes(site.plan.canonical())
        sent = trainers_evaluation(site, grouped(scores, sex=sex), test=True)
        corrected = trainers_evaluation(site, grouped(scores, sex=["male", *sex[1:]]), test=True)
        left = await released(site, sent, evaluation=EvaluationLimits(subgroups=("sex",)))
        for name, message in (("sent", sent), ("corrected", corrected), ("left", left)):
            (root / f"{job}.{name}").write_bytes(message.SerializeToString())
    await site.close()
    await hub.stop()

asyncio.run(main(Path(sys.argv[1])))
"""


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    folder = tmp_path_factory.mktemp("version-0-4")
    releases.run_python("0.4.0", WRITE, folder)
    return folder


@pytest.fixture
async def upgraded(written, tmp_path, hub):
    folder = shutil.copytree(written, tmp_path / "old")
    site = Site(folder, hub.authority, hub, Ed25519PrivateKey.generate(), Audit(), plan_of(written, "noisy"))
    await site.start()
    yield site
    await site.close()


def plan_of(folder, job):
    return Plan.parse((folder / f"{job}.plan").read_bytes())


def evaluations_of(folder, job):
    """Return a trainer's test, the same with one patient in another group, and what left of the first."""
    return [pb.Evaluation.FromString((folder / f"{job}.{name}").read_bytes()) for name in ("sent", "corrected", "left")]


async def test_noisy_scores_leave_again_with_their_first_noise_and_no_second_charge(written, upgraded):
    sent, corrected, left = evaluations_of(written, "noisy")
    assert list(noisy_of(left).classes) == ["malignant"]
    assert [name for name, sums in subgroups_of(left).items() if sums.noisy] == ["female", "male"]

    for evaluation in (sent, corrected):
        assert (await released(upgraded, evaluation, evaluation=LISTED)).summaries == left.summaries
    assert Ledger(upgraded.folder / "gateway/ledger.db").reported("brats") == 8


async def test_exact_subgroups_leave_only_in_the_version_that_has_left(written, upgraded):
    sent, corrected, left = evaluations_of(written, "exact")
    upgraded.plan = plan_of(written, "exact")
    assert [sums.positive.patients for sums in subgroups_of(left).values()] == [50, 50]

    assert not subgroups_of(await released(upgraded, corrected, evaluation=LISTED))
    assert subgroups_of(await released(upgraded, sent, evaluation=LISTED)) == subgroups_of(left)


def test_the_audit_log_tells_noisy_from_exact_scores_and_agrees_with_the_ledger(written, tmp_path):
    records = list(read_records(written / "audit"))
    noisy, exact = Summary(records).periods

    assert verify(written / "audit").is_intact
    assert (noisy.scores, noisy.scores_without_noise, noisy.spent_epsilon_of_patients) == (1, 0, 8)
    assert (exact.scores, exact.scores_without_noise) == (1, 1)
    assert count_uncharged(Ledger(shutil.copy(written / "gateway/ledger.db", tmp_path)), records) == 0
    assert count_uncharged(Ledger(tmp_path / "empty.db"), records) == 1
