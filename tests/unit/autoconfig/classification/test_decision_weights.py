"""Where the weights of a decision among more than two classes come from, and which jobs keep them."""

from itertools import pairwise

import pytest
from tests.unit.autoconfig.classification.factories import PICTURE, plan_for
from tests.unit.autoconfig.earlier_models import SCORES, TARGETS, planned, trained, without
from tests.unit.autoconfig.factories import site

from fedward_autoconfig.classification.decision_weights import weights_for
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.classifier import weights_by_target


def with_cases(total=None, **counts):
    classes = [{"name": name, "cases": cases} for name, cases in counts.items()]
    targets = [{"name": "Diagnosis", "classes": classes}]
    return site((300, 200), labels=(), channels=(PICTURE,), targets=targets, cases=total or sum(counts.values()))


def listing(classes):
    return {"targets": [{"name": "diagnosis", "classes": list(classes)}]}


SKEWED = with_cases(a=810, b=50, c=10)
WEIGHTS = {0: (1, 16, 91)}


def test_the_cases_of_all_sites_give_the_weights():
    assert weights_by_target(plan_for(with_cases(a=800, b=20), with_cases(A=10, b=30, c=10)).data) == WEIGHTS


def test_one_more_patient_does_not_show_in_the_weights():
    assert weights_by_target(plan_for(with_cases(a=810, b=51, c=10)).data) == WEIGHTS


def test_one_more_case_changes_a_weight_by_at_most_half():
    weights = [weights_for([800, count])[1] for count in range(5, 800)]

    assert max(before / after for before, after in pairwise(weights)) <= 1.5


def test_a_withheld_count_and_a_class_that_no_site_names_get_about_their_true_weights():
    # The site has 10 cases of c and 2 of d.
    plan = plan_for(with_cases(872, a=810, b=50, c=None), data=listing("abcd"), min_cases=5)

    assert weights_by_target(plan.data)[0] == pytest.approx((1, 16, 81, 405), rel=0.3)


def test_a_class_without_cases_counts_like_the_rarest():
    assert weights_by_target(plan_for(SKEWED, data=listing("abcd")).data) == {0: (1, 16, 91, 91)}


def test_classes_that_no_site_counts_need_given_weights():
    uncounted = SKEWED.model_copy(update={"targets": ()})

    with pytest.raises(UnresolvableError, match=r"data\.decisionWeights"):
        plan_for(uncounted, data=listing("abc"))
    assert weights_by_target(plan_for(uncounted, data=listing("abc") | {"decisionWeights": {}}).data) == {}


def test_a_class_that_most_sites_are_too_small_to_name_is_not_taken_for_much_rarer_than_it_is():
    # Each site has 60, 20 and 4 cases, except one with 5 of the last. The true weights are 1, 3 and 780 / 53.
    sites = [with_cases(a=60, b=20, c=5), *[with_cases(84, a=60, b=None)] * 12]

    (weights,) = weights_by_target(plan_for(*sites, data=listing("abc"), min_cases=5).data).values()

    assert weights[:2] == (1, 2.8)
    assert 0.5 < weights[2] / (780 / 53) < 2


def test_a_site_whose_counts_add_up_hides_no_rare_cases():
    sites = [SKEWED, *[with_cases(a=10, b=10)] * 9]

    assert weights_by_target(plan_for(*sites, min_cases=5).data) == {0: (1, 5.7, 91)}


@pytest.mark.parametrize(
    ("statistics", "given"),
    [
        (with_cases(a=810, b=10), {}),
        (with_cases(a=50, b=45, c=55), {}),
        (SKEWED, {"training": {"differentialPrivacy": {"targetEpsilon": 8}}}),
    ],
    ids=["two classes", "no rare class", "private"],
)
def test_other_jobs_get_no_weights(statistics, given):
    assert b"decisionWeights" not in planned(statistics, data=TARGETS, **given)[0].canonical()


def test_an_empty_setting_keeps_the_most_probable_class():
    assert weights_by_target(plan_for(SKEWED, data={"decisionWeights": {}}).data) == {}


@pytest.mark.parametrize("expected", [WEIGHTS, {}])
def test_an_evaluation_decides_like_its_model_whatever_the_sites_classes(expected):
    earlier = trained(SKEWED, {}, data=TARGETS)
    if not expected:
        earlier = without(earlier, "data", "decisionWeights")

    plan, warnings = planned(with_cases(a=10, b=10, c=500), earlier, rounds=SCORES)

    assert weights_by_target(plan.data) == expected
    assert not any("decisionWeights" in each for each in warnings)


def test_an_evaluation_with_another_rule_is_warned_of():
    earlier = trained(SKEWED, {}, data=TARGETS)

    _, warnings = planned(SKEWED, earlier, rounds=SCORES, data={"decisionWeights": {}})

    assert any("decisionWeights" in each for each in warnings)


@pytest.mark.parametrize(
    ("statistics", "weights", "cause"),
    [
        (SKEWED, {"grade": {"a": 2}}, "grade is not a target"),
        (SKEWED, {"diagnosis": {"x": 2}}, "no class x"),
        (with_cases(a=50, b=10), {"diagnosis": {"b": 2}}, "threshold"),
    ],
)
def test_weights_that_would_have_no_effect_are_refused(statistics, weights, cause):
    with pytest.raises(UnresolvableError, match=cause):
        plan_for(statistics, data={"decisionWeights": weights})
