import pytest
from tests.unit.autoconfig.factories import plan_for, site


def test_two_equal_sites_get_the_momentum_that_doubles_their_advance():
    assert plan_for(site(), site(), effort="quick").aggregation.server_momentum == 0.5
    assert plan_for(site(), effort="quick").aggregation.algorithm == "FedAvg"


@pytest.mark.parametrize(
    "given",
    [
        {"aggregation": {"algorithm": "FedAvg"}},
        {"rounds": {"count": 3}},
        {"training": {"differentialPrivacy": {"targetEpsilon": 8}}},
        {"model": {"network": {"name": "DynUNet", "args": {"norm_name": "batch"}}}},
    ],
)
def test_there_is_no_momentum_where_it_is_unwanted_or_harmful(given):
    assert plan_for(site(), site(), effort="quick", **given).aggregation.algorithm == "FedAvg"


@pytest.mark.parametrize(("name", "algorithm"), [("percentile", "FedAvgM"), ("svt", "FedAvg")])
def test_only_filters_that_add_noise_turn_momentum_off(name, algorithm):
    plan = plan_for(site(), site(), effort="quick", privacy={"filters": [{"name": name}]})
    assert plan.aggregation.algorithm == algorithm
