"""How the hub plans an automatic job whose sites do not all share statistics."""

import re

import pytest
from tests.unit.autoconfig.classification.factories import hospital
from tests.unit.operator.hub.factories import SITES, spec
from tests.unit.operator.hub.simulated_hub import Hub, join, settle
from tests.unit.operator.made_up_statistics import statistics

from fedward_operator.conditions import find
from fedward_protocol.datasets.inspection import pack_statistics
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.plan import Plan

PRIVATE = {"differentialPrivacy": {"targetEpsilon": 1}}


def sharing(found):
    return {"brats": {"statistics": pack_statistics(found), "minCases": 5}}


SHARING = sharing(statistics())


async def submit(others, east=None, *, auto=None, data=None, training=None, **offer):
    """Return the job's plan or None, and its status. East lists the dataset, and by default shares nothing else."""
    hub = Hub()
    for site in SITES:
        if site == "east":
            join(hub, site, east or {}, **{"datasets": ["brats"], **offer})
        else:
            join(hub, site, others, datasets=["brats"])
    data = {"dataset": "brats", **(data or {})}
    plans = await settle(hub, spec(model={"auto": auto or {}}, rounds={}, data=data, training=training or {}))
    return Plan.parse(plans[0].encode()) if plans else None, hub.api.status


def asked_fields(status):
    admitted = find(status["conditions"], "Admitted")
    assert admitted["reason"] == "StatisticsMissing"
    return set(re.findall(r"- ([\w.\[\]]+):", admitted["message"]))


@pytest.mark.parametrize("training", [None, PRIVATE])
@pytest.mark.parametrize(
    ("patients", "known"), [(100, {}), (20, {"auto": {"patients": {"east": 20}}}), (20, {"cases": {"brats": 23}})]
)
async def test_a_silent_site_gets_the_plan_that_its_size_would_give(training, patients, known):
    plan, _ = await submit(SHARING, training=training, **known)
    own = statistics(patients=patients, cases=round(1.15 * patients))
    expected, _ = await submit(SHARING, sharing(own), training=training)
    assert plan.data.check_labels_at == ("east",)
    assert plan.model_copy(update={"data": plan.data.model_copy(update={"check_labels_at": None})}) == expected


async def test_a_private_plan_warns_of_an_assumed_size_on_which_it_depends():
    assumed, status = await submit(SHARING, training=PRIVATE)
    assert "100 patients at east" in find(status["conditions"], "SettingsChecked")["message"]
    stated, status = await submit(SHARING, training=PRIVATE, auto={"patients": {"east": 10}})
    assert "model.auto.patients" not in str(status["conditions"])
    assert stated.training.batch_size < assumed.training.batch_size


async def test_the_hub_waits_for_a_site_that_will_share_statistics_even_if_the_job_states_its_size():
    plan, status = await submit(SHARING, {"brats": {}}, auto={"patients": {"east": 20}})
    assert plan is None
    assert find(status["conditions"], "Admitted")["reason"] == "StatisticsMissing"


async def test_a_site_that_does_not_list_the_dataset_is_silent_only_if_the_job_describes_it():
    waiting, status = await submit(SHARING, datasets=["brain"])
    assert waiting is None
    assert "(brain)" in find(status["conditions"], "Admitted")["message"]
    plan, _ = await submit(SHARING, datasets=["brain"], auto={"patients": {"east": 20}})
    assert plan.sites == tuple(sorted(SITES))


async def test_the_size_of_a_misspelt_site_is_refused():
    plan, status = await submit(SHARING, auto={"patients": {"eats": 20}})
    assert plan is None
    assert 'did you mean "east"' in find(status["conditions"], "Admitted")["message"]


async def test_classes_are_never_chosen_without_a_silent_site():
    others = sharing(hospital())
    _, status = await submit(others, data={"targets": [{"name": "diagnosis"}]})
    assert asked_fields(status) == {"data.targets[].classes"}
    classes = ("benign", "cyst", "malignant")
    plan, _ = await submit(others, data={"targets": [{"name": "diagnosis", "classes": classes}]})
    assert plan.data.targets[0].classes == classes


