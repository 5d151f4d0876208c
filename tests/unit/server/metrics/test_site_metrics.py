"""Metrics of each site."""

from __future__ import annotations

import threading

import pytest
from prometheus_client import generate_latest
from tests.unit.server.metrics.simulated_job import SimulatedJob, release

from fedward_protocol.plan import MOST_METRICS
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb


def test_a_site_that_missed_a_round_lags_and_has_no_share():
    job = SimulatedJob().start()
    job.submit("east")
    job.submit("north")
    job.close()
    assert (job.sample("site_round_lag", site="north"), job.sample("site_weight", site="north")) == (0, 0.5)
    job.submit("east")
    job.close()
    assert (job.sample("site_round_lag", site="north"), job.sample("site_weight", site="north")) == (1, 0)
    assert (job.sample("site_round_lag", site="east"), job.sample("site_weight", site="east")) == (0, 1)


def test_only_a_site_that_does_not_count_towards_the_quorum_is_marked_as_external():
    job = SimulatedJob(external=("east",))
    assert job.sample("site_external", site="east") == 1
    assert job.sample("site_external", site="north") is None


def test_a_sites_stages_are_those_of_its_last_counted_round():
    job = SimulatedJob().start()
    job.submit("east", train_seconds=30.0, release=release(filter_seconds=3.0))
    assert job.sample("site_stage_seconds", site="east", stage="train") is None
    job.close()
    stages = {
        sample.labels["stage"]: sample.value
        for sample in job.families()["fedward_aggregator_site_stage_seconds"].samples
    }
    assert stages == {"fetch": 1, "evaluate": 2, "train": 30, "filter": 3, "submit": 4}
    assert job.sample("site_train_loss", site="east") == 0.5
    job.submit("east", train_loss=float("nan"))
    job.close()
    assert job.sample("site_train_loss", site="east") is None


def test_a_sites_metrics_are_those_of_its_last_closed_round():
    job = SimulatedJob().start()
    job.submit("east", {"dice": (3.0, 10), "nobody_counted": (0.0, 0)})
    assert job.sample("site_metric", site="east", metric="dice") is None
    job.close()
    assert job.sample("site_metric", site="east", metric="dice") == pytest.approx(0.3)
    assert job.sample("site_metric", site="east", metric="nobody_counted") is None
    job.submit("east")
    job.close()
    assert job.sample("site_metric", site="east", metric="dice") == pytest.approx(0.3)


def test_the_number_of_metric_names_is_limited():
    job = SimulatedJob(rounds=70).start()
    shown = set()
    for number in range(70):
        job.submit("east", {f"east-{number}": (3.0, 10)})
        job.submit("north", {f"north-{number}": (3.0, 10), "dice": (float(number), 70)})
        job.close()
        job.restart()
        assert job.sample("metric", metric="dice") == job.sample("site_metric", site="north", metric="dice")
        for family in ("site_metric", "metric"):
            shown |= {sample.labels["metric"] for sample in job.families()[f"fedward_aggregator_{family}"].samples}
    of_both = [f"{site}-{number}" for number in range(70) for site in ("east", "north")]
    assert shown == {"dice", *of_both[: MOST_METRICS - 1]}


@pytest.mark.parametrize(
    ("given", "shown"),
    [
        (release(), 4.5),
        (release(epsilon=0.0), None),
        (release(spent_epsilon=0.0), float("inf")),
        (release(spent_epsilon=float("inf")), None),
        (None, None),
    ],
)
def test_a_privacy_loss_is_shown_only_where_a_mechanism_bounds_it(given, shown):
    job = SimulatedJob().start()
    job.submit("east", release=given)
    job.close()
    assert job.sample("site_spent_epsilon", site="east") == shown


def test_connections_are_read_at_each_scrape():
    job = SimulatedJob().start()
    session = job.connections.of("east").session
    assert (job.sample("site_connected", site="east"), job.sample("site_state", site="east", state="Training")) == (
        1,
        1,
    )
    job.connections.seen("east", job.now + 5)
    job.connections.disconnect(session, job.now + 6)
    assert job.sample("site_connected", site="east") == 0
    assert job.sample("site_state", site="east", state="Training") is None
    assert job.sample("site_state", site="east", state="Lost") == 1
    assert job.sample("site_last_seen_timestamp_seconds", site="east") == job.now + 5
    job.connections.connect("east", job.now + 7)
    assert job.sample("attaches_total", site="east") == 2


def test_a_site_that_never_connected_has_no_last_seen_time():
    job = SimulatedJob()
    assert job.sample("site_last_seen_timestamp_seconds", site="east") is None
    assert job.sample("site_samples", site="east") is None
    job.start()
    assert (job.sample("site_samples", site="east"), job.sample("site_skipped_cases", site="east")) == (40, 2)


def test_counters_start_at_zero():
    job = SimulatedJob()
    for name in ("updates_total", "received_bytes_total", "sent_bytes_total", "sites_lost_total", "attaches_total"):
        assert job.sample(name, site="north") == 0, name


@pytest.mark.parametrize(("reported", "shown"), [(0.25, 0.25), (7.0, 1.0), (-1.0, 0.0), (float("nan"), None)])
def test_reported_progress_is_limited_to_a_ratio(reported, shown):
    job = SimulatedJob().start()
    job.connections.of("east").progress = pb.Progress(round=1, stage="train", fraction=reported)
    assert job.sample("site_progress_ratio", site="east") == shown


def test_a_refused_unknown_client_is_counted_without_a_name():
    job = SimulatedJob()
    job.metrics.refused("east", Reason.TOO_LARGE)
    job.metrics.refused("somebody else", Reason.SITE_NOT_IN_PLAN)
    assert job.sample("refusals_total", site="east", reason="TooLarge") == 1
    assert job.sample("refusals_total", site="", reason="SiteNotInPlan") == 1


def test_metrics_can_be_scraped_from_another_thread():
    job = SimulatedJob(sites=tuple(f"site-{number}" for number in range(20)), rounds=400).start()
    done, errors, pages = threading.Event(), [], []

    def scrape():
        while not done.is_set():
            try:
                pages.append(generate_latest(job.metrics.registry))
            except Exception as error:  # noqa: BLE001 - any error fails the test
                errors.append(error)
                return

    thread = threading.Thread(target=scrape)
    thread.start()
    try:
        while len(pages) < 5 and not errors and job.state.round < 300:
            for site in job.plan.sites:
                job.submit(site, {"dice": (3.0, 10)})
                job.connections.connect(site, job.now)
            job.close()
    finally:
        done.set()
        thread.join()
    assert not errors
    assert len(pages) >= 5


def test_throughput_that_a_hospital_does_not_export_is_absent():
    job = SimulatedJob().start()
    job.connections.of("east").progress = pb.Progress(
        round=1, throughput=pb.Throughput(cases_per_second=1.5, gpu_utilisation=0.75)
    )
    job.connections.of("north").progress = pb.Progress(round=1, throughput=pb.Throughput(cases=7))
    assert [job.sample("site_cases_per_second", site=site) for site in ("east", "north")] == [1.5, None]
    assert [job.sample("site_gpu_utilisation_ratio", site=site) for site in ("east", "north")] == [0.75, None]


def test_a_sites_metrics_come_with_the_round_of_their_model():
    job = SimulatedJob(rounds=5).start()
    for metrics in ({"dice": (3.0, 10)}, {"dice": (4.0, 10)}, {}):
        job.submit("east", metrics)
        job.close()
    assert job.sample("site_metric_round", site="east") == 1
    assert job.sample("site_metric_round", site="north") is None
