"""A model keeps its predictions if its regions or channels change."""

import json

import pytest
import torch
from tests.unit.node.trainer.brats_folders import a_plan

from fedward.initial import load_initial
from fedward.models import arrays_of
from fedward_imaging.segmentation.networks import build_network, initialise
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import write_tensors

pytestmark = pytest.mark.torch
STAGES = {"kernel_size": [3] * 3, "strides": [1, 2, 2], "upsample_kernel_size": [2, 2], "filters": [4, 8, 8]}
RESIDUAL = {"name": "UNet", "args": {"channels": [4, 8], "strides": [2], "num_res_units": 1}}
SMALL = {"name": "DynUNet", "args": STAGES}


def plan_of(network, names, activation, channels=("MR",), rounds=2, **training):
    data = {"dataset": "organs", "modalities": channels, "regions": {name: [name] for name in names}}
    plan = a_plan(
        model={"network": network}, data=data, training={"patch": [32, 32], "activation": activation, **training}
    )
    return plan.model_copy(update={"rounds": plan.rounds.model_copy(update={"count": rounds})})


def logits_of(first, second, folder):
    """Return each output of a model by its name, and of the first model of a job that starts from it."""
    torch.manual_seed(0)
    earlier, later = build_network(first).eval(), build_network(second).eval()
    for parameter in earlier.parameters():
        parameter.data += 0.01 * torch.randn_like(parameter)
    write_tensors(folder / "model.safetensors", arrays_of(earlier))
    channels = {name: torch.randn(1, 32, 32) for name in (*first.data.modalities, *second.data.modalities)}
    initialise(later, second)

    assert load_initial(later, folder / "model.safetensors", json.loads(second.canonical())) == []

    def predict(network, plan):
        image = torch.stack([channels[name] for name in plan.data.modalities], dim=1)
        return dict(zip(plan.output_names, network(image)[0], strict=True))

    return predict(earlier, first), predict(later, second)


@pytest.mark.parametrize("activation", ["softmax", "sigmoid"])
@pytest.mark.parametrize("regions", [["aorta", "liver", "portal", "spleen"], ["aorta", "liver"]])
@pytest.mark.parametrize(
    "network", [{"name": "MobileNetUNet"}, {"name": "DynUNet", "args": STAGES | {"deep_supervision": True}}]
)
def test_the_earlier_regions_keep_their_logits_in_their_new_places(tmp_path, network, regions, activation):
    first = plan_of(network, ["liver", "spleen"], activation)
    second = plan_of(network, regions, activation, initialOutputs=first.output_names)

    before, after = logits_of(first, second, tmp_path)

    assert all(torch.allclose(before[name], after[name], atol=1e-5) for name in before.keys() & after.keys())
    if activation == "softmax":
        assert (after["aorta"] < after["background"]).all()


def test_a_logit_scale_does_not_make_a_new_region_less_likely(tmp_path):
    network = {"name": "MobileNetUNet", "args": {"logit_scale": 8}}
    first = plan_of(network, ["liver"], "softmax")
    second = plan_of(network, ["liver", "spleen"], "softmax", initialOutputs=first.output_names)

    _, after = logits_of(first, second, tmp_path)

    assert torch.allclose(after["background"] - after["spleen"], torch.tensor(3.0), atol=1e-4)


def test_a_region_keeps_its_probability_when_a_new_one_overlaps_it(tmp_path):
    network = {"name": "DynUNet", "args": STAGES}
    first = plan_of(network, ["liver"], "softmax")
    second = plan_of(network, ["liver", "tumour"], "sigmoid", initialOutputs=first.output_names)

    before, after = logits_of(first, second, tmp_path)

    assert torch.allclose(torch.stack(list(before.values())).softmax(0)[1], after["liver"].sigmoid(), atol=1e-5)


@pytest.mark.parametrize("norm", ["instance", "batch"])
def test_a_unet_whose_last_block_has_several_layers_gains_a_region(tmp_path, norm):
    network = {"name": "UNet", "args": RESIDUAL["args"] | {"norm": norm}}
    first = plan_of(network, ["liver", "spleen"], "softmax")
    second = plan_of(network, ["aorta", "liver", "spleen"], "softmax", initialOutputs=first.output_names)

    before, after = logits_of(first, second, tmp_path)

    assert all(torch.allclose(before[name], after[name], atol=1e-5) for name in before)
    assert torch.allclose(after["background"] - after["aorta"], torch.tensor(3.0), atol=1e-4)


@pytest.mark.parametrize("network", [RESIDUAL, SMALL, {"name": "HighResNet"}, {"name": "SegResNet"}])
def test_outputs_that_are_named_in_another_order_are_evaluated_in_the_right_one(tmp_path, network):
    first = plan_of(network, ["a", "b", "c"], "softmax")
    named = ["background", "Spleen", "kidney", "liver"]
    second = plan_of(network, ["kidney", "liver", "spleen"], "softmax", rounds=0, initialOutputs=named)

    before, after = logits_of(first, second, tmp_path)

    for old, new in (("a", "spleen"), ("b", "kidney"), ("c", "liver")):
        assert torch.allclose(before[old], after[new], atol=1e-4)


@pytest.mark.parametrize("channels", [["T2", "T1"], ["FLAIR", "T1", "T2"]])
@pytest.mark.parametrize("network", [RESIDUAL, SMALL, {"name": "MobileNetUNet"}])
def test_added_or_reordered_channels_change_no_prediction(tmp_path, network, channels):
    first = plan_of(network, ["liver"], "softmax", ["T1", "T2"])
    second = plan_of(network, ["liver"], "softmax", channels, initialChannels=["t1", "t2"])

    before, after = logits_of(first, second, tmp_path)

    assert torch.allclose(before["liver"], after["liver"], atol=1e-4)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"initialOutputs": ["liver", "kidney"]}, "has 3 outputs, but training.initialOutputs names 2"),
        ({"initialOutputs": ["background", "renal", "liver"], "rounds": 0}, "no output for kidney"),
        ({"initialChannels": ["T2", "MR"]}, "reads 1 channels, but training.initialChannels names 2"),
        ({"initialChannels": ["T2"]}, "none of the job's channels"),
    ],
)
def test_names_that_do_not_fit_the_weights_are_refused(tmp_path, settings, message):
    first = plan_of(SMALL, ["kidney", "liver"], "softmax")

    with pytest.raises(RefusedError, match=message):
        logits_of(first, plan_of(SMALL, ["kidney", "liver"], "softmax", **settings), tmp_path)
