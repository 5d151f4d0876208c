"""A 2D U-Net whose encoder is a ResNet-18, for pictures and for the slices of volumes.

A delivered bundle contains a copy of this file, so it imports only PyTorch and MONAI.
"""

from __future__ import annotations

from collections.abc import Mapping

import torch
from monai.networks.nets.resnet import ResNet
from torch import nn
from torch.nn.functional import batch_norm, conv2d, group_norm, interpolate

_SIZE_MULTIPLE = 16
_DEVIATIONS_PER_UNIT = 3.0
_STAGE_WIDTHS = (64, 128, 256)
_LEAST_VARIANCE = 1e-2
"""Keeps a feature that hardly varies within a picture from being magnified."""


class ResNetUNet(nn.Module):
    """The first three stages of ResNet-18 (He et al., 2016), and a light decoder.

    The encoder's tensors have the names of torchvision and timm.

    Args:
        spatial_dims: 2 for pictures, 3 for volumes.
        in_channels: of an image.
        out_channels: logits of a voxel.
        slice_axis: of a volume; the slices along it are segmented one by one.
        mirror_axis: outside training, the logits are the mean over the image and its mirror image along this axis.
        linear: no decoder; the logits are linear in the features of the encoder's stages. That leaves 449 parameters
            for each logit, few enough to train with differential privacy.
    """

    def __init__(
        self,
        spatial_dims: int,
        in_channels: int,
        out_channels: int,
        slice_axis: int = 2,
        mirror_axis: int | None = None,
        linear: bool = False,
    ) -> None:
        super().__init__()
        if spatial_dims not in (2, 3) or slice_axis not in (0, 1, 2):
            raise ValueError("spatial_dims must be 2 or 3, and slice_axis 0, 1 or 2")
        if mirror_axis not in (None, *range(spatial_dims)):
            raise ValueError("mirror_axis must be an axis of the images")
        self.mirror_axis = mirror_axis
        self.slice_axis = slice_axis if spatial_dims == 3 else None
        self.encoder = ResNet(
            "basic",
            layers=[2, 2, 2, 1],
            block_inplanes=[64, 128, 256, 1],
            spatial_dims=2,
            n_input_channels=in_channels,
            conv1_t_stride=2,
            feed_forward=False,
            bias_downsample=False,
        )
        # The last stage has three quarters of the parameters, all of which would travel in each round.
        del self.encoder.layer4
        for name, layer in list(self.encoder.named_modules()):
            if isinstance(layer, nn.BatchNorm2d):
                self.encoder.set_submodule(name, ScaledBatchNorm2d(layer.num_features))
        self.linear = linear
        if linear:
            self.head = nn.Conv2d(sum(_STAGE_WIDTHS), out_channels, kernel_size=1)
            nn.init.zeros_(self.head.weight)
        else:
            self.decoder = nn.ModuleList(_block(*widths) for widths in ((256 + 128, 64), (64 + 64, 32), (32 + 64, 16)))
            self.head = nn.Conv2d(16, out_channels, kernel_size=1)

    def load_encoder(self, weights: Mapping[str, torch.Tensor]) -> None:
        """Copy the weights of a ResNet-18 for RGB pictures.

        With another number of channels, each gets an equal share of the response to a grey picture.
        """
        own = self.encoder.state_dict()
        found = {name: weights[name] for name, each in own.items() if each.is_floating_point() and name in weights}
        channels = own["conv1.weight"].shape[1]
        if channels != 3:
            grey = found["conv1.weight"].sum(dim=1, keepdim=True)
            found["conv1.weight"] = grey.repeat(1, channels, 1, 1) / channels
        self.encoder.load_state_dict(own | found)
        for layer in self.encoder.modules():
            if isinstance(layer, ScaledBatchNorm2d):
                layer.choose_unit()

    def forward(self, images: torch.Tensor) -> torch.Tensor:
        """Return the logits (batch, out_channels, *size) of images (batch, in_channels, *size)."""
        logits = self._segment_slices(images)
        if self.training or self.mirror_axis is None:
            return logits
        axis = 2 + self.mirror_axis
        return (logits + self._segment_slices(images.flip(axis)).flip(axis)) / 2

    def _segment_slices(self, images: torch.Tensor) -> torch.Tensor:
        if self.slice_axis is None:
            return self._segment(images)
        slices = images.movedim(2 + self.slice_axis, 1)
        logits = self._segment(slices.flatten(0, 1))
        return logits.reshape(*slices.shape[:2], *logits.shape[1:]).movedim(1, 2 + self.slice_axis)

    def _segment(self, pictures: torch.Tensor) -> torch.Tensor:
        if any(length % _SIZE_MULTIPLE for length in pictures.shape[2:]):
            raise ValueError(f"the sides of a slice must be multiples of {_SIZE_MULTIPLE}")
        encoder = self.encoder
        # Convolutions are faster with the channels last, and keep the layout of their input.
        # `contiguous` would leave a single channel as it is.
        pictures = pictures.clone(memory_format=torch.channels_last)
        half = encoder.act(encoder.bn1(encoder.conv1(pictures)))
        quarter = encoder.layer1(encoder.maxpool(half))
        eighth = encoder.layer2(quarter)
        features = encoder.layer3(eighth)
        if self.linear:
            return interpolate(self._probe([quarter, eighth, features]), scale_factor=4.0, mode="bilinear").contiguous()
        for block, skipped in zip(self.decoder, (eighth, quarter, half), strict=True):
            features = block(torch.cat([interpolate(features, scale_factor=2.0), skipped], dim=1))
        logits: torch.Tensor = interpolate(self.head(features), scale_factor=2.0, mode="bilinear")
        return logits.contiguous()

    def _probe(self, stages: list[torch.Tensor]) -> torch.Tensor:
        """Return the linear head's logits at the resolution of the first stage."""
        assert self.head.bias is not None
        logits = self.head.bias[:, None, None]
        for features, weight in zip(stages, torch.split(self.head.weight, list(_STAGE_WIDTHS), dim=1), strict=True):
            # Each picture is standardised by itself, because a mean over patients would cost privacy.
            standardised = group_norm(features.contiguous(), features.shape[1], eps=_LEAST_VARIANCE)
            logits = logits + interpolate(conv2d(standardised, weight), stages[0].shape[2:], mode="bilinear")
        return logits


