"""A job is masked wherever that can work, and is otherwise planned as it is, with a cause."""

import json

import pytest
from tests.unit.operator.hub.planned_jobs import FEDERATION, job

from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.api.policy import Schedule
from fedward_operator.hub.masking import Trainers, Unmasked, why_unmasked
from fedward_operator.hub.planning import given_fields, resolve
from fedward_protocol.plan import Plan

SCRIPT = {"model": {"script": {}}, "image": f"trainer@sha256:{'0' * 64}"}
PERCENTILE = {"name": "percentile", "keep": 0.1}
CURRENT = Trainers()


def planned(nsites=3, trainers=CURRENT, **spec):
    names = [f"site-{number}" for number in range(nsites)]
    wanted = job(names, **spec)
    plan = resolve(wanted, {name: {} for name in names}, None, FEDERATION, trainers=trainers)
    return Plan.parse(plan.canonical()), why_unmasked(wanted.spec, names, trainers)


def open_during(*windows):
    schedules = (
        {"timeZone": zone, "windows": [{"start": start, "end": end, "days": days}]}
        for zone, start, end, *days in windows
    )
    return Trainers(schedules=tuple(map(Schedule.model_validate, schedules)))


@pytest.mark.parametrize(
    "arguments",
    [
        {},
        SCRIPT,
        {"nsites": 128},
        {"nsites": 5, "rounds": {"quorum": 3}},
        {"nsites": 4, "rounds": {"quorum": 1, "minSites": 3}},
        {"aggregation": {"algorithm": "FedAdam", "weightExponent": 0.5}},
        {"privacy": {"filters": [{"name": "normClip", "maxNorm": 1}, PERCENTILE | {"keep": 1}]}},
        {"trainers": open_during(("UTC", "19:00", "07:00"), ("UTC", "06:00", "08:00"))},
        {"trainers": open_during(("Asia/Tokyo", "09:00", "17:00"), ("UTC", "22:00", "02:00", "Sun"))},
    ],
    ids=str,
)
def test_a_job_that_says_nothing_is_masked_without_a_cap(arguments):
    plan, cause = planned(**arguments)

    assert (plan.aggregation.is_secure, plan.weight_cap, cause) == (True, None, None)


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ({"aggregation": {"secure": False}}, Unmasked.TURNED_OFF),
        ({"nsites": 2}, Unmasked.FEW_SITES),
        ({"evaluation": {"externalSites": ["site-0"]}}, Unmasked.FEW_SITES),
        ({"nsites": 129}, Unmasked.MANY_SITES),
        ({"rounds": {"quorum": 2}}, Unmasked.SMALL_QUORUM),
        ({"nsites": 6, "rounds": {"quorum": "50%"}}, Unmasked.SMALL_QUORUM),
        ({"aggregation": {"algorithm": "Median"}}, Unmasked.ROBUST_RULE),
        ({"aggregation": {"algorithm": "NormClippedMean", "maxNorm": 1}}, Unmasked.ROBUST_RULE),
        ({"privacy": {"filters": [PERCENTILE]}}, Unmasked.SPARSE_UPDATES),
        ({"trainers": Trainers(are_own_folders=True)}, Unmasked.OWN_FOLDERS),
        ({"trainers": open_during(("UTC", "19:00", "07:00"), ("UTC", "07:00", "19:00"))}, Unmasked.NO_COMMON_TIME),
        # Each pair overlaps, but never all three.
        (
            {"trainers": open_during(*(("UTC", f"{hour:02}:00", f"{(hour + 9) % 24:02}:00") for hour in (0, 8, 16)))},
            Unmasked.NO_COMMON_TIME,
        ),
        # These overlap only in summer.
        (
            {"trainers": open_during(("Europe/London", "08:00", "12:00"), ("UTC", "04:00", "08:00"))},
            Unmasked.NO_COMMON_TIME,
        ),
        ({"rounds": {"count": 0}}, None),
    ],
    ids=str,
)
def test_a_job_that_cannot_be_masked_has_a_plain_plan_and_a_cause(arguments, cause):
    plan, found = planned(**arguments)

    stored = json.loads(plan.canonical())
    assert found is cause
    assert "secure" not in stored["aggregation"]
    assert stored["training"]["weightCap"] is None


def test_masking_changes_no_setting_of_the_user():
    settings = {"nsites": 5, "rounds": {"quorum": 3}, "training": {"weightCap": 50}, "transport": {"encoding": "int8"}}
    masked, _ = planned(**settings)
    plain, _ = planned(**settings, aggregation={"secure": False})

    assert masked.aggregation.is_secure
    assert masked.weight_cap == 50
    assert masked.model_copy(update={"aggregation": plain.aggregation}) == plain


def test_turning_masks_off_survives_the_automatic_configuration():
    spec = job(["north"], aggregation={"secure": False}).spec

    assert FederatedJobSpec.model_validate(given_fields(spec)).aggregation.turns_masking_off
