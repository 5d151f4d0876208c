"""A running aggregator waits for a test that advances, and gives up one that hangs."""

import numpy as np
from tests.unit.server.aggregator_bench import Bench, ManualClock, SiteClient

from fedward_protocol.plan import Data, Rounds
from fedward_protocol.tensors import write_tensors
from fedward_protocol.wire import federation_pb2 as pb


async def test_a_test_outlasts_its_deadline_only_while_it_advances(tmp_path):
    write_tensors(tmp_path / "initial.safetensors", {"w": np.zeros(1, "f4")})
    rounds = Rounds(count=0, quorum=1, deadline_s=10, grace_s=0)
    data = Data(dataset="brats", test_fraction=0.2)
    bench = Bench(tmp_path, ManualClock(), sites=("north",), rounds=rounds, data=data)
    async with bench.running(), SiteClient(bench) as site:
        await site.attend()
        model = (await site.receive("evaluate")).model
        await site.stream.write(pb.SiteMessage(evaluation=pb.Evaluation(model_digest=model.digest)))
        assert (await site.receive("evaluate")).test
        opened_at = bench.clock.now()
        for advances in [True] * 10 + [False] * 2:
            await bench.clock.advance(5)
            await site.heartbeat(pb.SiteMessage(progress=pb.Progress(stage="evaluate", advances=advances)))
        await site.receive("finish")
        assert bench.job.state.last_event_at == opened_at + 60
