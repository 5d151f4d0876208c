"""The hub gives a site with a slow device fewer steps, where that shortens the job."""

import pytest
from pydantic import ValidationError
from tests.unit.operator.hub.factories import SITES, spec
from tests.unit.operator.hub.simulated_hub import Hub, join, settle, sharing
from tests.unit.operator.made_up_statistics import statistics

from fedward_operator.conditions import find
from fedward_protocol.plan import Plan, Training
from fedward_protocol.step_shares import steps_of_site

LARGE_SCANS = {"extent": (300.0, 300.0, 300.0)}
FIRST = SITES[0]


async def submit(seconds, patients=(100, 100, 100), versions=(), **given):
    """Return the plan or None, and the status, of an automatic job at sites whose GPUs take so long for a step."""
    hub = Hub()
    for place, site in enumerate(SITES):
        found = statistics(patients=patients[place], cases=patients[place], **LARGE_SCANS)
        offer = {"devices": {"gpu": {"memoryGibibytes": 16, "stepSeconds": seconds[place]}}}
        if versions:
            offer["version"] = versions[place]
        join(hub, site, sharing(found), gpus=1, **offer)
    job = {"model": {"auto": {}}, "rounds": {}, "resources": {"gpu": {"count": 1}}} | given
    plans = await settle(hub, spec(**job))
    return Plan.parse(plans[0].encode()) if plans else None, hub.api.status


@pytest.mark.parametrize(
    ("seconds", "patients", "shares"),
    [
        ((0.8, 0.2, 0.2), (100, 100, 100), {FIRST: 0.25}),
        ((0.8, 0.2, 0.2), (50, 100, 100), {FIRST: 0.5}),
        ((0.8, 0.2, 0.2), (25, 100, 100), None),
        ((20, 0.2, 0.2), (100, 100, 100), {FIRST: 0.125}),
        ((1.6, 0.2, 0.2), (150, 100, 100), {FIRST: 0.5}),
        ((0.28, 0.2, 0.2), (100, 100, 100), None),
        ((0.05, 0.4, 0.4), (100, 100, 100), None),
        ((0.2, 0.2, 0.2), (400, 50, 50), None),
        ((None, 0.05, 0.05), (100, 100, 100), None),
    ],
    ids=[
        "slow",
        "slow and smaller",
        "in time anyway",
        "limit",
        "heavy",
        "alike",
        "one fast",
        "only larger",
        "not measured",
    ],
)
async def test_a_slow_site_takes_the_steps_for_which_it_has_time(seconds, patients, shares):
    plan, _ = await submit(seconds, patients)
    assert plan.training.step_shares == shares


async def test_a_short_training_keeps_half_of_a_slow_site_s_steps():
    plan, _ = await submit((1.6, 0.2, 0.2), rounds={"count": 3}, training={"localSteps": 1000})
    assert plan.training.step_shares == {FIRST: 0.5}


async def test_the_status_shows_the_shares_and_the_shorter_duration_and_a_job_can_keep_all_steps():
    _, equal = await submit((0.2, 0.2, 0.2))
    fitted_plan, fitted = await submit((0.8, 0.2, 0.2))
    whole_plan, whole = await submit((0.8, 0.2, 0.2), training={"stepShares": {}})
    assert b"stepShares" not in whole_plan.canonical()
    assert fitted_plan.training.model_copy(update={"step_shares": None}) == whole_plan.training
    assert "training.stepShares" in str(fitted)
    training_s = [status["duration"]["phases"]["training"] for status in (equal, fitted, whole)]
    assert [each / training_s[0] for each in training_s] == pytest.approx([1, 1, 4], rel=0.02)


@pytest.mark.parametrize(
    "given",
    [
        {"training": {"differentialPrivacy": {"targetEpsilon": 1}}},
        {"aggregation": {"algorithm": "Median"}},
        {"evaluation": {"trainAlone": True}, "data": {"dataset": "brats", "testFraction": 0.2}},
        {"training": {"localSteps": 16}},
        {"versions": ("0.14.0", "0.13.0", "0.14.0")},
    ],
    ids=["private", "robust", "training alone", "rounds shorter than their uploads", "a site of the last release"],
)
async def test_some_jobs_keep_all_steps(given):
    plan, _ = await submit((0.8, 0.2, 0.2), **given)
    assert plan.training.step_shares is None


@pytest.mark.parametrize(
    "training",
    [{"stepShares": {"nowhere": 0.5}}, {"stepShares": {FIRST: 0.5}, "differentialPrivacy": {"targetEpsilon": 1}}],
)
async def test_shares_that_cannot_apply_are_refused(training):
    plan, status = await submit((0.2, 0.2, 0.2), training=training)
    assert plan is None
    assert "spec.training.stepShares" in find(status["conditions"], "Admitted")["message"]


@pytest.mark.parametrize(
    "fields",
    [
        {"model": {"auto": {}, "network": {"name": "DINOv2Probe"}}},
        {
            "model": {"auto": {"effort": "quick"}},
            "data": {"dataset": "brats", "targets": [{"name": "ill", "classes": ["no", "yes"]}]},
        },
    ],
    ids=["segmentation", "classification"],
)
async def test_a_linear_head_refuses_shares_instead_of_ignoring_them(fields):
    plan, status = await submit((0.2, 0.2, 0.2), training={"stepShares": {FIRST: 0.5}}, **fields)
    assert plan is None
    assert "spec.training.stepShares" in find(status["conditions"], "Admitted")["message"]


def test_no_plan_can_cut_the_other_sites_until_a_secure_sum_shows_one():
    with pytest.raises(ValidationError):
        Training.model_validate({"localSteps": 10_000, "stepShares": {"south": 0.001, "east": 0.001}})


@pytest.mark.parametrize(
    ("settings", "min_cases", "steps"),
    [
        ({"localEpochs": 4, "batchSize": 2}, 5, 25),
        ({"localSteps": 48}, 5, 12),
        ({"localSteps": 80, "warmupSteps": 20}, 5, 20),
        ({"localSteps": 120, "batchSize": 1}, 30, 30),
        ({"localSteps": 8}, 5, 8),
    ],
    ids=["epochs", "Muon's steps", "warm-up", "minCases", "never more"],
)
def test_an_eighth_of_the_steps_has_lower_limits(settings, min_cases, steps):
    training = Training.model_validate(settings | {"stepShares": {"north": 1 / 8}})
    assert steps_of_site(training, "north", 100, min_cases) == steps
