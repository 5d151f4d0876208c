"""The gateway keeps the model of a completed job."""

import asyncio
import hashlib
import shutil
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from tests.unit.node.factories import DAY, MIB, refusal_of
from tests.unit.node.gateway.calls.deliveries import (
    WEIGHTS,
    announce,
    complete,
    files,
    hand_over,
    read_finish,
    receipts,
    reference,
)

from fedward_cli.folders.grid_channel import read_grid_channel
from fedward_cli.folders.site_copy import write_folder
from fedward_cli.models.stores import open_store
from fedward_node.gateway.calls import delivery
from fedward_node.trainer.handover import Handover
from fedward_protocol.backoff import Backoff
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb


def limit_disk(monkeypatch, total_mib, free_mib):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=total_mib * MIB, free=free_mib() * MIB))


async def test_the_model_is_kept_once_and_outlives_its_job(site, hub):
    await complete(site)
    assert files(site)["model.safetensors"] == WEIGHTS
    await site.restart()
    await complete(site)
    site.gateway.sweep(datetime.now(UTC) + 100 * DAY)

    assert (files(site)["model.safetensors"], files(site)["plan.json"]) == (WEIGHTS, site.plan.canonical())
    (record,) = site.audit.of("model_received")
    assert (record["digest"], record["round"]) == (hashlib.sha256(WEIGHTS).hexdigest(), 2)
    assert hub.fetches == [0]


async def test_a_broken_transfer_goes_on_without_the_trainer(site, hub):
    hub.fetch_fails_after = 2
    announce(site)
    call = await site.connect()
    await hub.until(lambda: hub.fetches)
    call.cancel()
    await hub.until(lambda: len(hub.fetches) == 2)
    await complete(site)
    assert files(site)["model.safetensors"] == WEIGHTS
    assert hub.fetches[1] > 0


async def test_the_trainer_finishes_and_keeps_its_files_when_the_hub_ends_during_the_transfer(site, hub, monkeypatch):
    requested = asyncio.Event()

    async def stall(request, context):
        requested.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(delivery, "PATIENCE_S", 0)
    await hub.stop()
    hub.FetchModel = stall
    await hub.start()
    announce(site)
    call = await site.connect()
    await requested.wait()
    await hub.stop()
    await read_finish(call)
    await hand_over(site, "scores.json", b"{}")
    assert files(site).keys() == {"receipt.json", "plan.json", "scores.json"}
    assert receipts(site)[0].problem == Reason.HUB_UNREACHABLE


@pytest.mark.parametrize(
    ("served", "reason"),
    [(b"weigths", Reason.WRONG_DIGEST), (b"weigh", Reason.WRONG_DIGEST), (b"weights!", Reason.TOO_LARGE)],
)
async def test_other_bytes_are_not_kept_and_displace_no_model(site, served, reason):
    await complete(site, "uid-earlier", keep_models=1)
    await complete(site, content=b"weights", served=served, keep_models=1)
    assert files(site).keys() == {"receipt.json", "plan.json"}
    assert [each.problem for each in receipts(site)] == [reason, ""]
    assert [each["reason"] for each in site.audit.of("model_missed")] == [reason]


async def test_a_job_cannot_replace_its_model(site):
    await complete(site, content=b"first")
    finish = await complete(site, content=b"second")
    assert files(site)["model.safetensors"] == b"first"
    assert not finish.kept_files


async def test_the_policy_sets_how_many_are_kept(site, hub):
    for uid in ("uid-one-", "uid-two-", "uid-three"):
        await complete(site, uid, uid.encode(), keep_models=2)
    await complete(site, "uid-four", keep_models=0)
    assert [each.job.uid for each in receipts(site)] == ["uid-three", "uid-two-"]
    assert [each["digest"] for each in site.audit.of("model_removed")] == [hashlib.sha256(b"uid-one-").hexdigest()]
    assert len(hub.fetches) == 3


