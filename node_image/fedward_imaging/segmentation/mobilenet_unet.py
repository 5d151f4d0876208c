"""A 2D U-Net whose encoder is a MobileNetV3, for pictures and for the slices of volumes.

A delivered bundle contains a copy of this file, so it imports only PyTorch and `slice_network`.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

import torch
from torch import nn
from torch.nn.functional import conv2d, hardsigmoid, hardswish, interpolate, pixel_shuffle, relu

from fedward_imaging.segmentation.slice_network import ScaledBatchNorm2d, SliceNetwork


class _Row(NamedTuple):
    """One block of MobileNetV3-Large, as in table 1 of Howard et al. (2019)."""

    kernel: int
    expanded: int
    width: int
    stride: int = 1
    squeezed: int = 0


_STEM_WIDTH = 16
_STAGES = (
    (_Row(3, 16, 16),),
    (_Row(3, 64, 24, stride=2), _Row(3, 72, 24)),
    (_Row(5, 72, 40, stride=2, squeezed=24), _Row(5, 120, 40, squeezed=32), _Row(5, 120, 40, squeezed=32)),
    (_Row(3, 240, 80, stride=2), _Row(3, 200, 80), _Row(3, 184, 80), _Row(3, 184, 80)),
    (_Row(3, 480, 112, squeezed=120), _Row(3, 672, 112, squeezed=168)),
)
_STAGES_WITH_RELU = 3
"""The number of early stages that use ReLU. The later stages use the hard swish."""
_DECODER_WIDTHS = (16, 32, 64)
"""The decoder's numbers of channels at a half, a quarter and an eighth of the resolution."""
_GROUPS = 4


class MobileNetUNet(SliceNetwork):
    """MobileNetV3-Large (Howard et al., 2019) down to a sixteenth of the resolution, and a light decoder.

    The encoder's tensors have the names of timm. The decoder ends at half of the resolution, where it also receives the
    picture itself. A sub-pixel convolution (Shi et al., 2016) then gives each pixel a logit of its own, so that thin
    structures cost no layer at full resolution.

    Args:
        spatial_dims: 2 for pictures, 3 for volumes.
        in_channels: the number of image channels.
        out_channels: the number of logits per voxel.
        slice_axis: the axis along which a volume is segmented slice by slice.
        mirror_axis: outside training, the logits are the mean over the image and its mirror image along this axis.
        logit_scale: a fixed factor on the logits. An adaptive optimiser moves a weight by at most its learning rate in
            a step, so a training of few consecutive steps needs it to reach confident predictions.
    """

    first_kernel = "conv_stem.weight"

    def __init__(
        self,
        spatial_dims: int,
        in_channels: int,
        out_channels: int,
        slice_axis: int = 2,
        mirror_axis: int | None = None,
        logit_scale: float = 1.0,
    ) -> None:
        super().__init__(spatial_dims, slice_axis, mirror_axis)
        if not 0 < logit_scale < math.inf:
            raise ValueError("logit_scale must be a number above 0")
        self.logit_scale = float(logit_scale)
        self.encoder = _Encoder(in_channels)
        beside = [stage[-1].width for stage in _STAGES[: len(_DECODER_WIDTHS)]]
        below = [*_DECODER_WIDTHS[1:], _STAGES[-1][-1].width]
        self.decoder = nn.ModuleList(map(_Merge, below, beside, _DECODER_WIDTHS))
        finest = _DECODER_WIDTHS[0]
        self.detail = nn.Conv2d(in_channels, finest, kernel_size=4, stride=2, padding=1, bias=False)
        self.head = nn.Conv2d(finest, out_channels, kernel_size=1)
        self.subpixels = nn.Conv2d(finest, 4 * out_channels, kernel_size=1, bias=False)
        nn.init.zeros_(self.subpixels.weight)
        with torch.no_grad():  # the first logits would otherwise be confident and random
            self.head.weight /= math.sqrt(logit_scale)

    def _segment(self, pictures: torch.Tensor) -> torch.Tensor:
        half, quarter, eighth, _, features = self.encoder(pictures)
        features = self.decoder[2](features, eighth)
        features = self.decoder[1](features, quarter)
        features = self.decoder[0](features, half, self.detail(pictures))
        smooth: torch.Tensor = interpolate(self.head(features).contiguous(), scale_factor=2.0, mode="bilinear")
        return self.logit_scale * (smooth + pixel_shuffle(self.subpixels(features).contiguous(), 2))


