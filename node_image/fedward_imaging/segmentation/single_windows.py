"""Convolve a single window with oneDNN on a CPU.

PyTorch does so for a batch. For a single volume it judges the size without the last axis, and then often chooses its
own code, in which a small U-Net takes five times as long.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import torch


@contextmanager
def convolving_with_onednn(network: torch.nn.Module) -> Iterator[None]:
    """Make a network's 3D convolutions faster in a prediction on a CPU. Results differ only by rounding.

    PyTorch's own layers return afterwards, because only they can be exported.
    """
    plain = [each for each in network.modules() if type(each) is torch.nn.Conv3d and each.padding_mode == "zeros"]
    layers = plain if torch.backends.mkldnn.is_available() else []  # type: ignore[no-untyped-call]
    for layer in layers:
        layer.__class__ = _Conv3d
    try:
        yield
    finally:
        for layer in layers:
            layer.__class__ = torch.nn.Conv3d


class _Conv3d(torch.nn.Conv3d):
    def forward(self, input: torch.Tensor) -> torch.Tensor:  # noqa: A002 - PyTorch's name
        is_suitable = len(input) == 1 and input.dtype == torch.float32 and torch.backends.mkldnn.enabled
        if not is_suitable or isinstance(self.padding, str):
            return super().forward(input)
        return torch.mkldnn_convolution(
            input, self.weight, self.bias, self.padding, self.stride, self.dilation, self.groups
        )
