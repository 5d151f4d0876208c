"""A linear head that no score selects ends with its middle penalty, whatever the plan expected."""

import pytest
from tests.unit.server.aggregator_bench import Bench, ManualClock, attending, update
from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward_protocol.plan import Rounds, Training
from fedward_protocol.scores.overall import WITHHELD


async def test_the_aggregator_keeps_the_model_of_the_middle_penalty(tmp_path, initial):
    rounds = Rounds(count=6, quorum=3, deadline_s=100, grace_s=10)
    bench = Bench(tmp_path, ManualClock(), rounds=rounds, training=Training(penalties=(10, 1, 0.1)))
    data = update(tmp_path)
    async with bench.running(), attending(bench) as sites:
        for _ in range(rounds.count):
            for site in sites:
                await site.submit(site.header(await site.receive("train"), data), data)
        await bench.until(lambda state: state.latest.round == 6)
    async with bench.running():
        assert bench.job.state.best.round == 4
        assert bench.job.models.path(4).exists()


@pytest.mark.parametrize(
    ("later", "best"),
    [
        pytest.param([{}, {}], 1, id="no score"),
        pytest.param([{"auc": (0.9, 1)}, {}], 2, id="a late score selects"),
        pytest.param([{"auc": (0.9, 1)}, {WITHHELD: (1, 1)}], 1, id="the scores cease after a withdrawal"),
    ],
)
def test_only_a_score_displaces_the_fallback(later, best):
    job = SimulatedJob(sites=("east",), rounds=4, metric="auc").start()
    job.submit("east")
    job.close(is_fallback=True)
    for metrics in ({}, *later):
        job.submit("east", metrics)
        job.close()
    assert job.state.best.round == best
