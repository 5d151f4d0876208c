"""With a hospital's clock off by an hour, the hub's times stay correct and errors name the clock."""

from __future__ import annotations

import asyncio
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from hack.kube.waiting import wait_until
from tests.process.hospital import SITE

from fedward_cli.folders.run import locked
from fedward_cli.observation.observe import History, observe
from fedward_cli.records import read_closed, read_rounds

LIBRARY = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)
pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(LIBRARY is None, reason="no libfaketime: apt-get install libfaketime"),
]

HOUR = timedelta(hours=1)
SAMPLE = re.compile(r"^fedward_aggregator_(\w+?)(?:\{.*\})? (\S+)$", re.MULTILINE)


def clock(offset: timedelta) -> dict[str, str]:
    """Return the environment variables that shift a process's clock."""
    return {
        "LD_PRELOAD": str(LIBRARY),
        "FAKETIME": f"{offset.total_seconds():+.0f}",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }


class Observer:
    """Observes the job as `fedward run` does; stores the aggregator's metrics after round 2."""

    def __init__(self, hospital):
        self._hospital = hospital
        self.history = History(hospital.out.out)
        self.page = None

    def follow(self):
        """Observe the job until it ends."""
        plan = self._hospital.attempt.plan
        asyncio.run(observe(self._hospital.aggregator, self._hospital.hub, plan, 1, self._take))

    def _take(self, observation):
        closed = self.history.take(observation)
        if closed and closed.round == 2:
            self.page = self._hospital.page()


@pytest.mark.parametrize("off", [HOUR, pytest.param(-HOUR, marks=pytest.mark.thorough)], ids=["ahead", "behind"])
def test_wrong_clocks_at_a_hospital_do_not_affect_the_hubs_times(hospital, off):
    begun = datetime.now(UTC)
    north = hospital(rounds=3, issued_at=begun - 2 * HOUR)
    north.start(gateway=clock(off), trainer=clock(off))
    with locked(north.out):
        observer = Observer(north)
        observer.follow()
    assert north.completes()
    first, last = begun.timestamp(), datetime.now(UTC).timestamp()
    took = last - first
    assert took < HOUR.total_seconds() / 2, "the test is too slow to detect a wrong clock"

    # The job's history, for `fedward watch` and the report.
    closed, parts = read_closed(north.out.out), read_rounds(north.out.out)
    assert [each.round for each in closed] == [1, 2, 3]
    assert all(first <= each.opened_at <= each.closed_at <= last for each in closed)
    assert all(each.wait_seconds <= took and each.aggregate_seconds <= took for each in closed)
    assert {each.site for each in parts} == {SITE}
    assert all(first <= each.received_at <= last for each in parts)
    assert all(0 <= spent <= took for each in parts for spent in each.seconds.model_dump().values())
    assert all(first <= site.last_seen <= last for site in observer.history.status.sites)

    # The metrics, for Prometheus.
    samples = [(name, float(value)) for name, value in SAMPLE.findall(observer.page)]
    numbers = dict(samples)
    assert numbers["site_round_lag"] == 0
    assert first <= numbers["site_last_seen_timestamp_seconds"] <= last
    seconds = [value for name, value in samples if re.search("(?<!timestamp)_seconds(_sum)?$", name)]
    assert len(seconds) > 5
    assert all(0 <= value <= max(took, 300) for value in seconds)
    # The gateway's log has the wrong time, so its clock was wrong.
    logged_at = datetime.fromisoformat(north.log().split(" ", 1)[0])
    assert abs(logged_at - begun - off) < HOUR / 2


def test_a_gateway_with_a_slow_clock_and_its_trainer_log_a_hint(hospital):
    north = hospital()
    north.start(gateway=clock(-HOUR))
    assert north.trainer.wait() != 0
    for process in (f"gateway-{SITE}", f"trainer-{SITE}"):
        assert "it begins later by this machine's clock, so check the clock" in north.log(process)


def test_a_trainer_with_a_slow_clock_logs_a_hint_and_retries(hospital):
    north = hospital()
    north.start(trainer=clock(-HOUR))
    message = "the server's certificate is not valid yet by this machine's clock; check the clock"
    wait_until("the hint is logged", lambda: north.log(f"trainer-{SITE}"), is_it=lambda log: message in log)
    assert north.trainer.poll() is None