@pytest.mark.parametrize(
    ("given", "checking"), [({}, ("east",)), ({"training": PRIVATE}, None), ({"version": "0.13.0"}, None)]
)
async def test_a_silent_site_checks_the_names_of_its_classes_if_it_can_and_the_job_has_no_noise(given, checking):
    data = {"targets": [{"name": "diagnosis", "classes": ["benign", "malignant"]}]}
    plan, _ = await submit(sharing(hospital()), data=data, **given)
    assert plan.data.check_labels_at == checking


@pytest.mark.parametrize(("east", "shares"), [(40, {"diagnosis": 0.25}), (400, None)])
async def test_a_threshold_follows_the_other_sites_if_no_validation_can_choose_it(east, shares):
    counts = [{"name": "benign", "cases": 30}, {"name": "malignant", "cases": 10}]
    small = hospital(cases=40, patients=40).model_dump() | {"targets": [{"name": "diagnosis", "classes": counts}]}
    data = {"targets": [{"name": "diagnosis", "classes": ["benign", "malignant"]}]}
    plan, _ = await submit(sharing(Statistics.model_validate(small)), auto={"patients": {"east": east}}, data=data)
    assert plan.data.positive_shares == shares


@pytest.mark.parametrize(
    ("changes", "warning"),
    [
        ({"model": {"auto": {}}}, "takes 60 short rounds"),
        ({"model": {"auto": {}}, "training": {"penalties": [1]}}, "rounds.count to 60"),
        (
            {
                "model": {"network": {"name": "DINOv2", "pretrained": "facebook/dinov2-small"}},
                "training": {"penalties": [1], "patch": [224, 224]},
            },
            "rounds.count to 60",
        ),
    ],
)
async def test_the_hub_warns_of_too_few_rounds_for_a_linear_head(changes, warning):
    hub = Hub()
    for site in SITES:
        join(hub, site, sharing(hospital()), datasets=["brats"])
    data = {
        "dataset": "brats",
        "modalities": ["image"],
        "targets": [{"name": "diagnosis", "classes": ["benign", "malignant"]}],
    }
    await settle(hub, spec(data=data, rounds={"count": 5}, **changes))
    assert warning in find(hub.api.status["conditions"], "SettingsChecked")["message"]


async def test_regions_must_be_named_for_a_silent_site_that_is_too_old_to_check_them():
    _, status = await submit(SHARING, version="0.13.0")
    assert asked_fields(status) == {"data.regions"}
    plan, _ = await submit(SHARING, version="0.13.0", data={"regions": {"organ": [statistics().labels[0].name]}})
    assert b"checkLabelsAt" not in plan.canonical()


@pytest.mark.parametrize("training", [None, PRIVATE])
@pytest.mark.parametrize("effort", ["quick", "full"])
@pytest.mark.parametrize(
    ("scans", "channels"),
    [
        ({"scanSize": [512, 512, 120], "scanSpacing": [0.8, 0.8, 2.5]}, ["ct"]),
        ({"scanSize": [600, 450]}, ["red", "green", "blue"]),
    ],
)
@pytest.mark.parametrize("classifies", [False, True])
async def test_without_any_statistics_the_named_fields_give_a_plan(classifies, scans, channels, effort, training):
    data = {"targets": [{"name": "diagnosis"}]} if classifies else {}
    _, status = await submit({}, data=data, training=training)
    answers = {
        "data.regions": {"regions": {"organ": ["liver", "tumour"], "tumour": ["tumour"]}},
        "data.targets[].classes": {"targets": [{"name": "diagnosis", "classes": ["a", "b", "c"]}]},
        "data.labelValues": {"labelValues": [{"region": "organ", "value": 1}, {"region": "tumour", "value": 2}]},
        "data.decisionWeights": {"decisionWeights": {}},
        "data.modalities": {"modalities": channels},
    }
    of_auto = {"model.auto.scanSize", "model.auto.scanSpacing", "model.auto.patients"}
    assert asked_fields(status) > of_auto
    for field in asked_fields(status) - of_auto:
        data |= answers[field]

    auto = {"effort": effort, "patients": dict.fromkeys(SITES, 80), **scans}
    plan, status = await submit({}, auto=auto, data=data, training=training)

    assert plan, find(status["conditions"], "Admitted")["message"]
    assert list(plan.data.modalities) == channels
    assert classifies or [each.value for each in plan.data.label_values] == [1, 2]
    assert len(plan.training.patch) == len(scans["scanSize"])
    assert channels != ["ct"] or plan.training.normalization[0].method == "window"
