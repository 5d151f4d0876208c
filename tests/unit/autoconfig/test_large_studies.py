"""A large study spends its time on training, and one of the usual size keeps its plan."""

import pytest
from tests.unit.autoconfig.classification import factories as classification
from tests.unit.autoconfig.factories import job_spec, plan_for, site
from tests.unit.autoconfig.study_sizes import BRAINS, steps

from fedward_operator.hub.cautions import cautions
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.datasets.validation_sample import sample_size


def bodies(cases=300, labels=117):
    names = [f"organ{number}_left" for number in range(labels)]
    return [site((240, 230, 233), (1.5,) * 3, cases, names, ("ct",))] * 4


# The seconds of a step, of validating a case and of checking its labels were measured on one CPU core.
@pytest.mark.parametrize(("sites", "step_s", "case_s", "check_s"), [(BRAINS, 0.26, 2.6, 1.5), (bodies(), 2, 35, 30)])
def test_scoring_takes_at_most_a_quarter_of_a_quick_training(sites, step_s, case_s, check_s):
    plan = plan_for(*sites, effort="quick")
    validated = sum(sample_size(round(0.2 * each.cases), plan.evaluation.sample_fraction) for each in sites)
    checked = sum(min(each.cases, plan.evaluation.label_check_cases) for each in sites)
    assert plan.validations >= 3
    assert plan.validations * validated * case_s + checked * check_s <= steps(plan, sites) * step_s / 4


@pytest.mark.parametrize(("sites", "case_s"), [(BRAINS, 2.6), (bodies(), 35)])
def test_validation_takes_at_most_a_quarter_of_a_full_training_on_a_fast_gpu(sites, case_s):
    assumed_step_s = 0.25
    plan = plan_for(*sites, effort="full")
    validated = sum(sample_size(round(0.2 * each.cases), plan.evaluation.sample_fraction or 1) for each in sites)
    assert plan.validations >= 3
    assert plan.validations * validated * case_s <= steps(plan, sites) * assumed_step_s / 4


def test_steps_grow_with_the_cases_and_without_a_jump():
    usual, barely, large = (steps(plan_for(*bodies(n, 3), effort="quick"), bodies(n, 3)) for n in (75, 76, 300))
    assert barely == pytest.approx(usual, rel=0.15)
    assert large > 3.5 * usual


@pytest.mark.parametrize(
    ("sites", "effort", "warns"),
    [(bodies(), "quick", True), (bodies(), "full", False), (bodies(20, 5), "quick", False)],
)
def test_the_plan_says_when_it_is_too_short_for_a_large_data_set(sites, effort, warns):
    found = cautions(job_spec(sites), plan_for(*sites, effort=effort), None, sites)
    assert any("too short for" in each.message for each in found) == warns


@pytest.mark.parametrize("effort", ["quick", "full"])
@pytest.mark.parametrize("pooled", [site(cases=260), site((256, 200), cases=700), site((140, 171, 137), cases=285)])
def test_a_study_of_the_usual_size_scores_everybody(pooled, effort):
    evaluation = plan_for(pooled, effort=effort).evaluation
    assert (evaluation.sample_fraction, evaluation.label_check_cases) == (None, None)


def test_the_full_effort_checks_all_labels_if_that_is_quick():
    assert plan_for(*bodies()).evaluation.label_check_cases is None


def test_noisy_scores_are_never_those_of_a_sample():
    noise = {"noise": {"epsilon": 1}}
    assert plan_for(*BRAINS, effort="quick", evaluation=noise).evaluation.sample_fraction is None
    with pytest.raises(UnresolvableError, match="would hide a sample's scores"):
        plan_for(*BRAINS, effort="quick", evaluation=noise | {"sampleFraction": 0.1})


@pytest.mark.parametrize(
    ("network", "cases", "expected"),
    [("MobileNetV3", 20_000, (0.25, 2000)), ("MobileNetV3", 700, (None, None)), ("DINOv2", 20_000, (None, None))],
)
def test_only_a_fine_tuning_on_many_pictures_takes_samples(network, cases, expected):
    plan = classification.plan_for(classification.hospital(cases=cases), model={"network": {"name": network}})
    assert (plan.evaluation.sample_fraction, plan.evaluation.label_check_cases) == expected


@pytest.mark.parametrize(
    ("rounds", "every", "validated"), [(10, 4, [1, 4, 8, 10]), (3, 1, [1, 2, 3]), (1, 5, [1]), (0, 1, [0])]
)
def test_a_long_training_validates_its_first_model_in_place_of_the_untrained_one(rounds, every, validated):
    plan = plan_for(site(), rounds={"count": rounds}, evaluation={"every": every})
    assert [number for number in range(rounds + 1) if plan.validates(number)] == validated
    assert plan.validations == len(validated)


def test_no_early_validation_spends_a_privacy_budget():
    assert plan_for(*BRAINS, evaluation={"noise": {"epsilon": 1}}).evaluation.early is None
