"""Updates are filtered, charged to the budget and recorded before they are sent."""

import asyncio
import hashlib
import os
from pathlib import Path

import grpc
import numpy as np
import pytest
from tests.unit.node.factories import refusal_of
from tests.unit.node.gateway.budgets.charges import charge_reported

from fedward_node.gateway.budgets.ledger import Ledger
from fedward_protocol.job_token import Budget, PatientBudget
from fedward_protocol.plan import Evaluation, GaussianNoise, NormClip
from fedward_protocol.reasons import Reason, describe
from fedward_protocol.tensors import read_chunks, read_tensors
from fedward_protocol.wire import federation_pb2 as pb

NOISE = GaussianNoise(name="gaussianNoise", max_norm=1.0, multiplier=4.0)


def changed(header, **fields):
    other = pb.UpdateHeader()
    other.CopyFrom(header)
    other.MergeFrom(pb.UpdateHeader(**fields))
    return other


def releases(tmp_path):
    return list((tmp_path / "gateway" / "releases").glob("*/*"))


@pytest.fixture
async def filtering(filtering_site):
    (await filtering_site.connect()).cancel()
    return filtering_site


@pytest.fixture
def make_private(make_site):
    """Start a site whose plan adds noise, and which has a budget."""

    async def start(epsilon=50.0, **more):
        site = await make_site(filters=(NOISE,), budget=Budget(epsilon=epsilon, delta=1e-5), **more)
        (await site.connect()).cancel()
        return site

    return start


async def test_without_filters_an_update_is_sent_unchanged_recorded_and_counted(connected_site, hub, make_update):
    update = make_update()
    reply = await connected_site.submit(update, compression="zstd")
    assert reply.receipt.digest == update.header.digest
    assert bytes(hub.stored[update.header.digest]) == update.path.read_bytes()
    release = hub.headers[0].release
    assert (list(release.filters), release.meaningful, release.nbytes_in) == ([], False, update.header.nbytes)
    (record,) = connected_site.audit.of("update")
    assert (record["digest"], record["token"]) == (update.header.digest.hex(), "token-1")
    assert record["metrics"] == {"dice": [3.5, 5]}
    assert connected_site.sample("gateway_released_total") == 1
    assert connected_site.sample("gateway_bytes_total", direction="up") > 0
    assert connected_site.sample("trainer_metric", metric="dice") == 0.7


async def test_a_filtered_update_replaces_the_raw_one(make_site, hub, make_update, model, tmp_path):
    site = await make_site(
        filters=(NormClip(name="normClip", max_norm=1.0),), required_filters=(NormClip(name="normClip", max_norm=0.5),)
    )
    (await site.connect()).cancel()
    update = make_update()
    reply = await site.submit(update)
    (digest,) = hub.complete
    assert reply.receipt.digest == digest != update.header.digest
    (tmp_path / "arrived").write_bytes(hub.stored[digest])
    squares = [float(np.sum(values**2)) for values in read_tensors(tmp_path / "arrived").values()]
    assert np.sqrt(sum(squares)) == pytest.approx(0.5, rel=1e-4), "the site's own filters come last"
    assert list(hub.headers[0].release.filters) == ["normClip", "normClip"]
    assert hub.headers[0].report.metrics["dice"].sum == 3.5
    assert site.value("gateway_filter_seconds_count") == 1


async def test_a_private_update_has_its_epsilon(make_private, hub, make_update):
    site = await make_private()
    await site.submit(make_update())
    release = hub.headers[0].release
    assert 0 < release.epsilon <= release.spent_epsilon <= 50
    assert site.audit.of("update")[0]["spent_epsilon"] == release.spent_epsilon
    assert site.value("gateway_spent_epsilon", dataset="brats", unit="update") == release.spent_epsilon
    await site.restart()
    assert site.value("gateway_spent_epsilon", dataset="brats", unit="update") == release.spent_epsilon


def damage(path):
    """Cut off what a power cut may lose."""
    if path.suffix == ".safetensors":
        os.truncate(path, 1000)


