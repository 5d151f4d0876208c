"""What keeps the aggregator usable with a hundred sites."""

import asyncio

import pytest
from tests.unit.server.aggregator_bench import update_arrived
from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward_protocol.plan import Evaluation
from fedward_server import events
from fedward_server.journal import Journal
from fedward_server.messages import job_status
from fedward_server.slots import Slots


def test_status_and_scrape_stay_within_the_limits_of_grpc_and_prometheus_and_keep_the_score():
    names = [f"dice_{number:03}".ljust(64, "x") for number in range(540)]
    job = SimulatedJob(tuple(f"site-{number:03}" for number in range(100)))
    job.plan = job.plan.model_copy(update={"evaluation": Evaluation(metric=names[-1], max_metrics=len(names))})
    job.restart()
    job.start()
    for site in job.plan.sites:
        job.submit(site, dict.fromkeys(names, (8.0, 10)))
    job.close()

    status = job_status(job.state, job.connections, job.now)
    assert status.ByteSize() < 4 << 20
    assert len(status.metrics) == len(names)
    assert all(names[-1] in site.metrics for site in status.sites)
    assert sum(len(family.samples) for family in job.metrics.registry.collect()) < 30_000
    assert job.sample("site_metric", site="site-099", metric=names[-1]) == 0.8


@pytest.mark.parametrize("count", [0, 64, 100])
async def test_the_pages_of_a_journal_hold_each_event_once(tmp_path, count):
    written = [update_arrived(round=number + 1) for number in range(count)]
    async with Journal(tmp_path / "journal.db") as journal:
        await journal.open()
        await journal.append(*written)
        assert [event async for _, page in journal.pages() for event in page] == written


@pytest.mark.parametrize(
    ("link_s", "disk_s", "at_once"),
    [(0.4, 0.002, 5), (0.005, 0.0, 2), (0.1, 0.4, 2)],
    ids=["slow links", "fast links", "a slow disk"],
)
async def test_more_transfers_run_only_while_they_wait_for_their_links(link_s, disk_s, at_once):
    now = 0.0
    running = []
    slots = Slots(fast=2, slow=3, clock=lambda: now)

    async def transfer():
        nonlocal now
        async with slots.take() as slot:
            running.append(slot)
            for _ in range(200):
                with slot.waiting_for_link():
                    now += link_s
                now += disk_s
            counts.append(len(running))
            await asyncio.sleep(0)
            running.remove(slot)

    for _ in range(2):  # the second time shows that all places were returned
        counts = []
        await asyncio.gather(*(transfer() for _ in range(10)))
        assert max(counts) == at_once


def test_a_site_that_leaves_after_the_end_is_not_lost():
    job = SimulatedJob(("east", "north"), rounds=1).start()
    job.connections.disconnect(job.connections.of("east").session, job.now)
    job.submit("north")
    job.close()
    job.record(events.JobCompleted, missing=("east",))
    job.connections.disconnect(job.connections.of("north").session, job.now + 0.01)

    assert [site.state for site in job_status(job.state, job.connections, job.now).sites] == ["Lost", "Attending"]