class ScaledBatchNorm2d(nn.BatchNorm2d):
    """Batch normalisation that stores its running statistics in a fixed unit for each channel.

    The variances of a pretrained ResNet reach thousands. Their changes would make up nearly the whole norm of an
    update, and a privacy filter that clips the norm would leave nothing of the trained weights.
    """

    running_mean: torch.Tensor
    running_var: torch.Tensor
    unit: torch.Tensor

    def __init__(self, channels: int) -> None:
        super().__init__(channels)
        self.register_buffer("unit", torch.ones(channels))
        self.choose_unit()

    def choose_unit(self) -> None:
        """Convert running statistics that have no unit yet."""
        self.unit = _DEVIATIONS_PER_UNIT * self.running_var.sqrt().clamp(min=1)
        self.running_mean /= self.unit
        self.running_var /= self.unit.square()

    def forward(self, features: torch.Tensor) -> torch.Tensor:
        mean = self.running_mean * self.unit
        variance = self.running_var * self.unit.square()
        result = batch_norm(features, mean, variance, self.weight, self.bias, self.training, eps=self.eps)
        if self.training:
            self.running_mean.copy_(mean / self.unit)
            self.running_var.copy_(variance / self.unit.square())
        return result


def _block(in_channels: int, out_channels: int) -> nn.Module:
    convolution = nn.Conv2d(in_channels, out_channels, kernel_size=3, padding=1, bias=False)
    return nn.Sequential(convolution, nn.GroupNorm(4, out_channels), nn.ReLU(inplace=True))