@pytest.mark.parametrize("change", [lambda _: None, damage, Path.unlink], ids=["files stay", "damaged", "lost"])
async def test_a_repeated_update_has_the_same_noise_and_is_charged_once(
    make_private, hub, make_update, tmp_path, change
):
    site = await make_private()
    hub.receipts_lost = 1
    assert await refusal_of(site.submit(make_update())) is Reason.HUB_UNREACHABLE
    for path in releases(tmp_path):
        change(path)
    await site.restart()
    first = await site.submit(make_update())
    assert first.WhichOneof("body") == "receipt"
    assert len({(header.digest, header.release.spent_epsilon) for header in hub.headers}) == 1
    sent = len(hub.headers)
    assert await site.submit(make_update()) == first
    assert len(hub.headers) == sent, "after the receipt nothing is sent again"


async def test_two_calls_with_the_same_update_release_it_once(filtering, hub, make_update):
    first, second = await asyncio.gather(filtering.submit(make_update()), filtering.submit(make_update()))
    assert first.receipt.digest == second.receipt.digest
    assert len(hub.stored) == 1


async def test_an_interrupted_upload_to_the_hub_is_resumed(connected_site, hub, make_update):
    hub.fails_after = 2
    update = make_update()
    assert await refusal_of(connected_site.submit(update)) is Reason.HUB_UNREACHABLE
    await connected_site.restart()
    assert (await connected_site.submit(update)).WhichOneof("body") == "receipt"
    assert hub.offsets[-1] > hub.offsets[0] == 0
    assert bytes(hub.stored[update.header.digest]) == update.path.read_bytes()


# ---------------------------------------------------------------- what does not leave


async def refuse_by_audit(site, update):
    site.audit.is_broken = True
    return await site.submit(update)


async def refuse_nan(site, update):
    raw = update.path.read_bytes()[:-4] + np.float32("nan").tobytes()
    update.path.write_bytes(raw)
    update.header.digest = hashlib.sha256(raw).digest()
    return await site.submit(update)


@pytest.mark.parametrize(
    ("submit", "reason"),
    [
        (refuse_by_audit, Reason.AUDIT_FAILED),
        (refuse_nan, Reason.FILTER_FAILED),
        (lambda site, update: site.submit(update, changed(update.header, nbytes=10 << 30)), Reason.TOO_LARGE),
        (lambda site, update: site.submit(update, changed(update.header, digest=bytes(32))), Reason.WRONG_DIGEST),
        (
            lambda site, update: site.submit(update, changed(update.header, job=pb.JobRef(attempt=2))),
            Reason.JOB_TOKEN_MISMATCH,
        ),
    ],
    ids=["audit log fails", "filter fails", "too large", "wrong digest", "other attempt"],
)
async def test_a_failed_update_sends_nothing(filtering, hub, make_update, submit, reason):
    reply = await submit(filtering, make_update())
    assert reply.refusal.reason == reason
    assert (hub.headers, hub.stored) == ([], {})
    assert filtering.sample("gateway_refusals_total", reason=reason.value) == 1
    assert filtering.sample("gateway_released_total") == 0


async def test_without_filters_too_nothing_leaves_before_it_is_recorded(connected_site, hub, make_update):
    update = make_update()
    large = changed(update.header, nbytes=10 << 30)
    assert (await connected_site.submit(update, large)).refusal.reason == Reason.TOO_LARGE
    assert (await refuse_by_audit(connected_site, update)).refusal.reason == Reason.AUDIT_FAILED
    assert hub.headers == []


async def test_an_update_beyond_the_budget_is_refused(make_private, hub, make_update):
    site = await make_private(epsilon=0.001)
    assert (await site.submit(make_update())).refusal.reason == Reason.BUDGET_SPENT
    assert (hub.headers, site.audit.of("update")) == ([], [])


async def test_an_unfiltered_update_with_a_budget_is_refused(make_site, hub, make_update):
    site = await make_site(budget=Budget(epsilon=8.0, delta=1e-5))
    (await site.connect()).cancel()
    assert (await site.submit(make_update())).refusal.reason == Reason.BUDGET_SPENT
    assert (hub.headers, site.audit.of("update")) == ([], [])


