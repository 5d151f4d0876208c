"""When a linear head's threshold is the positive class's share, and what a class of the patient changes in a plan."""

import pytest
from tests.unit.autoconfig.classification.factories import MOBILENET, PICTURE, plan_for
from tests.unit.autoconfig.earlier_models import SCORES, TARGETS, planned, trained
from tests.unit.autoconfig.factories import site

from fedward_cli.jobs.findings import SiteData
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.classifier import given_thresholds
from fedward_protocol.privacy.changes import unapproved_fields

OF_PATIENTS = TARGETS | {"classLevel": "patient"}


def with_cases(total=None, patients=None, **counts):
    classes = [{"name": name, "cases": cases} for name, cases in counts.items()]
    total = total or sum(counts.values())
    targets = [{"name": "Diagnosis", "classes": classes}]
    return site((300, 200), labels=(), channels=(PICTURE,), targets=targets, cases=total, patients=patients or total)


LARGE = with_cases(benign=800, malignant=200)


@pytest.mark.parametrize(
    ("sites", "threshold"),
    [
        ([with_cases(benign=700, malignant=100), with_cases(Benign=100, malignant=100)], 0.2),
        ([with_cases(benign=9877, malignant=123)], 0.012),
        ([with_cases(benign=13, malignant=9987)], 0.9987),
        ([LARGE, with_cases(benign=1000)], 0.1),
        ([with_cases(2000, benign=800, malignant=200)], 0.2),
        ([LARGE, with_cases(20, benign=None)], 0.2),
        ([LARGE, with_cases(1000, benign=None)], 0.1),
        ([LARGE, with_cases(1050, benign=1000)], 0.1),
        ([with_cases(250, benign=None)] * 10, 0.01),
        ([LARGE, LARGE.model_copy(update={"targets": ()})], None),
    ],
    ids=[
        "pooled",
        "rare",
        "common",
        "healthy site",
        "unlabelled",
        "few withheld",
        "many withheld",
        "unlabelled and unnamed",
        "named nowhere",
        "not counted",
    ],
)
def test_the_threshold_is_the_share_if_that_is_known(sites, threshold):
    data = {"targets": [{"name": "diagnosis", "classes": ["benign", "malignant"]}]}

    assert given_thresholds(plan_for(*sites, data=data, min_cases=5).data).get("malignant") == threshold


@pytest.mark.parametrize(
    "given",
    [
        {"training": {"differentialPrivacy": {"targetEpsilon": 8}}},
        {"privacy": {"filters": [{"name": "gaussianNoise", "maxNorm": 1, "multiplier": 1}]}},
        {"model": MOBILENET},
        {"has_gpu": True},
        {"data": {"positiveShares": {}}},
    ],
    ids=["private", "noisy filter", "whole network", "last blocks", "turned off"],
)
def test_in_other_jobs_the_validation_patients_choose(given):
    assert given_thresholds(plan_for(LARGE, **given).data) == {}


@pytest.mark.parametrize(
    ("given", "threshold"),
    [
        ({"rounds": {"count": 20}}, 0.2),
        ({"aggregation": {"algorithm": "FedAvg", "weightExponent": 1}}, 0.2),
        ({"rounds": {"count": 10}, "training": {"penalties": [1]}}, None),
        ({"rounds": {"count": 20}, "training": {"penalties": [10, 1]}}, None),
        ({"evaluation": {"every": 5}}, None),
        ({"aggregation": {"algorithm": "FedAvg", "weightExponent": 0}}, None),
        ({"aggregation": {"algorithm": "Median"}}, None),
        ({"privacy": {"filters": [{"name": "normClip", "maxNorm": 0.01}]}}, None),
    ],
)
def test_the_share_decides_only_for_a_head_that_is_fitted_to_it(given, threshold):
    assert given_thresholds(plan_for(LARGE, LARGE, LARGE, **given).data).get("malignant") == threshold


SCARCE = with_cases(benign=90, malignant=10)


@pytest.mark.parametrize("given", [{"model": MOBILENET}, {"has_gpu": True}], ids=["whole network", "last blocks"])
@pytest.mark.parametrize("other", [SCARCE, with_cases(benign=1000)], ids=["scarce", "healthy"])
def test_fine_tuning_is_refused_if_min_cases_keeps_validation_from_tuning_its_threshold(given, other):
    with pytest.raises(UnresolvableError, match=r"data\.validationFraction"):
        plan_for(SCARCE, other, min_cases=5, **given)


