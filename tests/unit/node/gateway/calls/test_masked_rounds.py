"""A real gateway in rounds of secure aggregation: what leaves it, and what it charges and records first."""

import grpc
import numpy as np
import pytest
from tests.unit.node.factories import SITE
from tests.unit.node.gateway.updates.secure_rounds import PLAN, SHARED, SITES, Connected, Round, Step, leaving

from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.integrity.continuity import find_uncharged
from fedward_node.gateway.limits.disclosure import RULES, Audited
from fedward_protocol.job_token import Budget
from fedward_protocol.plan import GaussianNoise, NormClip, Privacy
from fedward_protocol.reasons import Reason
from fedward_protocol.secure_aggregation import Compaction
from fedward_protocol.wire import federation_pb2 as pb

NOISY = PLAN.model_copy(
    update={"privacy": Privacy(filters=(GaussianNoise(name="gaussianNoise", max_norm=1, multiplier=2),))}
)
ANOTHER = {"b": np.ones((3, 2), "f4")}


@pytest.fixture
def round_(tmp_path, hub):
    return Round(tmp_path / "others", hub.authority)


@pytest.fixture
async def connect(site, round_):
    """Connect a trainer with a plan to the site's gateway."""
    gateway = Connected(site, round_)

    async def connect(plan=PLAN, attempt=1):
        await gateway.disconnect()
        site.plan = round_.plan = plan
        gateway.hello = await gateway.attend(attempt)
        return gateway

    yield connect
    await gateway.disconnect()


def ledger_of(site):
    return Ledger(site.folder / "gateway/ledger.db")


async def test_the_hub_receives_the_mean_and_neither_the_number_of_cases_nor_the_updates_digest(
    site, hub, round_, connect
):
    gateway = await connect()
    submission = gateway.submit()

    mean = await round_.mean()

    np.testing.assert_allclose(mean["w"], round_.plain_mean("w"), atol=1e-5)
    (header,) = hub.headers
    assert gateway.hello.training_cases == 0
    assert (header.samples, header.report.steps, header.report.train_loss) == (0, 0, 0.37)
    assert header.digest == round_.id
    (record,) = site.audit.of("update")
    assert (record["samples"], record["digest"]) == (20, gateway.header.digest.hex())
    assert tuple(record["masked_with"]) == SITES
    assert site.value("gateway_filter_seconds_count") == 1
    assert not submission.done()  # a void sum would need the update again
    assert not [path for path in (site.folder / "gateway/releases").rglob("*") if path.is_file()]


async def test_a_trainer_whose_update_awaits_its_sum_is_shown_as_waiting(site, hub, round_, connect):
    gateway = await connect()
    gateway.submit()
    await round_.ready()
    await gateway.stream.write(pb.SiteMessage(progress=pb.Progress(round=1, stage="submit")))
    await hub.receive("progress")
    job = {"job_namespace": PLAN.job.namespace, "job_name": PLAN.job.name}
    assert site.value("trainer_stage", stage="wait", **job) == 1


async def test_progress_does_not_reveal_the_number_of_training_cases(hub, connect):
    gateway = await connect()
    await gateway.stream.write(pb.SiteMessage(progress=pb.Progress(round=1, stage="train", fraction=1 / 27)))
    assert (await hub.receive("progress")).fraction == 0


async def test_the_audit_log_has_all_that_the_site_reports_before_a_sum(site, round_, connect):
    gateway = await connect()
    gateway.submit()
    await round_.mean()
    round_.compaction = Compaction(unchanged=frozenset("b"))
    assert (await round_.ready()).needs_full_encoding
    await gateway.disconnect()
    gateway = await connect()
    round_.changes[SITE] = {"b": np.full((3, 2), 1e4, "f4")}
    gateway.submit(samples=19)

    ready = await round_.ready()

    *_, compact, last = site.audit.of("ready")
    assert (last["rounded_norm"], last["missing_bits"]) == (ready.length, dict(ready.missing_bits))
    promised = {
        fact for rule in RULES.values() if isinstance(rule, Audited) and rule.event == "ready" for fact in rule.facts
    }
    assert promised <= compact.keys() | last.keys()


async def test_an_abstention_is_audited(site, round_, connect):
    round_.changes[SITE] = {"b": np.full((3, 2), 1e5, "f4")}
    (await connect()).submit()
    await round_.mean(abstaining=[SITE])
    assert site.audit.of("update")[0]["abstaining"] == [SITE]