async def test_an_update_that_one_budget_refuses_is_not_charged_to_the_other(connected_site, make_update):
    refused = await connected_site.submit(make_update(), budget=Budget(epsilon=1.0, delta=1e-5))
    assert refused.refusal.reason == Reason.BUDGET_SPENT
    update = make_update(2)
    private = changed(update.header, epsilon=1.5, delta=1e-5)
    reply = await connected_site.submit(update, private, patient_budget=PatientBudget(epsilon=2.0))
    assert reply.WhichOneof("body") == "receipt"


@pytest.mark.parametrize(("same_patients", "is_refused"), [((), False), (("all",), True)])
async def test_a_second_dataset_of_the_same_patients_has_no_fresh_budget(
    connected_site, make_update, same_patients, is_refused
):
    charge_reported(Ledger(connected_site.folder / "gateway/ledger.db"), "all", ("earlier", 1, "a"), 1.5, 1e-5, None)
    private = changed((update := make_update()).header, epsilon=1.5, delta=1e-5)
    terms = {"patient_budget": PatientBudget(epsilon=2.0), "same_patients": same_patients}
    reply = await connected_site.submit(update, private, **terms)
    assert (reply.refusal.reason == Reason.BUDGET_SPENT) == is_refused


async def test_the_spent_epsilon_beside_a_shared_budget_is_that_of_all_its_datasets(site):
    charge_reported(Ledger(site.folder / "gateway/ledger.db"), "all", ("earlier", 1, "a"), 1.5, 1e-5, None)
    await site.restart()
    await site.record_policy({"name": "all"}, {"name": "brats", "samePatientsAs": "all"}, patientBudget={"epsilon": 2})
    assert site.value("gateway_spent_epsilon", dataset="brats", unit="patient") == 1.5


async def test_a_restart_does_not_change_the_epsilon_of_a_shared_budget(site):
    charge_reported(Ledger(site.folder / "gateway/ledger.db"), "all", ("earlier", 1, "a"), 1.5, 1e-5, None)
    await site.record_policy({"name": "all"}, {"name": "brats", "samePatientsAs": "all"}, patientBudget={"epsilon": 2})
    await site.restart()
    shown = [site.value(f"gateway_{each}_epsilon", dataset="brats", unit="patient") for each in ("spent", "budget")]
    assert shown == [1.5, 2.0]


async def test_a_plan_can_allow_more_metrics(site, make_update):
    site.plan = site.plan.model_copy(update={"evaluation": Evaluation(max_metrics=100)})
    (await site.connect()).cancel()
    await site.restart()
    update = make_update()
    for number in range(99):
        update.header.report.metrics[f"m{number}"].CopyFrom(pb.MeanMetric(sum=number, count=1))
    assert (await site.submit(update)).WhichOneof("body") == "receipt"
    assert site.sample("trainer_metric", metric="m98") == 98
    update.header.report.metrics["one_more"].count = 1
    assert (await site.submit(update)).refusal.reason == Reason.BAD_METRICS


async def test_no_update_or_metric_of_fewer_cases_than_the_policys_minimum_leaves(connected_site, hub, make_update):
    update = make_update()
    assert (await connected_site.submit(update, min_cases=21)).refusal.reason == Reason.TOO_FEW_CASES
    assert hub.headers == []
    assert (await connected_site.submit(update, min_cases=6)).WhichOneof("body") == "receipt"
    assert (hub.headers[0].samples, dict(hub.headers[0].report.metrics)) == (20, {})


async def test_a_patients_privacy_loss_is_recorded_and_does_not_leave(connected_site, hub, make_update):
    update, budget = make_update(), PatientBudget(epsilon=2.0)
    private = changed(update.header, epsilon=1.5, delta=1e-5)
    refusals = [
        await connected_site.submit(update, patient_budget=budget),
        await connected_site.submit(update, changed(private, epsilon=2.5), patient_budget=budget),
    ]
    reasons = [reply.refusal.reason for reply in refusals]
    assert reasons == [Reason.BUDGET_SPENT] * 2
    assert hub.headers == []
    assert (await connected_site.submit(update, private, patient_budget=budget)).WhichOneof("body") == "receipt"
    assert (hub.headers[0].epsilon, hub.headers[0].delta) == (0, 0)
    (record,) = connected_site.audit.of("update")
    assert (record["reported_epsilon"], record["reported_spent_epsilon"], record["spent_epsilon"]) == (1.5, 1.5, None)
    await connected_site.restart()
    assert connected_site.value("gateway_spent_epsilon", dataset="brats", unit="patient") == 1.5