@pytest.mark.parametrize(
    ("sites", "data"),
    [
        ([SCARCE, LARGE], {}),
        ([with_cases(benign=200), with_cases(malignant=60)], {}),
        ([with_cases(benign=11, malignant=9)], {}),
        ([with_cases(benign=180, malignant=20)], {"validationFraction": 0.45}),
        ([SCARCE], {"targets": [{"name": "diagnosis", "threshold": 0.05}]}),
    ],
    ids=["large site", "one class at each site", "balanced", "larger validation", "given threshold"],
)
def test_fine_tuning_is_planned_if_its_threshold_needs_no_withheld_scores(sites, data):
    assert not plan_for(*sites, min_cases=5, has_gpu=True, data=data).training.penalties


def test_a_model_that_may_stay_the_best_one_does_not_get_another_sites_share():
    earlier = trained(LARGE, {"malignant": 0.2}, data=TARGETS)

    plan, _ = planned(with_cases(benign=100, malignant=900), earlier)

    assert plan.validates(0)
    assert given_thresholds(plan.data) == {}


def test_the_jobs_own_threshold_takes_precedence():
    data = {"targets": [{"name": "diagnosis", "threshold": 0.7}], "positiveShares": {"diagnosis": 0.2}}

    assert given_thresholds(plan_for(LARGE, data=data).data) == {"malignant": 0.7}


def test_an_evaluation_keeps_its_models_threshold_whatever_the_sites_shares():
    earlier = trained(LARGE, {"malignant": 0.2}, data=TARGETS)

    plan, warnings = planned(with_cases(benign=10, malignant=90), earlier, rounds=SCORES)

    assert given_thresholds(plan.data) == {"malignant": 0.2}
    assert not any("threshold" in each or "positiveShares" in each for each in warnings)


def test_a_studys_approval_covers_another_share_but_not_another_level():
    approved = plan_for(LARGE)

    assert not unapproved_fields(plan_for(with_cases(benign=800, malignant=300)), approved)
    assert unapproved_fields(plan_for(LARGE, data=OF_PATIENTS), approved) == {"data.classLevel"}


@pytest.mark.parametrize(
    ("statistics", "name", "cause"),
    [(LARGE, "grade", "grade is not a target"), (with_cases(a=9, b=9, c=9), "diagnosis", "more than two")],
)
def test_a_share_that_would_have_no_effect_is_refused(statistics, name, cause):
    with pytest.raises(UnresolvableError, match=cause):
        plan_for(statistics, data={"positiveShares": {name: 0.5}})


def test_more_scans_of_the_same_patients_leave_the_penalties_as_they_are():
    single = plan_for(with_cases(benign=100, malignant=100))
    tiles = with_cases(patients=200, benign=2000, malignant=2000)

    assert plan_for(tiles, data=OF_PATIENTS).training.penalties == single.training.penalties
    assert plan_for(tiles).training.penalties[0] < single.training.penalties[0]


def test_the_untrained_model_cannot_become_a_classifier_of_patients():
    assert plan_for(LARGE).validates(0)
    assert not plan_for(LARGE, data=OF_PATIENTS).validates(0)
    assert plan_for(LARGE, data=OF_PATIENTS, evaluation={"every": 1}).evaluation.metric == "auc"


def test_a_local_run_does_not_take_a_healthy_sites_test_cases_for_withheld_ones():
    found = SiteData(statistics={"north": LARGE, "south": with_cases(benign=1000)})

    assert given_thresholds(plan_for(*found.before_split(0.2).values()).data) == {"malignant": 0.1}


def test_an_evaluation_counts_patients_if_its_model_does():
    earlier = trained(LARGE, {}, data=OF_PATIENTS)

    plan, _ = planned(LARGE, earlier, rounds=SCORES)
    _, warnings = planned(LARGE, earlier, rounds=SCORES, data={"classLevel": "scan"})

    assert plan.data.classifies_patients
    assert any("data.classLevel" in each for each in warnings)


def test_a_program_cannot_promise_scores_of_patients():
    script = {"auto": None, "script": {"configMap": "code", "entry": "train.py"}}

    with pytest.raises(UnresolvableError, match="classLevel"):
        planned(LARGE, model=script, data=OF_PATIENTS, rounds={"count": 1})
