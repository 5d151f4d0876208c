"""How the steps of a round are divided among sites of different sizes."""

import pytest
from tests.unit.autoconfig.classification import factories as classification
from tests.unit.autoconfig.factories import job_spec, named, plan_for, site
from tests.unit.autoconfig.study_sizes import BRAINS, hospital, steps

from fedward_autoconfig import configure
from fedward_operator.hub.cautions import cautions
from fedward_protocol.datasets.statistics import LabelStatistics


@pytest.mark.parametrize("effort", ["quick", "full"])
def test_two_sites_with_most_cases_of_fets_take_most_steps(effort):
    plan = plan_for(*BRAINS, effort=effort)
    assert steps(plan, BRAINS[:2]) / steps(plan, BRAINS) == pytest.approx((511 + 382) / 1251, abs=0.08)


def test_tiny_sites_change_neither_the_length_nor_the_warm_up_of_a_full_training():
    plan = plan_for(*BRAINS)
    assert steps(plan, BRAINS) == pytest.approx(250_000, rel=0.03)
    assert plan.training.warmup_steps == 10


def test_the_plan_states_the_wait_for_the_largest_site():
    choices = configure(named(BRAINS), job_spec(BRAINS), effort="full").choices
    (reason,) = (each.reason for each in choices if each.field == "training.localEpochs")
    assert "a round would last 9.3 times as long" in reason  # 205 of an epoch's 509 steps, at 23 sites


@pytest.mark.parametrize("drawn", [True, False])
def test_a_small_site_keeps_its_steps_at_full_if_it_alone_has_drawn_a_label(drawn):
    large = site(cases=300, labels=("liver", LabelStatistics(name="tumour", value=2, drawn=drawn)))
    assert (plan_for(large, site(cases=30)).training.local_steps is None) == drawn


def test_steps_are_equal_if_no_case_of_the_largest_site_has_a_label():
    large = site(cases=300, labels=("liver", LabelStatistics(name="tumour", value=2, cases=0)))
    assert plan_for(large, site(cases=30)).training.local_steps


@pytest.mark.parametrize("effort", ["quick", "full"])
@pytest.mark.parametrize("algorithm", ["Median", "Krum"])
def test_steps_are_equal_if_a_robust_rule_would_drop_the_longer_updates(algorithm, effort):
    assert plan_for(*BRAINS, effort=effort, aggregation={"algorithm": algorithm}).training.local_steps


@pytest.mark.parametrize("sizes", [(20_000, 100, 100), (4000, *[1000] * 20)])
def test_sites_with_too_many_cases_for_epochs_get_the_rounds_of_equal_sites(sizes):
    sites = [site((140, 171, 137), cases=count) for count in sizes]
    assert plan_for(*sites).rounds.count == plan_for(*[sites[0]] * len(sites)).rounds.count


@pytest.mark.parametrize(
    ("deadline", "quorum", "is_warned"), [("1m", "75%", True), ("1h", "75%", False), ("1m", "100%", False)]
)
def test_a_deadline_that_would_leave_out_the_largest_site_gets_a_warning(deadline, quorum, is_warned):
    plan = plan_for(*BRAINS, rounds={"deadline": deadline, "quorum": quorum})
    assert any("rounds.deadline" in str(each) for each in cautions(job_spec(BRAINS), plan, None, BRAINS)) == is_warned


# An epoch has 10 steps at this site, and 2 at one with 40 cases.
LARGE = hospital(200, mild=100, moderate=100)


@pytest.mark.parametrize(
    ("other", "training", "expected"),
    [
        pytest.param(hospital(40, mild=10, severe=30), {}, 6, id="a class of its own"),
        pytest.param(hospital(40, mild=25, severe=None), {}, 6, id="a withheld count"),
        pytest.param(hospital(40, Mild=20, MODERATE=20), {}, None, id="the same classes"),
        pytest.param(hospital(200, mild=100, severe=100), {}, None, id="the same size"),
        pytest.param(hospital(10, severe=10), {}, None, id="too few cases for so many steps"),
        pytest.param(hospital(40, mild=10, severe=30), {"localEpochs": 1}, None, id="given epochs"),
        pytest.param(hospital(40, mild=10, severe=30), {"localSteps": 3}, 3, id="given steps"),
    ],
)
def test_a_classifiers_steps_are_equal_if_a_small_site_has_most_cases_of_a_class(other, training, expected):
    plan = classification.plan_for(LARGE, other, model=classification.MOBILENET, training=training)
    assert plan.training.local_steps == expected
