"""Every configuration is a valid plan whose network accepts its patch."""

import importlib
import inspect
import math

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.unit.autoconfig.factories import plan_for, site

from fedward_protocol.networks.table import NETWORKS, network_names

pytestmark = pytest.mark.torch


def forward_flops(plan):
    """Run the network on the patch without computing, check its output, and count its arithmetic."""
    import torch
    from monai.networks import nets
    from torch.utils.flop_counter import FlopCounterMode

    from fedward_imaging.segmentation.mobilenet_unet import MobileNetUNet
    from fedward_imaging.segmentation.resnet_unet import ResNetUNet

    patch = plan.training.patch
    channels = len(plan.data.modalities)
    outputs = len(plan.data.regions)
    network = plan.model.network
    own = {"ResNetUNet": ResNetUNet, "MobileNetUNet": MobileNetUNet}
    with torch.device("cpu" if network.name == "SwinUNETR" else "meta"):
        architecture = own.get(network.name) or getattr(nets, network.name)
        built = architecture(spatial_dims=len(patch), in_channels=channels, out_channels=outputs, **network.args)
    with FlopCounterMode(display=False) as counter:
        assert built.to("meta").eval()(torch.empty(1, channels, *patch, device="meta")).shape == (1, outputs, *patch)
    return counter.get_total_flops()


@st.composite
def jobs(draw):
    dimensions = draw(st.sampled_from([2, 3]))

    def per_axis(numbers):
        return st.lists(numbers, min_size=dimensions, max_size=dimensions)

    spacings = per_axis(st.floats(0.3, 8) | st.floats(1e-4, 100))
    sites = st.builds(
        site,
        shape=per_axis(st.integers(1, 600) | st.integers(1, 50_000)),
        spacing=spacings,
        cases=st.integers(1, 300) | st.integers(1, 10**7),
        labels=st.just([f"organ{number}" for number in range(draw(st.sampled_from([1, 3, 117])))]),
        channels=st.just(draw(st.sampled_from([["ct"], "abcdefghijklmnop"]))),
    )
    training = {
        "patch": per_axis(st.integers(2, 300)),
        "spacing": spacings,
        "batchSize": st.integers(1, 32),
        "localEpochs": st.integers(1, 1000),
        "localSteps": st.integers(1, 10**6),
        "differentialPrivacy": st.just({"noiseMultiplier": 1}),
    }
    return draw(st.lists(sites, min_size=1, max_size=3)), draw(st.fixed_dictionaries({}, optional=training))


@pytest.mark.thorough
@settings(max_examples=20)
@given(jobs(), st.sampled_from(["quick", "full"]), st.floats(1, 200))
def test_any_data_give_a_network_that_accepts_its_patch(job, effort, memory_gib):
    sites, training = job
    plan = plan_for(*sites, effort=effort, memory_gib=memory_gib, training=training)
    assert forward_flops(plan) > 0
    assert training.items() <= plan.training.model_dump(mode="json", by_alias=True, exclude_unset=True).items()


@pytest.mark.parametrize(
    ("name", "args"),
    [
        ("SegResNet", {}),
        pytest.param("SegResNet", {"blocks_down": [1] * 6, "blocks_up": [1] * 5}, marks=pytest.mark.thorough),
        ("SegResNetDS", {}),
        ("BasicUNet", {}),
        ("UNet", {"channels": [4, 8, 16], "strides": [3, 2]}),
        ("AttentionUnet", {"channels": [4, 8, 16], "strides": [2, 2]}),
        ("VNet", {}),
        ("HighResNet", {}),
        ("SwinUNETR", {"feature_size": 12}),
        ("UNETR", {"img_size": 48}),
        ("DynUNet", {"filters": [4, 8, 8, 8, 8]}),
        ("DynUNet", {"strides": [1, [2, 2, 1], 2, 2, 2, 2]}),
    ],
)
def test_a_given_network_gets_a_patch_that_it_accepts(name, args):
    plan = plan_for(site((27, 35, 9)), effort="quick", model={"network": {"name": name, "args": args}})
    assert plan.model.network.name == name
    assert args.items() <= plan.model.network.args.items()
    assert forward_flops(plan) > 0


def test_quick_effort_costs_about_the_same_for_any_size_of_scans_and_more_for_many_cases():
    def flops(*sites, network="DynUNet"):
        plan = plan_for(*sites, effort="quick", model={"network": {"name": network}})
        training = plan.training
        epochs = [math.ceil(0.8 * each.cases / training.batch_size) for each in sites]
        steps = sum(training.local_steps or training.local_epochs * epoch for epoch in epochs)
        return forward_flops(plan) * training.batch_size * steps * plan.rounds.count

    # A network that sees whole scans gets half of the budget.
    reference = 2 * flops(site(cases=150), site(cases=70))
    large = [
        site((512, 512, 600), (0.7, 0.7, 1), cases=150),
        site((320, 320, 20), (0.6, 0.6, 4), cases=30),
        site((4000, 3000), cases=500),
    ]
    for each in large:
        assert 0.4 < flops(each, each) / reference < 1.5
    most_growth = 24
    for each in (site((512, 512, 600), (0.7, 0.7, 1), cases=5000), site((4000, 3000), cases=100_000)):
        assert 0.4 < flops(each, each) / (most_growth * reference) < 1.5
    assert flops(site((16, 16, 16), cases=6)) < reference / 40
    for network in ("ResNetUNet", "MobileNetUNet"):
        slices = [flops(each, each, network=network) for each in large]
        assert max(slices) < 1.5 * min(slices)


@pytest.mark.torch
@pytest.mark.parametrize("name", network_names(lambda row: row.arguments))
def test_the_table_lists_the_arguments_of_the_networks_class(name):
    row = NETWORKS[name]
    taken = inspect.signature(getattr(importlib.import_module(row.module), name)).parameters
    assert {"spatial_dims", "in_channels", "out_channels", *row.arguments} == set(taken)