class _Encoder(nn.Module):
    """The first five stages of MobileNetV3-Large. Importing timm or torchvision would cost each trainer seconds."""

    def __init__(self, in_channels: int) -> None:
        super().__init__()
        self.conv_stem = nn.Conv2d(in_channels, _STEM_WIDTH, kernel_size=3, stride=2, padding=1, bias=False)
        self.bn1 = ScaledBatchNorm2d(_STEM_WIDTH)
        self.blocks = nn.ModuleList()
        width = _STEM_WIDTH
        for number, rows in enumerate(_STAGES):
            stage = nn.Sequential()
            for row in rows:
                activation = relu if number < _STAGES_WITH_RELU else hardswish
                stage.append(_Separable(width) if row.expanded == width else _Bottleneck(width, row, activation))
                width = row.width
            self.blocks.append(stage)

    def forward(self, pictures: torch.Tensor) -> list[torch.Tensor]:
        """Return the features of each stage."""
        features = [hardswish(_normalised(self.conv_stem, self.bn1, pictures))]
        for stage in self.blocks:
            features.append(stage(features[-1]))
        return features[1:]


class _Separable(nn.Module):
    """A residual block without expansion."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self.conv_dw = _depthwise(width, kernel=3, stride=1)
        self.bn1 = ScaledBatchNorm2d(width)
        self.conv_pw = _pointwise(width, width)
        self.bn2 = ScaledBatchNorm2d(width)

    def forward(self, features: torch.Tensor) -> torch.Tensor:
        filtered = relu(_normalised(self.conv_dw, self.bn1, features), inplace=True)
        return features + _normalised(self.conv_pw, self.bn2, filtered)


class _Bottleneck(nn.Module):
    """An inverted residual block."""

    def __init__(self, in_channels: int, row: _Row, activation: Callable[..., torch.Tensor]) -> None:
        super().__init__()
        self.conv_pw = _pointwise(in_channels, row.expanded)
        self.bn1 = ScaledBatchNorm2d(row.expanded)
        self.conv_dw = _depthwise(row.expanded, row.kernel, row.stride)
        self.bn2 = ScaledBatchNorm2d(row.expanded)
        self.se = _SqueezeExcitation(row.expanded, row.squeezed) if row.squeezed else nn.Identity()
        self.conv_pwl = _pointwise(row.expanded, row.width)
        self.bn3 = ScaledBatchNorm2d(row.width)
        self._activation = activation
        self._is_residual = row.stride == 1 and in_channels == row.width

    def forward(self, features: torch.Tensor) -> torch.Tensor:
        expanded = self._activation(_normalised(self.conv_pw, self.bn1, features), inplace=True)
        filtered = self._activation(_normalised(self.conv_dw, self.bn2, expanded), inplace=True)
        projected = _normalised(self.conv_pwl, self.bn3, self.se(filtered))
        return features + projected if self._is_residual else projected


class _SqueezeExcitation(nn.Module):
    def __init__(self, width: int, squeezed: int) -> None:
        super().__init__()
        self.conv_reduce = nn.Conv2d(width, squeezed, kernel_size=1)
        self.conv_expand = nn.Conv2d(squeezed, width, kernel_size=1)

    def forward(self, features: torch.Tensor) -> torch.Tensor:
        means = features.mean(dim=(2, 3), keepdim=True)
        return features * hardsigmoid(self.conv_expand(relu(self.conv_reduce(means))))


class _Merge(nn.Module):
    """A decoder block that doubles the resolution and merges a skip connection.

    Both inputs are reduced to `width` channels and added, which takes a third of the work of concatenating them.
    """

    def __init__(self, below: int, beside: int, width: int) -> None:
        super().__init__()
        self.below = _pointwise(below, width)
        self.beside = _pointwise(beside, width)
        self.block = nn.Sequential(
            nn.GroupNorm(_GROUPS, width),
            nn.ReLU(inplace=True),
            nn.Conv2d(width, width, kernel_size=3, padding=1, bias=False),
            nn.GroupNorm(_GROUPS, width),
            nn.ReLU(inplace=True),
        )

    def forward(self, below: torch.Tensor, beside: torch.Tensor, detail: torch.Tensor | None = None) -> torch.Tensor:
        summed = interpolate(self.below(below), scale_factor=2.0) + self.beside(beside)
        merged: torch.Tensor = self.block(summed if detail is None else summed + detail)
        return merged


def _normalised(convolution: nn.Conv2d, norm: ScaledBatchNorm2d, features: torch.Tensor) -> torch.Tensor:
    """Apply a convolution and then a batch normalisation to `features`.

    If the normalisation uses its running statistics, it is folded into the convolution's kernel and bias, which saves a
    sixth of a training step.
    """
    if norm.training:
        normalised: torch.Tensor = norm(convolution(features))
        return normalised
    scale = norm.weight * torch.rsqrt(norm.running_var * norm.unit.square() + norm.eps)
    bias = norm.bias - scale * norm.running_mean * norm.unit
    kernel = convolution.weight * scale[:, None, None, None]
    return conv2d(features, kernel, bias, convolution.stride, convolution.padding, groups=convolution.groups)


def _pointwise(in_channels: int, out_channels: int) -> nn.Conv2d:
    return nn.Conv2d(in_channels, out_channels, kernel_size=1, bias=False)


def _depthwise(width: int, kernel: int, stride: int) -> nn.Conv2d:
    return nn.Conv2d(width, width, kernel, stride, padding=kernel // 2, groups=width, bias=False)
