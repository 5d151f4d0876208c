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
