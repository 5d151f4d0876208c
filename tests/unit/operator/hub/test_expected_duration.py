"""A job's status says how long it takes, and names a site that needs a GPU."""

import re

import pytest
from tests.unit.operator.hub.factories import REFUSED, RUNNING, SITES, SimulatedJob, progress, site_jobs, spec
from tests.unit.operator.hub.simulated_hub import Hub, join, settle, sharing
from tests.unit.operator.made_up_statistics import statistics

from fedward_cli.cluster.watch import of_job
from fedward_cli.terminal.view import Lines
from fedward_operator.conditions import find

FIXED_STEPS = {"training": {"localSteps": 100}}
LARGE_SCANS = statistics(extent=(240.0, 240.0, 160.0))
ON_GPUS = {"resources": {"gpu": {"count": 1}}}
SLICE = {"gpu": {"memoryGibibytes": 5, "stepSeconds": 1.6}}


async def planned(auto, gpu, gpus_at_east):
    hub = Hub()
    for site in SITES:
        found = statistics(cases=300 if site == "north" else 115)
        join(hub, site, sharing(found), gpus=gpus_at_east if site == "east" else 1)
    wanted = spec(model={"auto": auto}, rounds={}, resources={"gpu": gpu})
    assert await settle(hub, wanted)
    return hub, wanted


@pytest.mark.parametrize(
    ("effort", "gpu", "gpus_at_east", "slowest", "named"),
    [
        ("full", {"count": 1}, 1, "north", []),
        ("full", {"count": 1}, 0, "east", ["east"]),
        ("full", {"count": 0, "upTo": 1}, 0, "east", ["east"]),
        ("full", {"count": 0}, 1, "north", sorted(SITES)),
        ("quick", {"count": 0, "upTo": 1}, 0, None, []),
    ],
)
async def test_the_duration_is_known_before_any_site_has_the_job(effort, gpu, gpus_at_east, slowest, named):
    hub, _ = await planned({"effort": effort}, gpu, gpus_at_east)

    duration = hub.api.status["duration"]
    assert slowest in (None, duration["slowestSite"])
    assert (duration["measured"], duration["sitesNeedingGpu"]) == (False, named)
    assert (duration["seconds"] > 86_400) == bool(named)
    assert ("externalSites" in find(hub.api.status["conditions"], "Degraded")["message"]) == bool(named)


async def test_a_site_that_gets_a_gpu_is_no_longer_named():
    hub, wanted = await planned({"effort": "full"}, {"count": 1}, 0)
    join(hub, "east", gpus=1)
    for _ in range(2):
        await settle(hub, wanted)
        assert hub.api.status.get("duration") is None
        assert "CPUs" not in find(hub.api.status["conditions"], "Degraded")["message"]


async def test_a_site_that_lowers_the_effort_of_all_is_named():
    hub, _ = await planned({}, {"count": 1}, 0)
    assert "GPU at east" in find(hub.api.status["conditions"], "SettingsChecked")["message"]


@pytest.mark.parametrize(("round_seconds", "problem"), [(60, None), (86_400, "GpuNeeded")])
def test_the_measured_pace_replaces_the_estimate(round_seconds, problem):
    job = SimulatedJob().started()
    estimate = {"seconds": 10**7, "slowestSite": "east", "measured": False, "message": "", "sitesNeedingGpu": ["east"]}
    job.status["duration"] = estimate
    job = job.after(10, **RUNNING)
    assert (job.status["duration"], job.status["problem"]) == (estimate, "GpuNeeded")
    measured = progress()
    measured.round_seconds = measured.closed_rounds_seconds = round_seconds
    measured.rounds_left_seconds = 4 * round_seconds
    measured.slowest_site = "east"

    status = job.after(10, **RUNNING | {"progress": measured}).status

    assert (status["duration"]["seconds"], status["duration"]["measured"]) == (status["rounds"] * round_seconds, True)
    assert status.get("problem") == problem
    lines = []
    view = Lines(lines.append)
    for _ in range(2):
        view.show(of_job({"metadata": {"name": "brain"}, "spec": {}, "status": status}))
    assert sum(status["duration"]["message"] in line for line in lines) == 1
    assert sum("warning" in line for line in lines) == bool(problem)


def test_a_site_that_refuses_the_job_is_not_said_to_train_on_cpus():
    job = SimulatedJob().started()
    estimate = {"seconds": 10**7, "slowestSite": "east", "measured": False, "message": "", "sitesNeedingGpu": ["east"]}
    job.status["duration"] = estimate
    job = job.after(10, **RUNNING | {"site_jobs": site_jobs(REFUSED)})
    assert "CPUs" not in find(job.status["conditions"], "Degraded")["message"]
    assert job.after(10, **RUNNING).status["problem"] == "GpuNeeded"


@pytest.mark.parametrize(("scoring_s", "remaining_s"), [(700, 1700), (None, 1060), (1e30, 2**31 - 1)])
def test_the_measured_duration_includes_scoring_and_preprocessing(scoring_s, remaining_s):
    job = SimulatedJob().started()
    phases = {"preprocessing": 5, "training": 999, "validation": 10, "labelCheck": 20, "test": 30}
    job.status["duration"] = {"seconds": 1, "slowestSite": "east", "measured": False, "message": "", "phases": phases}
    measured = progress()
    times = {"closed_rounds_seconds": 200, "rounds_left_seconds": 1000, "scoring_left_seconds": scoring_s}
    measured.MergeFrom(type(measured)(round_seconds=100, slowest_site="east", **times))

    for _ in range(2):
        job = job.after(10, **RUNNING | {"progress": measured})
        assert job.status["duration"]["remainingSeconds"] == remaining_s
        assert job.status["duration"]["seconds"] == min(205 + remaining_s, 2**31 - 1)