INVALID_CHUNKS = pytest.mark.parametrize(
    ("chunk", "reason"),
    [
        (pb.Chunk(offset=5, data=b"x"), Reason.WRONG_OFFSET),
        (pb.Chunk(offset=0, data=b""), Reason.TOO_LARGE),
        (pb.Chunk(offset=0, data=bytes((1 << 20) + 1)), Reason.MALFORMED),
        (pb.Chunk(offset=0, data=b"x", compression="patient-smith"), Reason.MALFORMED),
    ],
    ids=["offset", "empty", "too long", "compression"],
)


async def submit_chunk(site, header, chunk):
    call = site.stub().SubmitUpdate(metadata=site.metadata())
    await call.write(pb.UpdatePart(header=header))
    assert (await call.read()).resume_from == 0
    await call.write(pb.UpdatePart(chunk=chunk))
    return await call.read()


@INVALID_CHUNKS
async def test_without_filters_invalid_chunks_do_not_leave(connected_site, hub, make_update, chunk, reason, caplog):
    assert (await submit_chunk(connected_site, make_update().header, chunk)).refusal.reason == reason
    assert not any(hub.stored.values())
    assert "smith" not in caplog.text


@INVALID_CHUNKS
async def test_invalid_chunks_are_refused_and_a_trainers_text_is_not_logged(
    filtering, hub, make_update, chunk, reason, caplog
):
    assert (await submit_chunk(filtering, make_update().header, chunk)).refusal.reason == reason
    assert hub.headers == []
    assert f"refused: {describe(reason)}" in caplog.text
    assert "smith" not in caplog.text


async def test_an_unfiltered_update_with_a_wrong_digest_never_arrives_as_a_whole(connected_site, hub, make_update):
    update = make_update()
    reply = await connected_site.submit(update, changed(update.header, digest=bytes(32)))
    assert reply.refusal.reason == Reason.WRONG_DIGEST
    assert hub.complete == {}
    assert len(hub.stored[bytes(32)]) < update.header.nbytes
    assert [record["reason"] for record in connected_site.audit.of("failure")] == [Reason.WRONG_DIGEST]


async def test_a_refusal_of_the_hub_is_forwarded_unchanged(connected_site, hub, make_update):
    hub.refusal = Reason.ROUND_CLOSED
    refusal = (await connected_site.submit(make_update())).refusal
    assert (refusal.reason, refusal.message) == (Reason.ROUND_CLOSED, "by the test")


async def test_a_trainer_that_disconnects_during_an_upload_starts_again(connected_site, hub, make_update):
    update = make_update()
    call = connected_site.stub().SubmitUpdate(metadata=connected_site.metadata())
    await call.write(pb.UpdatePart(header=update.header))
    assert (await call.read()).resume_from == 0
    with update.path.open("rb") as file:
        await call.write(pb.UpdatePart(chunk=pb.Chunk.FromString(next(read_chunks(file, 0, "none")))))
    call.cancel()
    assert (await connected_site.submit(update)).WhichOneof("body") == "receipt"


# ---------------------------------------------------------------- what is kept


async def test_stored_updates_are_deleted_after_the_round_and_the_job(filtering_site, hub, make_update, tmp_path):
    call = await filtering_site.connect()
    hub.receipts_lost = 1
    await refusal_of(filtering_site.submit(make_update(1, round_number=1)))
    await filtering_site.submit(make_update(2, round_number=2))
    assert {path.name.split("-")[1] for path in releases(tmp_path)} == {"2"}
    hub.send(pb.HubMessage(finish=pb.Finish()))
    assert (await call.read()).WhichOneof("body") == "finish"
    await call.done_writing()
    assert await call.read() is grpc.aio.EOF
    assert releases(tmp_path) == []
