"""The MobileNetUNet's encoder against timm's."""

import pytest
from tests.unit.imaging.segmentation.factories import published
from tests.unit.node.trainer import brats_folders as folders
from tests.unit.node.trainer import program_agent as agent

from fedward_protocol.pretrained import MOBILENET_V3, RESNET_18
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch


def plan_with(pretrained):
    return folders.a_plan(
        model={"network": {"name": "MobileNetUNet", "pretrained": pretrained.name}},
        data={"dataset": "eyes", "modalities": ["red", "green", "blue"], "regions": {"vessel": ["vessel"]}},
        training={"patch": [64, 64]},
    )


@pytest.mark.parametrize("is_training", [False, True], ids=["fixed statistics", "statistics of the batch"])
def test_features_and_gradients_of_the_encoder_are_those_of_timm(is_training):
    import timm
    import torch
    from safetensors.torch import load_file

    from fedward_imaging.segmentation.networks import build_network, initialise

    weights = load_file(published(MOBILENET_V3))
    network = build_network(plan_with(MOBILENET_V3))
    initialise(network, plan_with(MOBILENET_V3))
    encoder = network.encoder.double().train(is_training)
    reference = timm.create_model("mobilenetv3_large_100").double().train(is_training)
    reference.load_state_dict(weights)
    pictures = torch.randn(4, 3, 64, 64, dtype=torch.float64, generator=torch.Generator().manual_seed(0))

    found = encoder(pictures)[-1]
    expected = reference.blocks[:5](reference.bn1(reference.conv_stem(pictures)))
    found.abs().mean().backward()
    expected.abs().mean().backward()

    torch.testing.assert_close(found, expected, atol=1e-3, rtol=1e-3)
    for name, parameter in encoder.named_parameters():
        torch.testing.assert_close(parameter.grad, reference.get_parameter(name).grad, atol=1e-4, rtol=1e-3)


def test_a_logit_scale_multiplies_the_logits_and_the_first_model_still_predicts_background():
    import torch

    from fedward_imaging.segmentation.networks import build_network, initialise

    plain = plan_with(MOBILENET_V3)
    network = plain.model.network.model_copy(update={"pretrained": None, "args": {"logit_scale": 4}})
    plan = plain.model_copy(update={"model": plain.model.model_copy(update={"network": network})})
    torch.manual_seed(0)
    scaled, unscaled = build_network(plan).eval(), build_network(plain).eval()
    initialise(scaled, plan)
    unscaled.load_state_dict(scaled.state_dict())
    pictures = torch.randn(2, 3, 64, 64)

    torch.testing.assert_close(scaled(pictures), 4 * unscaled(pictures))
    assert scaled(pictures).mean().item() == pytest.approx(-3, abs=1.5)


def test_the_weights_of_another_encoder_are_refused(tmp_path):
    with pytest.raises(RefusedError, match=f"set model.network.pretrained to {MOBILENET_V3.name}"):
        agent.create_model(plan_with(RESNET_18), tmp_path)
