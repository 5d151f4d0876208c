"""The aggregator keeps each site's numbers of patients for the report."""

from tests.unit.server.aggregator_bench import Bench, ManualClock, SiteClient

from fedward_protocol.plan import Model, Network
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.messages import job_status


async def test_the_counts_of_the_start_outlast_a_restart_and_a_hello_without_them(tmp_path):
    sent = {"training": pb.PatientCounts(patients=9, by_row={0: 0, 1: 9})}
    bench = Bench(tmp_path, ManualClock(), model=Model(network=Network()))
    for cases, patients in ((9, sent), (8, {})):
        async with bench.running(), SiteClient(bench) as north:
            await north.attend(cases, patients=patients)
    async with bench.running():
        await bench.job.record(lambda _, now: events.JobFailed(at=now, reason=Reason.TRAINING_FAILED, message=""))
        status = job_status(bench.job.state, bench.job.connections, bench.clock.now())
    (site,) = (each for each in status.sites if each.name == "north")
    assert (site.training_cases, dict(site.patients)) == (8, sent)
