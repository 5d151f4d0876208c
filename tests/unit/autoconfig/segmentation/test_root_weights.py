"""The weights of many sites, of which one has much of the data."""

import pytest
from tests.unit.autoconfig.factories import job_spec, named, plan_for, site
from tests.unit.autoconfig.segmentation.test_many_sites import THIRTEEN, hospitals, quick

from fedward_autoconfig import configure
from fedward_autoconfig.spec.capabilities import Capabilities

NINE = (70, 27, 18, 16, 11, 10, 6, 6, 3)


def gain_of_four_times_the_cases(plan):
    return plan.aggregation.weight_of(40) / plan.aggregation.weight_of(10)


def test_sites_beside_a_dominant_one_count_by_the_root_of_their_cases_in_as_many_steps():
    plan = quick(NINE)
    plain = quick(NINE, aggregation={"algorithm": "FedAvg"})
    assert gain_of_four_times_the_cases(plan) == 2
    assert (plan.aggregation.server_learning_rate, plan.model.network.args["logit_scale"]) == (1.5, 4)
    assert (plan.training, plan.rounds) == (plain.training, plain.rounds)


@pytest.mark.parametrize(
    "sizes", [THIRTEEN, (305, 201, 188), (36, 27, 13, 11), (400, 3, 3, 3, 3, 3), (30, 30, 30, 30, 3, 3)]
)
def test_few_sites_and_many_of_some_weight_count_by_their_cases(sizes):
    assert gain_of_four_times_the_cases(quick(sizes)) == 4


@pytest.mark.parametrize(
    "given",
    [
        {"aggregation": {"algorithm": "FedAvgM"}},
        {"aggregation": {"secure": True}},
        {"privacy": {"filters": [{"name": "normClip", "maxNorm": 1}]}},
        {"training": {"localSteps": 10}},
        {"training": {"weightCap": 20}},
        {"training": {"proximal": 0.01}},
        {"rounds": {"count": 5}},
        {"effort": "full"},
    ],
)
def test_other_kinds_of_training_keep_their_weights_and_logits(given):
    plan = plan_for(*hospitals(NINE), **{"effort": "quick"} | given)
    assert gain_of_four_times_the_cases(plan) == 4
    assert "logit_scale" not in plan.model.network.args


def test_a_3d_network_keeps_its_weights():
    assert gain_of_four_times_the_cases(plan_for(*(site(cases=size) for size in NINE), effort="quick")) == 4


@pytest.mark.parametrize(("version", "exponent"), [("0.6.0", None), ("0.7.0", 0.5)])
def test_an_older_site_gets_no_setting_that_it_lacks(version, exponent):
    sites = hospitals(NINE)
    capabilities = Capabilities.of_sites([version])
    spec = configure(named(sites), job_spec(sites), effort="quick", capabilities=capabilities).spec
    assert spec["aggregation"].get("weightExponent") == exponent
    assert list(capabilities.conflicts(spec)) == []
