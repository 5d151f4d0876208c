"""A gateway starts on the state of an earlier release, and sends nothing twice with other noise."""

import hashlib
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from pydantic import ValidationError
from tests.stored import frozen
from tests.unit.node.conftest import hub, model  # noqa: F401
from tests.unit.node.factories import Audit, Site, Update
from tests.unit.node.scoring import noisy_of, released, subgroups_of
from tests.unit.protocol.job_tokens import KEY, NOW, job_token

from fedward_cli.study.audit_summary import Summary
from fedward_node.gateway.audit_log.audit import read_records, verify
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.integrity.continuity import count_uncharged
from fedward_protocol import job_token as tokens
from fedward_protocol.job_token import Budget, EvaluationLimits
from fedward_protocol.plan import GaussianNoise, Plan, explain_unreadable
from fedward_protocol.wire import federation_pb2 as pb

LISTED = EvaluationLimits(subgroups=("sex",))


@pytest.fixture
def upgraded(tmp_path, hub):  # noqa: F811
    @asynccontextmanager
    async def start(release, plan, *limits):
        folder = frozen.restore("gateway", release, tmp_path / "site")
        plan = Plan.parse((folder / plan).read_bytes())
        site = Site(folder, hub.authority, hub, Ed25519PrivateKey.generate(), Audit(), plan, *limits)
        await site.start()
        try:
            yield site
        finally:
            await site.close()

    return start


async def test_an_update_that_was_filtered_and_charged_leaves_without_a_second_charge(upgraded, hub):  # noqa: F811
    noise = GaussianNoise(name="gaussianNoise", max_norm=1, multiplier=5)
    async with upgraded("0.0-early", "plan.json", (noise,), Budget(epsilon=2, delta=1e-5)) as site:
        weights = (site.folder / "model").read_bytes()
        hub.models[hashlib.sha256(weights).digest()] = weights
        update = Update(site.folder, site.folder / "model", hashlib.sha256(weights).digest(), seed=1)
        update.path = site.folder / "update"
        update.header.digest = hashlib.sha256(update.path.read_bytes()).digest()
        update.header.nbytes = update.path.stat().st_size
        site.gateway.sweep(datetime.now(UTC) + timedelta(hours=12))

        reply = await site.submit(update)

    expected = frozen.expected(site.folder)
    assert reply.receipt.digest.hex() == expected["released"]
    assert hub.headers[0].release.spent_epsilon == pytest.approx(expected["spent"]["brats"])


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ((b'"seed"', b'"novelty"'), "novelty needs a newer release"),
        ((b"FedAvg", b"FedNew"), "aggregation needs a newer release"),
        ((b"}", b""), "damaged"),
    ],
)
def test_a_stored_plan_that_cannot_be_used_is_explained(tmp_path, change, message):
    stored = frozen.restore("gateway", "0.0-early", tmp_path) / "plan.json"
    with pytest.raises(ValidationError) as caught:
        Plan.parse(stored.read_bytes().replace(*change))
    assert message in explain_unreadable(caught.value)


def evaluations_of(folder, job):
    """Return a trainer's test, the same with one patient in another group, and what left of the first."""
    return [pb.Evaluation.FromString((folder / f"{job}.{name}").read_bytes()) for name in ("sent", "corrected", "left")]


async def test_noisy_scores_leave_again_with_their_first_noise_and_no_second_charge(upgraded):
    async with upgraded("0.4.0", "noisy.plan") as site:
        sent, corrected, left = evaluations_of(site.folder, "noisy")
        assert list(noisy_of(left).classes) == ["malignant"]
        assert [name for name, sums in subgroups_of(left).items() if sums.noisy] == ["female", "male"]

        for evaluation in (sent, corrected):
            assert (await released(site, evaluation, evaluation=LISTED)).summaries == left.summaries
    assert Ledger(site.folder / "gateway/ledger.db").reported("brats") == 8


async def test_exact_subgroups_leave_only_in_the_version_that_has_left(upgraded):
    async with upgraded("0.4.0", "exact.plan") as site:
        sent, corrected, left = evaluations_of(site.folder, "exact")
        assert [sums.positive.patients for sums in subgroups_of(left).values()] == [50, 50]

        assert not subgroups_of(await released(site, corrected, evaluation=LISTED))
        assert subgroups_of(await released(site, sent, evaluation=LISTED)) == subgroups_of(left)


def test_the_audit_log_tells_noisy_from_exact_scores_and_agrees_with_the_ledger(tmp_path):
    frozen.restore("gateway", "0.4.0", tmp_path)
    records = list(read_records(tmp_path / "audit"))
    noisy, exact = Summary(records).periods

    assert verify(tmp_path / "audit").is_intact
    assert (noisy.scores, noisy.scores_without_noise, noisy.spent_epsilon_of_patients) == (1, 0, 8)
    assert (exact.scores, exact.scores_without_noise) == (1, 1)
    assert count_uncharged(Ledger(tmp_path / "gateway/ledger.db"), records) == 0
    assert count_uncharged(Ledger(tmp_path / "empty.db"), records) == 1


@pytest.mark.parametrize("release", frozen.samples("job-token"))
def test_a_job_token_is_valid_with_all_its_limits(release, tmp_path):
    frozen.restore("job-token", release, tmp_path)
    token = tokens.verify((tmp_path / "token").read_bytes(), KEY.public_key(), NOW, "north")
    assert token == job_token(**frozen.expected(tmp_path))
