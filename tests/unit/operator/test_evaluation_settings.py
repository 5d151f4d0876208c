"""Planning and admission of jobs with a test split, external sites or training alone."""

import pytest
from tests.unit.operator.hub.planned_jobs import FEDERATION, job

from fedward_operator.api.policy import Privacy
from fedward_operator.hub.planning import UnresolvableError, resolve
from fedward_operator.site.admission import violates_privacy

SITES = {"east": {}, "north": {}, "south": {}}
EXTERNAL = {"externalSites": ["east"]}


def plan_of(**spec):
    return resolve(job(list(SITES), **spec), SITES, None, FEDERATION)


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"evaluation": {"externalSites": ["west"]}}, "in spec.sites too"),
        ({"evaluation": {"externalSites": list(SITES)}}, "no site that trains"),
        ({"evaluation": EXTERNAL, "aggregation": {"secure": True}}, "at least 3 sites, and there are 2"),
        ({"evaluation": EXTERNAL, "model": {"network": {}, "local": ["head"]}}, "no values for model.local"),
        ({"evaluation": {"trainAlone": True}}, "set data.testFraction"),
        ({"evaluation": {"subgroups": {"sex": ["female"]}}}, "divides the test patients"),
        ({"evaluation": EXTERNAL | {"subgroups": {"sex": ["male", "Male"]}}}, "one name twice"),
        ({"data": {"dataset": "brats", "testFraction": 0.8}}, "no training patients"),
    ],
)
def test_settings_that_contradict_each_other_are_explained(spec, message):
    with pytest.raises(UnresolvableError, match=message):
        plan_of(**spec)


@pytest.mark.parametrize(
    ("evaluation", "direction"),
    [
        ({}, "maximize"),
        ({"metric": "hd95"}, "minimize"),
        ({"metric": "hd95_bone_loss"}, "minimize"),
        ({"metric": "val/loss"}, "minimize"),
        ({"metric": "dice_bone_loss"}, "maximize"),
        ({"metric": "kappa"}, "maximize"),
        ({"metric": "hd95", "direction": "maximize"}, "maximize"),
        ({"metric": "kappa", "direction": "minimize"}, "minimize"),
    ],
)
def test_a_direction_that_is_left_out_is_that_of_the_metric(evaluation, direction):
    data = {"dataset": "brats", "regions": {"bone_loss": ["lesion"]}}
    assert plan_of(evaluation=evaluation, data=data).evaluation.direction == direction


@pytest.mark.parametrize(
    ("modalities", "stated"),
    [
        (["CT", "PET"], None),
        (["T1", "ct1"], None),
        (["CTA"], ["window"]),
        (["ct", "ct_1", "PET"], ["window", "window", "nonzero"]),
    ],
)
def test_a_plan_states_the_window_of_ct_channels_that_earlier_releases_would_scale_like_mri(modalities, stated):
    data = {"dataset": "brats", "modalities": modalities}
    scaling = plan_of(data=data).training.normalization
    assert (scaling and [each.method for each in scaling]) == stated
    own = {"normalization": [{"method": "zscore"}] * len(modalities)}
    assert {each.method for each in plan_of(data=data, training=own).training.normalization} == {"zscore"}


def test_an_external_site_is_outside_the_quorum_and_the_rules_for_training():
    data = {"dataset": "brats", "testFraction": 0.2, "regions": {f"organ{n}": [f"organ{n}"] for n in range(40)}}
    plan = plan_of(evaluation=EXTERNAL | {"trainAlone": True, "maxMetrics": 83}, data=data)
    privacy = Privacy(require_secure_aggregation=True, evaluation={"trainAlone": False, "maxMetrics": 64})
    east, north = ([each.reason for each in violates_privacy(plan, privacy, site)] for site in ("east", "north"))
    assert plan.rounds.quorum == 2
    assert east == ["TooManyMetrics"]
    assert north == ["TooManyMetrics", "TrainingAloneNotAllowed", "SecureAggregationRequired"]
