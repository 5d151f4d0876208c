"""Where the gateway counts a trainer's time."""

from fedward_node.gateway.metrics import Metrics
from fedward_protocol.plan import JobIdentity
from fedward_protocol.wire import federation_pb2 as pb


def test_time_counts_for_the_last_stage_but_not_while_the_trainer_is_away_or_the_clock_is_set_back():
    clock = [0]
    metrics = Metrics("north", lambda: clock[0])
    job = metrics.of(JobIdentity(name="job", namespace="research", uid="0123456789"))
    streams = [{0: "fetch", 3: "train", 13: "submit", 15: "wait"}, {900: "train", 800: "train", 801: "wait"}]
    for reports in streams:
        with job.attending():
            for now, stage in reports.items():
                clock[0] = now
                job.show_progress(pb.Progress(stage=stage))
    (family,) = metrics.stage_seconds.collect()
    seconds = {each.labels["stage"]: each.value for each in family.samples if each.name.endswith("_total")}
    assert seconds == {"fetch": 3, "train": 11, "load": 0, "submit": 2}


def test_the_wait_for_a_secure_sum_does_not_count_as_an_upload():
    clock = [0]
    metrics = Metrics("north", lambda: clock[0])
    job = metrics.of(JobIdentity(name="job", namespace="research", uid="0123456789"))
    job.show_progress(pb.Progress(stage="submit"))
    clock[0] = 2
    with job.awaiting_sum():
        clock[0] = 30
        job.show_progress(pb.Progress(stage="submit"))  # a heartbeat
        clock[0] = 62
    clock[0] = 65
    job.show_progress(pb.Progress(stage="fetch"))
    (family,) = metrics.stage_seconds.collect()
    seconds = {each.labels["stage"]: each.value for each in family.samples if each.name.endswith("_total")}
    assert seconds == {"submit": 5, "wait": 60}