async def test_no_model_is_deleted_unless_the_policy_sets_a_number(site):
    for number in range(11):
        await complete(site, f"uid-{number:04}")
    assert len(receipts(site)) == 11
    assert not site.audit.of("model_removed")


async def test_the_jobs_of_one_namespace_displace_no_model_of_another(site):
    await complete(site, "uid-heart", keep_models=1)
    (first,) = receipts(site)
    of_other_team = first.model_copy(update={"job": first.job.model_copy(update={"namespace": "heart"})})
    of_other_team.write(site.folder / "gateway/models" / first.plan_digest)
    for uid in ("uid-liver-1", "uid-liver-2"):
        await complete(site, uid, keep_models=1)
    assert [each.job.uid for each in receipts(site)] == ["uid-liver-2", "uid-heart"]


async def test_nothing_is_received_without_an_audit_record(site, hub):
    call = await site.connect()
    site.audit.is_broken = True
    announce(site)
    hub.send(hub.instruction)
    await read_finish(call)
    assert "model.safetensors" not in files(site)


async def test_models_take_half_of_the_volume_at_most(site, monkeypatch):
    limit_disk(monkeypatch, 10, lambda: 7)
    await complete(site, "uid-first")
    await complete(site, "uid-second")
    assert receipts(site)[0].problem == Reason.STORAGE_FULL
    await complete(site, "uid-third", keep_models=1)
    assert files(site)["model.safetensors"] == WEIGHTS


async def test_a_transfer_gives_way_when_others_fill_the_disk(site, hub, monkeypatch):
    limit_disk(monkeypatch, 100, lambda: 25.5 if hub.fetches else 90)
    await complete(site)
    assert files(site).keys() == {"receipt.json", "plan.json"}
    assert receipts(site)[0].problem == Reason.STORAGE_FULL


async def test_a_trainer_adds_only_the_files_that_job_and_policy_allow(site):
    assert await refusal_of(hand_over(site, "scores.json", b"{}")) is Reason.MODEL_UNKNOWN
    assert set((await complete(site)).kept_files) == {"scores.json", "grid.json"}
    before = files(site)
    for name in ("model.safetensors", "../scores.json", "local.safetensors", "cases.csv"):
        assert await refusal_of(hand_over(site, name, b"x")) is Reason.MALFORMED
    assert await refusal_of(hand_over(site, "scores.json", b"{}", WEIGHTS)) is Reason.TOO_LARGE
    assert await refusal_of(hand_over(site, "scores.json", b"{}", b"[]")) is Reason.WRONG_DIGEST
    assert files(site) == before
    for table in (b"first", b"second"):
        await hand_over(site, "cases.csv", table, keep_case_scores=True)
    assert files(site)["cases.csv"] == b"first"


async def test_a_refusal_reaches_a_client_that_is_still_writing(site):
    parts = [pb.OwnFilePart(name="scores.json", file=reference(WEIGHTS))]
    parts += [pb.OwnFilePart(chunk=pb.Chunk(data=bytes(MIB)))] * 30
    stub = site.stub()
    for _ in range(20):  # a plain `grpc.aio` channel loses the reason only in some calls
        assert await refusal_of(stub.KeepFile(iter(parts), metadata=site.metadata())) is Reason.MODEL_UNKNOWN


async def test_a_hospitals_copy_knows_the_grid_of_its_training_scans(site, tmp_path):
    (tmp_path / "scans").mkdir()
    (tmp_path / "scans/dataset.json").write_text('{"resampleTo": "t2w"}')
    client = SimpleNamespace(
        read_token=site.metadata, keep_file=lambda token, parts: site.stub().KeepFile(parts, metadata=token)
    )
    handover = Handover(client, tmp_path, Backoff(first=0.1, cap=0.1), tmp_path / "scans")

    await handover.run(await complete(site), {}, None)

    write_folder(open_store(None, site.folder / "gateway"), receipts(site)[0], tmp_path / "copy")
    assert read_grid_channel(tmp_path / "copy") == "t2w"
