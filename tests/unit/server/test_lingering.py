"""A completed job's aggregator stays up for sites that fetch the model."""

import asyncio

import numpy as np
import pytest
from tests.unit.server.aggregator_bench import REF, Bench, ManualClock, SiteClient

from fedward_protocol.plan import Evaluation, Rounds
from fedward_protocol.tensors import write_tensors
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server.lingering import LINGER_S, wait_for_sites


@pytest.mark.parametrize("comes_back", [True, False])
async def test_a_site_has_a_minute_to_resume_its_transfer(tmp_path, comes_back):
    write_tensors(tmp_path / "initial.safetensors", {"w": np.zeros(12_000_000, "f4")})  # more than buffers hold
    clock = ManualClock()
    bench = Bench(tmp_path, clock, sites=("north",), rounds=Rounds(count=0, quorum=1, deadline_s=60, grace_s=0))
    async with bench.running(), SiteClient(bench) as site:
        await site.attend()
        model = (await site.receive("evaluate")).model
        await site.stream.write(pb.SiteMessage(evaluation=pb.Evaluation(model_digest=model.digest)))
        await site.receive("finish")
        waiting = asyncio.create_task(wait_for_sites(bench.job))
        transfer = site.stub.FetchModel(pb.FetchModelRequest(job=REF, digest=model.digest))
        await transfer.read()
        transfer.cancel()
        site.stream.cancel()
        await bench.until(lambda _: bench.job.connections.away())

        await clock.advance(59)
        await site.attend(attempt=9)  # refused, but gives the aggregator time to react
        assert not waiting.done()
        if comes_back:
            rest = pb.FetchModelRequest(job=REF, digest=model.digest, offset=model.nbytes - 1)
            assert [chunk.data async for chunk in site.stub.FetchModel(rest)] == [b"\0"]
        else:
            await clock.advance(61)
        await waiting


async def test_an_external_site_has_time_to_request_the_model(tmp_path):
    write_tensors(tmp_path / "initial.safetensors", {"w": np.zeros(1, "f4")})
    clock = ManualClock()
    rounds = Rounds(count=1, quorum=1, deadline_s=60, grace_s=0)
    bench = Bench(tmp_path, clock, evaluation=Evaluation(external_sites=("north",)), rounds=rounds)
    async with bench.running(), SiteClient(bench) as site:
        await site.attend()
        waiting = asyncio.create_task(wait_for_sites(bench.job))
        await bench.job.journal.read()  # lets the task begin
        assert not waiting.done()
        await clock.advance(LINGER_S + 1)
        await waiting