async def status_with(devices_at_east, **fields):
    """Return the status of an automatic job at equal sites, of which only east has measured its devices."""
    hub = Hub()
    for site in SITES:
        join(hub, site, sharing(LARGE_SCANS), gpus=1, devices=devices_at_east if site == "east" else None)
    assert await settle(hub, spec(**{"model": {"auto": {}}, "rounds": {}} | fields))
    return hub.api.status


async def test_a_quarter_of_a_core_trains_and_scores_four_times_as_long():
    async def phases(cores):
        return (await status_with({"cpu": {"cores": cores, "stepSeconds": 400}}, **FIXED_STEPS))["duration"]["phases"]

    whole = await phases(1)
    quarter = await phases(0.25)

    for phase in ("training", "validation"):
        assert quarter[phase] == pytest.approx(4 * whole[phase], rel=0.05)


@pytest.mark.parametrize(("network", "factor"), [("MobileNetUNet", 3), ("DynUNet", 1)])
async def test_a_cpu_that_is_slow_at_a_mobilenet_lengthens_only_its_steps(network, factor):
    async def training_s(mobilenet_s):
        cpu = {"cores": 1, "stepSeconds": 400, "mobileNetSeconds": mobilenet_s}
        training = {"localSteps": 100, "optimizer": {"name": "AdamW"}}
        status = await status_with({"cpu": cpu}, model={"auto": {}, "network": {"name": network}}, training=training)
        return status["duration"]["phases"]["training"]

    assert await training_s(1200) == pytest.approx(factor * await training_s(400), rel=0.05)


async def test_a_gpu_that_was_measured_as_slow_limits_the_job():
    on_gpus = FIXED_STEPS | ON_GPUS
    assumed = (await status_with(None, **on_gpus))["duration"]
    slow = (await status_with({"gpu": {"memoryGibibytes": 15, "stepSeconds": 1}}, **on_gpus))["duration"]

    assert slow["slowestSite"] == "east"
    assert slow["phases"]["training"] == pytest.approx(5 * assumed["phases"]["training"], rel=0.02)


async def test_an_automatic_job_reaches_no_site_until_its_step_fits_every_gpu():
    hub = Hub()
    for site in SITES:
        join(hub, site, sharing(LARGE_SCANS), gpus=1, devices=SLICE if site == "east" else None)

    assert not await settle(hub, spec(model={"auto": {}}, rounds={}, **ON_GPUS))

    admitted = find(hub.api.status["conditions"], "Admitted")
    assert admitted["reason"] == "GpuTooSmall"
    assert "east (5 GiB)" in admitted["message"]
    advised = re.search(r"model.auto.memory: (\w+)", admitted["message"])[1]
    assert await status_with(SLICE, model={"auto": {"memory": advised}}, **ON_GPUS)


async def test_a_job_that_selects_its_own_nodes_is_not_held_back_by_the_gpu_of_another_node():
    assert await status_with(SLICE, podTemplate={"nodeSelector": {"gpu": "large"}}, **ON_GPUS)


async def test_an_absurd_number_of_cores_does_not_break_the_planning():
    hub = Hub()
    for site in SITES:
        join(hub, site, sharing(LARGE_SCANS), devices={"cpu": {"cores": 5e-324, "stepSeconds": 1e6}})
    await settle(hub, spec(model={"auto": {}}, rounds={}))
    assert find(hub.api.status["conditions"], "Admitted")


async def test_a_job_with_its_own_settings_is_warned_of_a_small_gpu():
    large = {"model": {"network": {"name": "DynUNet"}}, "training": {"patch": [128] * 3, "batchSize": 4}}
    status = await status_with(SLICE, rounds={"count": 3}, **large, **ON_GPUS)
    assert "east (5 GiB)" in find(status["conditions"], "SettingsChecked")["message"]


async def test_a_slow_gpu_lengthens_the_deadline_and_a_fast_one_leaves_it():
    async def hours(step_s):
        devices = {"gpu": {"memoryGibibytes": 15, "stepSeconds": step_s}}
        choices = (await status_with(devices, training={"localSteps": 2000}, **ON_GPUS))["choices"]
        return next(int(each["value"].rstrip("h")) for each in choices if each["field"] == "rounds.deadline")

    assert await hours(0.02) == await hours(None) < await hours(1)


@pytest.mark.parametrize(("step_s", "is_named"), [(0.2, False), (2, True)])
async def test_a_site_that_is_too_slow_for_the_jobs_own_deadline_is_named(step_s, is_named):
    devices = {"gpu": {"memoryGibibytes": 15, "stepSeconds": step_s}}
    rounds = {"deadline": "1m", "quorum": 2}
    status = await status_with(devices, rounds=rounds, **FIXED_STEPS, **ON_GPUS)
    checked = find(status["conditions"], "SettingsChecked") or {}
    assert ("east may miss" in checked.get("message", "")) == is_named
