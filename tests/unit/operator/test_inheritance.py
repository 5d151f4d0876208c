"""A dataset inherits each rule that it does not write out. The rules are taken from the schema."""

from typing import get_args

import pytest
from pydantic import BaseModel
from tests.unit.operator.site.conftest import VOLUME, bare_policy
from tests.unit.operator.site.policies import offering

from fedward_operator.api.policy import DatasetPrivacy, Privacy
from fedward_operator.site.terms import describe_rules
from fedward_protocol.plan import Filter

CLIP = {"name": "normClip", "maxNorm": 1}
NOISE = {"name": "gaussianNoise", "maxNorm": 1, "multiplier": 4, "delta": 1e-7}
LARGEST = {"name": "percentile", "keep": 0.1, "clip": 0.1}
EXCLUDE = {"name": "exclude", "tensors": ["head.*"]}
EPSILONS = {"epsilon1": 0.1, "epsilon2": 0.1, "epsilon3": 0.1}
SVT = {"name": "svt", "keep": 0.01, "clip": 1e-5, "threshold": 1e-5, **EPSILONS}
LIMITS = {"maxEpsilon": 3, "maxMetrics": 4, "maxClasses": 0, "intervals": False, "trainAlone": False}
STRICT = {
    "requiredFilters": [EXCLUDE, CLIP, LARGEST, SVT, NOISE],
    "budget": {"epsilon": 8, "delta": 1e-7},
    "patientBudget": {"epsilon": 8, "delta": 1e-7},
    "exactResults": False,
    "requireSecureAggregation": True,
    "sharedNoise": {"colludingSites": 3},
    "minCases": 10,
    "evaluation": LIMITS,
    "allowProfiles": False,
}
"""A value for each rule that is stricter than its default."""
RULES = Privacy.model_validate(STRICT)


def in_force(general, own):
    """Return a dataset's rules, after the defaults have been filled in as by the API server."""
    stored = DatasetPrivacy.model_validate(own).model_dump(by_alias=True, exclude_none=True)
    dataset = {"name": "brats", "volume": VOLUME, "privacy": stored}
    policy = bare_policy(datasets=[dataset], privacy=general).for_dataset("brats")
    assert policy.for_dataset("brats") == policy
    return policy.privacy


def shortest(section):
    return {name: value for name, value in section if type(section).model_fields[name].is_required()}


def test_the_strict_policy_sets_every_rule_of_the_schema():
    assert DatasetPrivacy.model_fields.keys() == Privacy.model_fields.keys()
    assert set(map(type, RULES.required_filters)) == set(get_args(get_args(Filter)[0]))
    sections = [RULES, *RULES.required_filters, *(value for _, value in RULES if isinstance(value, BaseModel))]
    unset = [name for each in sections for name, value in each if value == type(each).model_fields[name].default]
    assert unset == ["subgroups"], "its default is the strictest value"


@pytest.mark.parametrize("name", Privacy.model_fields)
def test_writing_one_rule_removes_no_other(name):
    value = getattr(RULES, name)
    assert in_force(STRICT, {name: shortest(value) if isinstance(value, BaseModel) else value}) == RULES


@pytest.mark.parametrize("rule", RULES.required_filters, ids=lambda rule: rule.name)
def test_naming_one_filter_keeps_its_settings_and_the_other_filters(rule):
    assert in_force(STRICT, {"requiredFilters": [shortest(rule)]}) == RULES


@pytest.mark.parametrize(
    ("general", "own"),
    [
        ({"minCases": 10}, {"minCases": 0}),
        ({"requireSecureAggregation": True}, {"requireSecureAggregation": False}),
        ({"budget": {"epsilon": 1, "delta": 1e-7}}, {"budget": {"epsilon": 8, "delta": 1e-6}}),
        ({"budget": {"epsilon": 1, "delta": 1e-3}}, {"budget": {"epsilon": 8}}),
        ({"evaluation": {"maxEpsilon": 1}}, {"evaluation": {"maxEpsilon": 3, "subgroups": ["sex"]}}),
        ({"evaluation": {"subgroups": ["sex"]}}, {"evaluation": {"maxMetrics": 4}}),
    ],
)
def test_a_written_value_holds_and_so_does_a_stricter_default(general, own):
    assert in_force(general, own) == Privacy.model_validate(own)


@pytest.mark.parametrize(
    ("general", "own", "expected"),
    [
        ([NOISE], [LARGEST], [LARGEST, NOISE]),
        ([NOISE], [NOISE, LARGEST], [NOISE, LARGEST]),
        ([CLIP, NOISE], [NOISE | {"multiplier": 2}], [CLIP, NOISE | {"multiplier": 2}]),
        ([EXCLUDE], [EXCLUDE | {"tensors": ["a"]}], [EXCLUDE | {"tensors": ["a"]}, EXCLUDE]),
        ([CLIP, NOISE, CLIP | {"maxNorm": 9}], [CLIP], [CLIP, NOISE, CLIP | {"maxNorm": 9}]),
        ([CLIP, NOISE, CLIP], [CLIP], [CLIP, NOISE, CLIP]),
        ([LARGEST], [CLIP, NOISE, CLIP], [CLIP, NOISE, CLIP, LARGEST]),
        ([NOISE], [], []),
    ],
)
def test_the_filters_of_both_run_once_and_in_their_order(general, own, expected):
    assert in_force({"requiredFilters": general}, {"requiredFilters": own}) == Privacy(required_filters=expected)


def test_the_description_has_every_inherited_rule():
    text = describe_rules(offering({"privacy": STRICT}, privacy={"budget": {"epsilon": 3}}), "brats")
    assert all(f"{name}: " in text for name in (*STRICT, *LIMITS))
    assert "budget: {epsilon: 3.0, delta: 1e-07}" in text
    assert describe_rules(bare_policy(), "brats") == "approval: manual, minCases: 5"
