"""A model that gains a region keeps the predictions of the earlier ones."""

import json

import pytest
import torch
from tests.unit.node.trainer.brats_folders import a_plan

from fedward.initial import load_initial
from fedward.models import arrays_of
from fedward_imaging.segmentation.networks import build_network, initialise
from fedward_protocol.tensors import write_tensors

pytestmark = pytest.mark.torch
STAGES = {"kernel_size": [3] * 3, "strides": [1, 2, 2], "upsample_kernel_size": [2, 2], "filters": [4, 8, 8]}


def plan_of(network, names, activation, **training):
    data = {"dataset": "organs", "modalities": ["MR"], "regions": {name: [name] for name in names}}
    return a_plan(
        model={"network": network}, data=data, training={"patch": [32, 32], "activation": activation, **training}
    )


def logits_of(first, second, folder):
    """Return each output of a model by its name, and of the first model of a job that starts from it."""
    torch.manual_seed(0)
    earlier, later = build_network(first).eval(), build_network(second).eval()
    for parameter in earlier.parameters():
        parameter.data += 0.01 * torch.randn_like(parameter)
    write_tensors(folder / "model.safetensors", arrays_of(earlier))
    image = torch.randn(1, 1, 32, 32)
    initialise(later, second)

    assert load_initial(later, folder / "model.safetensors", json.loads(second.canonical())) == []

    before = dict(zip(first.output_names, earlier(image)[0], strict=True))
    return before, dict(zip(second.output_names, later(image)[0], strict=True))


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
