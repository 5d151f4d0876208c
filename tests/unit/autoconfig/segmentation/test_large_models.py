"""The encoding and the rounds of a large model."""

import pytest
from tests.unit.autoconfig.factories import plan_for, site
from tests.unit.autoconfig.study_sizes import steps

from fedward_autoconfig.segmentation.topology import Topology
from fedward_protocol.label_check.schedule import complete_round

CT = site((512, 512, 300), (0.7, 0.7, 1.25), cases=100, channels=["ct"])


@pytest.mark.parametrize("sites", [2, 3, 20])
def test_a_large_model_is_rounded_and_takes_the_same_steps_in_fewer_rounds(sites):
    plan = plan_for(*[CT] * sites)
    assert plan.transport.encoding == "int8"
    assert 60 <= plan.rounds.count <= 100
    assert steps(plan, [CT] * sites) == pytest.approx(250_000 * max(1, sites / 3), rel=0.01)


def test_longer_rounds_do_not_delay_the_check_of_labels_to_the_middle_of_the_job():
    plan = plan_for(CT, CT, CT)
    assert complete_round(plan) <= plan.rounds.count / 5


@pytest.mark.parametrize(
    "given",
    [
        {"effort": "quick"},
        {"training": {"differentialPrivacy": {"targetEpsilon": 8}}},
        {"model": {"trainable": ["output_block.*"]}},
        {"model": {"network": {"name": "DynUNet", "args": {"filters": [8, 16, 32, 64]}}}},
    ],
)
def test_small_or_noisy_updates_stay_exact_and_frequent(given):
    plan = plan_for(CT, CT, CT, **given)
    assert plan.transport.encoding == "fp32"
    assert steps(plan, [CT]) / plan.rounds.count <= 167


@pytest.mark.parametrize(
    ("given", "encoding"), [({"transport": {"encoding": "fp32"}}, "fp32"), ({"aggregation": {"secure": True}}, "int8")]
)
def test_exact_or_masked_updates_keep_the_rounds(given, encoding):
    plan = plan_for(CT, CT, CT, **given)
    assert (plan.transport.encoding, plan.rounds.count) == (encoding, plan_for(CT, CT, CT).rounds.count)


@pytest.mark.parametrize("rounds", [{"count": 500}, {"patience": 100}])
def test_a_job_that_counts_in_rounds_keeps_their_length(rounds):
    assert plan_for(CT, CT, CT, rounds=rounds).training == plan_for(CT, CT, CT).training


@pytest.mark.torch
def test_the_estimated_size_is_that_of_the_network():
    import torch

    from fedward_imaging.segmentation.networks import build_network

    plan = plan_for(site((512, 512, 60), (0.7, 0.7, 3)))
    with torch.device("meta"):
        built = sum(each.numel() for each in build_network(plan).parameters())
    args = plan.model.network.args
    assert Topology(args["strides"], args["kernel_size"], args["filters"]).parameters(1) == pytest.approx(
        built, rel=0.01
    )
