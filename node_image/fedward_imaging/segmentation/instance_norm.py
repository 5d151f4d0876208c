"""Instance normalisation that keeps a volume's channels last, the layout in which a CPU convolves fastest.

PyTorch's instance normalisation undoes that layout after each convolution. Its batch normalisation keeps it, but then
adds up the voxels one by one in float32, which is wrong by a tenth of a standard deviation in a crop of 128³ voxels.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch.autograd.function import once_differentiable


@contextmanager
def keeping_channels_last(network: torch.nn.Module) -> Iterator[None]:
    """Make a network's 3D instance normalisation faster on a CPU. Its tensors keep their names and values.

    PyTorch's own layers return afterwards, because only they can be exported, scripted and differentiated twice.
    """
    plain = (each for each in network.modules() if type(each) is torch.nn.InstanceNorm3d)
    layers = [each for each in plain if each.affine and not each.track_running_stats]
    for layer in layers:
        layer.__class__ = _InstanceNorm3d
    try:
        yield
    finally:
        for layer in layers:
            layer.__class__ = torch.nn.InstanceNorm3d


class _InstanceNorm3d(torch.nn.InstanceNorm3d):
    def forward(self, input: torch.Tensor) -> torch.Tensor:  # noqa: A002 - PyTorch's name
        if not input.is_cpu or input.dtype != torch.float32:
            return super().forward(input)
        normalised: torch.Tensor = _Normalise.apply(input, self.weight, self.bias, self.eps)  # type: ignore[no-untyped-call]
        return normalised


class _Normalise(torch.autograd.Function):
    @staticmethod
    def forward(ctx: Any, volumes: torch.Tensor, weight: torch.Tensor, bias: torch.Tensor, eps: float) -> torch.Tensor:
        channels = len(weight)
        voxels = volumes.shape[2:].numel()
        result = torch.empty_like(volumes, memory_format=torch.channels_last_3d)
        output = _rows(result)

        rows = _rows(volumes)
        centred = rows - _along(rows, _sums(rows, channels) / voxels)
        variance = _sums(torch.mul(centred, centred, out=output), channels) / voxels
        precision = torch.rsqrt(variance + eps)
        scale = weight * precision
        torch.addcmul(_along(rows, bias[None]), centred, _along(rows, scale), out=output)
        ctx.save_for_backward(centred, precision, scale)
        return result

    @staticmethod
    @once_differentiable
    def backward(ctx: Any, gradient: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor, torch.Tensor, None]:
        centred, precision, scale = ctx.saved_tensors
        channels = gradient.shape[1]
        voxels = gradient.shape[2:].numel()
        result = torch.empty_like(gradient, memory_format=torch.channels_last_3d)
        output = _rows(result)

        rows = _rows(gradient)
        of_bias = _sums(rows, channels)
        of_weight = _sums(torch.mul(rows, centred, out=output), channels) * precision
        # Each voxel also acts through the mean and the variance of its channel.
        share = scale / -voxels
        torch.addcmul(_along(rows, share * of_bias), centred, _along(rows, share * of_weight * precision), out=output)
        output.addcmul_(rows, _along(rows, scale))
        return result, of_weight.sum(0), of_bias.sum(0), None


def _rows(volumes: torch.Tensor) -> torch.Tensor:
    """Return (batch, channels, X, Y, Z) as (batch, X × Y, Z × channels), which is a view if the channels are last.

    Such long rows fill the processor's vector registers even if there are few channels.
    """
    return volumes.movedim(1, -1).reshape(len(volumes), volumes.shape[2] * volumes.shape[3], -1)


def _sums(rows: torch.Tensor, channels: int) -> torch.Tensor:
    """Return the sums over all voxels as (batch, channels)."""
    return rows.sum(1).view(len(rows), -1, channels).sum(1)


def _along(rows: torch.Tensor, values: torch.Tensor) -> torch.Tensor:
    """Repeat (batch, channels) along a row, so that it broadcasts over `rows`."""
    count, channels = values.shape
    return values[:, None].expand(count, rows.shape[2] // channels, channels).reshape(count, 1, -1)
