"""A result that the journal had no room for."""

import resource

import grpc
from tests.unit.server.aggregator_bench import Bench, ManualClock, SiteClient

from fedward_protocol.plan import Rounds
from fedward_protocol.wire import federation_pb2 as pb


async def test_an_evaluation_that_cannot_be_recorded_is_requested_again(tmp_path, initial):
    rounds = Rounds(count=0, quorum=1, deadline_s=60, grace_s=0)
    bench = Bench(tmp_path, ManualClock(), sites=("north",), rounds=rounds)
    async with bench.running(), SiteClient(bench) as north:
        await north.attend()
        model = (await north.receive("evaluate")).model
        evaluation = pb.SiteMessage(evaluation=pb.Evaluation(model_digest=model.digest))
        soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, ((tmp_path / "journal.db-wal").stat().st_size, hard))
        try:
            await north.stream.write(evaluation)
            assert await north.stream.read() is grpc.aio.EOF
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
        await north.attend()
        assert (await north.receive("evaluate")).model == model
        await north.stream.write(evaluation)
        assert (await north.receive("finish")).model == model
