"""Metrics of trainers, and which of them are exported to the hub."""

import math
from datetime import UTC, datetime

import grpc
import pytest

from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.limits import egress
from fedward_node.gateway.metrics import RECONNECT_S, Metrics
from fedward_protocol.plan import MOST_METRICS, DifferentialPrivacy, JobIdentity, Training
from fedward_protocol.wire import federation_pb2 as pb

JOB = JobIdentity(name="brain", namespace="research", uid="uid-00000001")


def report(**throughput):
    progress = pb.Progress(round=2, stage="train", fraction=0.5, loss=0.25, throughput=pb.Throughput(**throughput))
    return pb.SiteMessage(progress=progress)


async def test_a_trainers_metrics_are_kept_after_it_disconnects(site, hub):
    call = await site.connect()
    assert site.sample("gateway_hub_connected") == 1
    await call.write(report(cases_per_second=1.5, cases=40))
    await hub.receive("progress")
    hub.send(None)
    assert await call.read() is grpc.aio.EOF
    shown = {"round": 2, "progress_ratio": 0.5, "loss": 0.25, "cases_per_second": 1.5, "cases_total": 40}
    assert {name: site.sample(f"trainer_{name}") for name in shown} == shown
    assert site.sample("trainer_stage", stage="train") == 1
    assert site.sample("gateway_hub_connected") == 0
    assert abs(site.sample("trainer_last_heard_timestamp_seconds") - datetime.now(UTC).timestamp()) < 60


@pytest.mark.parametrize(
    ("exports", "throughput", "leaving"),
    [
        ((), {"cases_per_second": 1.2345678, "cases": 40}, pb.Throughput()),
        (("casesPerSecond",), {"cases_per_second": 1.2345678, "cases": 40}, pb.Throughput(cases_per_second=1.235)),
        (("casesPerSecond",), {"cases_per_second": math.nan, "cases": 40}, pb.Throughput()),
    ],
)
async def test_throughput_is_sent_only_if_the_hospital_exports_it(site, hub, exports, throughput, leaving):
    site.exports = exports
    call = await site.connect()
    await call.write(report(**throughput))
    received = await hub.receive("progress")
    assert (received.throughput, received.HasField("throughput")) == (leaving, leaving != pb.Throughput())
    assert site.sample("trainer_cases_total") == 40


@pytest.mark.parametrize(
    ("name", "value"),
    [*(("cases_per_second", value) for value in (math.nan, math.inf, -1.0, 1e7)), ("cases", 2**54)],
)
def test_a_number_out_of_range_is_left_out(name, value):
    valid = {"cases_per_second": 2.0, "cases": 12}
    rest = {key: number for key, number in valid.items() if key != name}
    assert egress.throughput(pb.Throughput(**{**valid, name: value})) == pb.Throughput(**rest)


def test_a_trainer_counts_as_connected_during_short_interruptions_and_counters_continue():
    now = 1e9
    metrics = Metrics("mercy", lambda: now)
    job = metrics.of(JOB)

    def sample(name):
        labels = {"site": "mercy", "job_namespace": "research", "job_name": "brain"}
        return metrics.registry.get_sample_value(f"fedward_{name}", labels)

    with job.attending():
        now += 10 * RECONNECT_S
        metrics.sweep([])  # the token has expired, but the trainer is connected
        assert sample("gateway_attending") == 1
        job.seen()
    now += RECONNECT_S - 1
    assert sample("gateway_attending") == 1
    now += 1
    assert sample("gateway_attending") == 0
    for cases in (3, 10, 4):  # the last one after a restart
        job.show_progress(pb.Progress(stage="train", throughput=pb.Throughput(cases=cases)))
    assert sample("trainer_cases_total") == 14
    metrics.sweep([])
    assert sample("trainer_cases_total") is None


def test_the_number_of_a_trainers_metrics_is_limited():
    metrics = Metrics("mercy")
    shown = set()
    for number in range(3 * MOST_METRICS):
        evaluation = {f"m{number}": pb.MeanMetric(sum=1, count=2), "dice": pb.MeanMetric(sum=number, count=2)}
        metrics.of(JOB).show_evaluation(pb.Evaluation(metrics=evaluation))
        shown |= {sample.labels["metric"] for family in metrics.metric.collect() for sample in family.samples}
    assert shown == {"dice", *(f"m{number}" for number in range(MOST_METRICS - 1))}


async def test_budgets_have_metrics(site):
    def budgets():
        return [site.value("gateway_budget_epsilon", dataset="brats", unit=unit) for unit in ("update", "patient")]

    await site.record_policy({"name": "brats"}, budget={"epsilon": 8})
    assert budgets() == [8.0, None]
    await site.record_policy({"name": "brats"}, patientBudget={"epsilon": 2})
    assert budgets() == [None, 2.0]
    await site.record_policy({"name": "liver"}, patientBudget={"epsilon": 2})
    assert budgets() == [None, None]


async def test_a_jobs_audit_records_are_counted(site):
    for _ in range(2):
        (await site.connect()).cancel()
    assert site.value("gateway_audit_entries_total") == len(site.audit.records) > 0


async def test_the_spent_epsilon_follows_the_policy_without_another_job(site):
    ledger = Ledger(site.folder / "gateway/ledger.db")
    for dataset, epsilon in (("brats", 1), ("young", 2)):
        ledger.charge_update(site.token(dataset=dataset), 1, "a", "a", Cost(pure=epsilon), (0, 0))

    await site.record_policy({"name": "brats"}, {"name": "young"}, budget={"epsilon": 8})
    assert site.value("gateway_spent_epsilon", dataset="brats", unit="update") == 1
    await site.record_policy({"name": "brats"}, {"name": "young", "samePatientsAs": "brats"}, budget={"epsilon": 8})
    assert site.value("gateway_spent_epsilon", dataset="brats", unit="update") == 3


@pytest.mark.parametrize(
    ("export", "privacy", "leaving"),
    [
        ("casesPerSecond", None, pb.Throughput()),
        ("gpuUtilisation", None, pb.Throughput(gpu_utilisation=0.765)),
        ("gpuUtilisation", DifferentialPrivacy(noise_multiplier=1), pb.Throughput()),
    ],
)
async def test_only_the_gpus_utilisation_leaves_if_exported_and_without_dp_sgd(site, hub, export, privacy, leaving):
    site.exports = (export,)
    site.plan = site.plan.model_copy(update={"training": Training(differential_privacy=privacy)})
    call = await site.connect()
    shown = {"data_wait_ratio": 0.25, "amp_scale": 1024}
    await call.write(report(gpu_utilisation=0.7654, gpu_memory_used=3, gpu_memory_size=8, **shown))
    assert (await hub.receive("progress")).throughput == leaving
    shown |= {"gpu_utilisation_ratio": 0.7654, "gpu_memory_used_bytes": 3, "gpu_memory_size_bytes": 8}
    assert {name: site.sample(f"trainer_{name}") for name in shown} == shown
    await call.write(report(gpu_utilisation=7.5, amp_scale=math.nan))
    assert not (await hub.receive("progress")).HasField("throughput")
    assert {site.sample(f"trainer_{name}") for name in shown} == {None}
