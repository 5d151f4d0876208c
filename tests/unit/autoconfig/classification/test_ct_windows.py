"""In which windows a classifier sees a CT, and what they cost."""

import pytest
from tests.unit.autoconfig.classification.factories import MOBILENET, hospital, plan_for
from tests.unit.autoconfig.earlier_models import SCORES, TARGETS, planned, trained
from tests.unit.autoconfig.factories import channel, site

from fedward_autoconfig.estimate.costs import ONE_CORE, site_costs
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.classifier import head_inputs

CT = hospital(channels=["ct"])
THREE = [(-1000, 1000), (-160, 240), (0, 100)]
SOFT_TISSUE = {"normalization": [{"method": "window", "lower": -160, "upper": 240}]}
FURTHER = {"normalization": [{"method": "window", "furtherWindows": [{"lower": 0, "upper": 80}]}]}
PRIVATE = {"differentialPrivacy": {"targetEpsilon": 8}}
FULL = {"auto": {"effort": "full"}}


def windows_of(plan):
    (scaling,) = plan.training.normalization
    return [(each.lower, each.upper) for each in (scaling, *(scaling.further_windows or ()))]


@pytest.mark.parametrize("given", [{}, {"training": PRIVATE}, {"model": FULL}, {"model": MOBILENET}])
def test_every_classifier_of_whole_scans_gets_three_windows(given):
    assert windows_of(plan_for(CT, **given)) == THREE


def test_hounsfield_units_need_no_name():
    assert windows_of(plan_for(hospital(channels=[channel("image", hounsfield=True)]))) == THREE


@pytest.mark.parametrize(("model", "factor"), [(None, 3), (FULL, 1)])
def test_the_windows_triple_the_features_and_the_time_of_a_linear_head_only(model, factor):
    three, one = (planned(CT, data=TARGETS, model=model, training=training)[0] for training in ({}, SOFT_TISSUE))

    assert head_inputs(three) == factor * head_inputs(one)
    costs = [site_costs(plan, CT, ONE_CORE) for plan in (three, one)]
    seconds = [each.step_s or each.preparation_s for each in costs]
    assert seconds[0] == pytest.approx(factor * seconds[1], rel=0.05)


@pytest.mark.parametrize("rounds", [{}, SCORES])
@pytest.mark.parametrize(("training", "windows"), [(SOFT_TISSUE, [(-160, 240)]), ({}, THREE)])
def test_a_job_keeps_the_windows_of_its_initial_model(training, windows, rounds):
    earlier = trained(CT, {"malignant": 0.5}, data=TARGETS, training=training)

    assert windows_of(planned(CT, earlier, rounds=rounds)[0]) == windows


def test_a_site_of_the_last_release_gets_the_one_window_that_it_knows():
    plan = plan_for(CT, versions=["0.13.0"])

    assert windows_of(plan) == [(-160, 240)]
    assert "furtherWindows" not in plan.model_dump_json(by_alias=True)


def test_further_windows_are_refused_where_they_would_be_ignored():
    with pytest.raises(UnresolvableError, match="several windows"):
        plan_for(CT, versions=["0.13.0"], training=FURTHER)
    with pytest.raises(UnresolvableError, match="furtherWindows"):
        planned(site(channels=["ct"]), training=FURTHER)
