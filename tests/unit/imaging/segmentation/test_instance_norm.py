"""The faster instance normalisation, against PyTorch's in double precision."""

import copy

import pytest
import torch
from tests.unit.node.trainer.brats_folders import a_plan

from fedward_imaging.segmentation.instance_norm import keeping_channels_last
from fedward_imaging.segmentation.networks import build_network

pytestmark = pytest.mark.torch


def layers(channels):
    torch.manual_seed(0)
    own = torch.nn.Sequential(torch.nn.InstanceNorm3d(channels, affine=True), torch.nn.ELU(inplace=True))
    for parameter in own.parameters():
        torch.nn.init.normal_(parameter)
    exact = copy.deepcopy(own).double()
    return own, exact


@pytest.mark.parametrize("layout", [torch.contiguous_format, torch.channels_last_3d])
@pytest.mark.parametrize("shape", [(2, 3, 5, 6, 7), (3, 1, 4, 3, 2), (2, 4, 5, 3, 1), (1, 4, 1, 1, 9)])
def test_values_and_gradients_are_those_of_pytorch(shape, layout):
    own, exact = layers(shape[1])
    volumes = (3 * torch.randn(shape) + 2).contiguous(memory_format=layout).requires_grad_()
    direction = torch.randn(shape)

    def results(network, given):
        output = network(given)
        gradients = torch.autograd.grad((output * direction).sum(), [volumes, *network.parameters()])
        return [each.float() for each in (output, *gradients)]

    with keeping_channels_last(own):
        torch.testing.assert_close(results(own, volumes), results(exact, volumes.double()), atol=1e-4, rtol=1e-4)


@torch.inference_mode()
def test_a_crop_of_real_size_that_is_mostly_air_stays_exact():
    own, exact = layers(2)
    volumes = torch.full((1, 2, 128, 128, 128), 3.7).contiguous(memory_format=torch.channels_last_3d)
    volumes[..., :25].normal_(3)
    with keeping_channels_last(own):
        assert (own(volumes) - exact(volumes.double())).abs().max() < 1e-4


def test_a_dynunet_has_pytorchs_own_layers_outside_its_training():
    args = {"kernel_size": [3] * 3, "strides": [1, 2, 2], "upsample_kernel_size": [2] * 2, "filters": [2] * 3}
    network = build_network(a_plan(model={"network": {"name": "DynUNet", "args": args}}))
    with keeping_channels_last(network):
        pass
    kinds = {type(each) for each in network.modules() if isinstance(each, torch.nn.InstanceNorm3d)}
    assert kinds == {torch.nn.InstanceNorm3d}
