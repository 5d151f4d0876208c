"""The faster convolution of a single window, against PyTorch's in double precision."""

import copy

import pytest
import torch

from fedward_imaging.segmentation.single_windows import convolving_with_onednn

pytestmark = pytest.mark.torch


@pytest.mark.parametrize("windows", [1, 2])
@pytest.mark.parametrize(
    "options",
    [
        {"kernel_size": 3, "padding": 1, "bias": False},
        {"kernel_size": (3, 3, 1), "stride": (2, 2, 1), "padding": (1, 1, 0)},
        {"kernel_size": 3, "dilation": 2, "groups": 2},
        {"kernel_size": 3, "padding": "same"},
        {"kernel_size": 3, "padding": 1, "padding_mode": "reflect"},
    ],
)
def test_the_values_are_those_of_pytorch_and_its_layer_returns(options, windows):
    torch.manual_seed(0)
    layer = torch.nn.Conv3d(2, 4, **options)
    volumes = torch.randn(windows, 2, 9, 8, 7)
    exact = copy.deepcopy(layer).double()(volumes.double())
    with torch.inference_mode(), convolving_with_onednn(layer):
        found = layer(volumes)
    torch.testing.assert_close(found.double(), exact, atol=1e-5, rtol=0)
    assert type(layer) is torch.nn.Conv3d


def test_double_precision_keeps_pytorch_s_convolution():
    layer = torch.nn.Conv3d(1, 2, 3).double()
    volume = torch.randn(1, 1, 5, 5, 5, dtype=torch.float64)
    with convolving_with_onednn(layer):
        found = layer(volume)
    assert torch.equal(found, layer(volume))
