"""A model that gains a region keeps the predictions of the earlier ones."""

import json

import pytest
import torch
from tests.unit.node.trainer.brats_folders import a_plan

from fedward.initial import load_initial
from fedward.models import arrays_of
from fedward_imaging.segmentation.networks import build_network
from fedward_protocol.tensors import write_tensors

pytestmark = pytest.mark.torch
STAGES = {"kernel_size": [3] * 3, "strides": [1, 2, 2], "upsample_kernel_size": [2, 2], "filters": [4, 8, 8]}


@pytest.mark.parametrize("activation", ["softmax", "sigmoid"])
@pytest.mark.parametrize("regions", [["aorta", "liver", "portal", "spleen"], ["aorta", "kidney", "liver"]])
@pytest.mark.parametrize(
    "network", [{"name": "MobileNetUNet"}, {"name": "DynUNet", "args": STAGES | {"deep_supervision": True}}]
)
def test_the_earlier_regions_keep_their_logits_in_their_new_places(tmp_path, network, regions, activation):
    def plan_of(names, **training):
        data = {"dataset": "organs", "modalities": ["MR"], "regions": {name: [name] for name in names}}
        return a_plan(
            model={"network": network}, data=data, training={"patch": [32, 32], "activation": activation, **training}
        )

    torch.manual_seed(0)
    first = plan_of(["liver", "spleen"])
    second = plan_of(regions, initialOutputs=first.output_names)
    earlier, later = build_network(first).eval(), build_network(second).eval()
    for parameter in earlier.parameters():
        parameter.data += 0.01 * torch.randn_like(parameter)
    write_tensors(tmp_path / "model.safetensors", arrays_of(earlier))
    image = torch.randn(1, 1, 32, 32)

    assert load_initial(later, tmp_path / "model.safetensors", json.loads(second.canonical())) == []

    before = dict(zip(first.output_names, earlier(image)[0], strict=True))
    after = dict(zip(second.output_names, later(image)[0], strict=True))
    assert all(torch.allclose(before[name], after[name], atol=1e-5) for name in before.keys() & after.keys())
    if activation == "softmax":
        assert (after["aorta"] < after["background"]).all()