async def test_a_weight_that_goes_to_another_site_is_audited(site, round_, connect):
    round_.training["south"] = {"has_no_findings": True}
    (await connect()).submit()
    await round_.mean()
    assert [(record["round"], record["summed_by"]) for record in site.audit.of("weight")] == [(1, ["south"])]
    assert round_.weight == pytest.approx(111 * 8 / 7)


async def test_a_policy_that_asks_for_noise_keeps_the_sites_weight_from_the_others(site, round_, connect):
    site.budget = Budget(epsilon=100, delta=1e-5)
    round_.training["south"] = {"has_no_findings": True}
    (await connect(NOISY)).submit()
    await round_.mean()
    assert not site.audit.of("weight")
    assert round_.weight == pytest.approx(111 + 91 / 7)


async def test_a_sum_is_not_repeated_after_the_policy_has_added_a_filter(site, round_, connect):
    (await connect()).submit()
    await round_.mean()
    site.required_filters = (NormClip(name="normClip", max_norm=1.0),)
    (await connect(attempt=2)).submit()
    assert (await round_.ready()).has_changed
    assert await leaving(round_.mean()) == (SITE, Step.KEYS)


async def test_a_noisy_update_that_is_trained_again_while_it_waits_is_charged_once(site, round_, connect):
    (await connect()).submit(epsilon=1.0, delta=1e-5)
    await round_.ready()
    first = round_.updates[SITE]
    round_.changes[SITE] = ANOTHER
    (await connect()).submit(epsilon=1.0, delta=1e-5)

    mean = await round_.mean()

    round_.updates[SITE] = first
    np.testing.assert_allclose(mean["b"], round_.plain_mean("b"), atol=1e-5)
    assert site.audit.of("update")[0]["reported_spent_epsilon"] == 1.0


async def test_with_shared_noise_an_update_is_charged_only_when_it_is_masked(site, round_, connect):
    (await connect(SHARED)).submit(epsilon=1.0, delta=1e-5)
    await round_.ready()
    assert ledger_of(site).count_releases() == 0
    round_.changes[SITE] = ANOTHER
    (await connect(SHARED, attempt=2)).submit(epsilon=1.0, delta=1e-5)

    assert await leaving(round_.mean()) is None
    assert ledger_of(site).count_releases() == 1


# ---------------------------------------------------------------- records come first


async def test_nothing_is_reported_about_an_update_that_exceeds_the_budget(site, hub, round_, connect):
    site.budget = Budget(epsilon=0.1, delta=1e-5)
    gateway = await connect(NOISY)
    hub.send(pb.HubMessage(sum=round_.step(SITE, Step.READY)))

    assert (await gateway.submit()).refusal.reason == Reason.BUDGET_SPENT

    round_.name()
    assert await leaving(round_.ask(SITE, Step.KEYS)) == (SITE, Step.KEYS)
    assert not site.audit.of("ready")


async def test_nothing_is_reported_without_an_audit_record(site, hub, round_, connect):
    gateway = await connect()
    site.audit.is_broken = True
    gateway.submit()
    hub.send(pb.HubMessage(sum=round_.step(SITE, Step.READY)))

    with pytest.raises(grpc.aio.AioRpcError):
        await gateway.stream.read()

    assert hub.received.empty()


async def test_no_masked_update_leaves_without_an_audit_record(site, hub, round_, connect):
    submission = (await connect()).submit()
    await round_.agree(until=Step.SHARES)
    site.audit.is_broken = True
    hub.send(pb.HubMessage(sum=round_.step(SITE, Step.MASK)))

    assert (await submission).refusal.reason == Reason.AUDIT_FAILED
    assert not hub.headers


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_each_sum_is_audited_and_only_another_update_is_charged_again(site, round_, connect, is_replaced):
    gateway = await connect(NOISY)
    gateway.submit()
    await round_.agree()
    if is_replaced:
        round_.changes[SITE] = ANOTHER
    await site.restart()
    (await connect(NOISY)).submit()
    await round_.agree(SITES[:4])
    await round_.agree(SITES[1:])

    first, second, third = site.audit.of("update")
    assert (second["spent_epsilon"] > first["spent_epsilon"]) == is_replaced
    assert third["spent_epsilon"] == second["spent_epsilon"] == ledger_of(site).spent("brats")
    assert ledger_of(site).count_releases() == 1 + is_replaced


@pytest.mark.parametrize("is_summed", [False, True], ids=["void round", "summed"])
async def test_a_ledger_that_is_rebuilt_from_the_log_has_each_reported_update(
    site, round_, connect, tmp_path, is_summed
):
    for attempt, round_.changes[SITE] in ((1, {}), (1, {"b": np.full((3, 2), 1e4, "f4")}), (2, {})):
        # Only after a rejection does a second noisy update replace the first.
        (await connect(NOISY, attempt)).submit(epsilon=1, delta=1e-6, rejections=len(round_.changes[SITE]))
        round_.ranges = [0, 0]
        await round_.ready()
        round_.ranges = [4, 4]
        await (round_.agree() if is_summed else round_.ready())
    records = [{"event": event, "facts": facts} for event, facts in site.audit.records]
    ledger = ledger_of(site)
    rebuilt = Ledger(tmp_path / "rebuilt.db")

    rebuilt.charge_sent(find_uncharged(rebuilt, records))

    assert find_uncharged(ledger, records) == []
    assert rebuilt.count_releases() == ledger.count_releases() == 3
    assert rebuilt.spent("brats") == pytest.approx(ledger.spent("brats"), rel=1e-5)  # the log's ε is rounded up
    assert rebuilt.reported("brats") == ledger.reported("brats") == 2


async def test_a_sum_that_is_repeated_in_a_new_attempt_has_the_same_noise(round_, connect):
    means = []
    for attempt in (1, 2):
        (await connect(NOISY, attempt)).submit()
        means.append((await round_.mean())["w"])

    assert np.array_equal(*means)
    assert np.std(means[0] - round_.plain_mean("w")) == pytest.approx(2 * 20 / 1011, rel=0.1)


# ---------------------------------------------------------------- interruptions


async def test_an_interrupted_upload_is_resumed_with_the_same_bytes(hub, round_, connect):
    gateway = await connect()
    submission = gateway.submit()
    hub.receipts_lost = 1
    await round_.agree()
    with pytest.raises(grpc.aio.AioRpcError):
        await submission
    whole = bytes(hub.stored[round_.id])
    del hub.stored[round_.id][1001:], hub.complete[round_.id]

    gateway.submit()
    await hub.until(lambda: round_.id in hub.complete)

    assert hub.offsets == [0, 1001]
    assert hub.stored[round_.id] == whole


async def test_a_second_update_is_never_sent_under_the_masks_of_the_first(hub, round_, connect):
    gateway = await connect()
    first = gateway.submit()
    await round_.agree()
    round_.changes[SITE] = ANOTHER

    gateway.submit()

    assert (await first).refusal.reason == Reason.ROUND_CLOSED
    assert (await hub.receive("sum")).is_out
    assert await leaving(round_.ask(SITE, Step.REVEAL)) == (SITE, Step.REVEAL)
    assert len(hub.headers) == 1
    np.testing.assert_allclose((await round_.mean())["b"], round_.plain_mean("b"), atol=1e-5)


async def test_a_restarted_gateway_leaves_the_sum_and_joins_the_next(site, round_, connect):
    (await connect()).submit()
    await round_.agree(until=Step.KEYS)
    await site.restart()
    (await connect()).submit()

    assert await leaving(round_.ask(SITE, Step.SHARES)) == (SITE, Step.SHARES)
    np.testing.assert_allclose((await round_.mean())["w"], round_.plain_mean("w"), atol=1e-5)


async def test_the_record_of_a_sum_outlasts_the_job(site, hub, round_, connect):
    gateway = await connect()
    gateway.submit()
    await round_.mean()
    hub.send(pb.HubMessage(finish=pb.Finish()))
    await gateway.stream.read()
    await gateway.stream.done_writing()
    assert await gateway.stream.read() is grpc.aio.EOF
    await site.restart()
    (await connect(attempt=2)).submit()

    assert await leaving(round_.mean(SITES[2:])) == (SITE, Step.KEYS)


@pytest.mark.parametrize("ranges", [[-9, 0], [3]], ids=["too small", "of another model"])
async def test_a_gateway_reports_terms_that_no_round_can_have_as_its_failure(hub, round_, connect, ranges):
    (await connect()).submit()
    round_.ranges = ranges
    hub.send(pb.HubMessage(sum=round_.step(SITE, Step.READY)))
    assert (await hub.receive("failure")).reason == Reason.SECURE_AGGREGATION_FAILED
