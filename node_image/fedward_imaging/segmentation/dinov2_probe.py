"""A linear head on the patch tokens of a frozen DINOv2 and on fixed filters, for 2D images and slices of volumes.

The tokens tell what a place shows, and the filters tell where exactly its edges lie. Each image's features are
standardised by themselves, because a mean over patients would cost privacy.

A model's bundle contains a copy of this file, so it imports nothing of Fedward that the bundle lacks.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import torch
from safetensors.torch import load_file
from torch import nn
from torch.nn.functional import group_norm, interpolate

from fedward_imaging.segmentation.slice_network import SliceNetwork
from fedward_imaging.training.dinov2 import TIMM_NAME, in_colour, load_published
from fedward_protocol.dinov2_sizes import COLOURS, PATCH_SIDE, WIDTH

# A stored head fits only these features, so other values need another name for the network.
_BLOCKS = (5, 8, 11)
"""The blocks whose tokens the head receives, counted from 0."""
_PIXELS_PER_TOKEN = 8
_PUBLISHED_SIDE = 224
TOKEN_VALUES = len(_BLOCKS) * WIDTH
"""The number of token features for each group of three channels."""
FILTERS = 5
"""The number of filter responses for each channel."""
_FILTER_SCALE = 0.1
"""The standard deviation to which filter responses are scaled. A pixel's token features together have length 1."""
_CONSTANT = 0.15
"""The value of the feature whose weight acts as a bias."""
_MAX_DEVIATIONS = 4.0
_GUIDE_SIGMA = 4.0
"""The size of the guided filter's neighbourhood, in pixels."""
_MIN_GUIDE_VARIANCE = 0.05
"""The guided filter smooths over differences of brightness with a smaller variance. An image's own variance is 1."""
_BIAS_RELIEF = 1 / 3
"""The share of the bias against each region that guided predictions drop, because smoothing shrinks the regions."""


class Features(NamedTuple):
    """The features of one image from which the linear head predicts, in half precision.

    Attributes:
        tokens: DINOv2's patch tokens, as (values, X / 8, Y / 8).
        filters: the responses of fixed filters for brightness and contrast, as (responses, X, Y).
    """

    tokens: torch.Tensor
    filters: torch.Tensor


class DINOv2Probe(SliceNetwork):
    """A linear segmentation head on a frozen DINOv2.

    Only the head is in `state_dict`. Call `load_encoder` before the first prediction.

    Args:
        spatial_dims: 2 for 2D images, 3 for volumes.
        in_channels: the number of image channels. The backbone takes three at a time.
        out_channels: the number of logits per voxel.
        slice_axis: the axis along which a volume is segmented slice by slice.
        guided: whether predictions are smoothed within the edges of the image. Training is the same either way.

    Attributes:
        recall: a function that returns an image's cached features, or None.
    """

    encoder: Any
    stores_encoder = False

    def __init__(
        self, spatial_dims: int, in_channels: int, out_channels: int, slice_axis: int = 2, guided: bool = False
    ) -> None:
        super().__init__(spatial_dims, slice_axis, mirror_axis=None)
        self._is_guided = guided
        self._widths = [math.ceil(in_channels / COLOURS) * TOKEN_VALUES, in_channels * FILTERS, 1]
        self.head = nn.Conv2d(sum(self._widths), out_channels, kernel_size=1)
        for tensor in self.head.parameters():
            nn.init.zeros_(tensor)
        self.recall: Callable[[torch.Tensor], Features | None] = lambda _: None

    def load_encoder(self, weights: Mapping[str, torch.Tensor]) -> None:
        """Build the backbone from the tensors of facebook/dinov2-small."""
        import timm  # this takes seconds, which the other networks do not need

        encoder = timm.create_model(
            TIMM_NAME, img_size=_PUBLISHED_SIDE, depth=max(_BLOCKS) + 1, dynamic_img_size=True, weight_init="skip"
        )
        load_published(encoder, weights)
        # As buffers that are not persistent, its tensors follow the network to a device, but never train or travel.
        for layer in encoder.modules():
            for name, parameter in list(layer.named_parameters(recurse=False)):
                delattr(layer, name)
                layer.register_buffer(name, parameter.detach(), persistent=False)
        self.encoder = encoder.to(self.head.weight.device)

    @torch.no_grad()
    def describe(self, picture: torch.Tensor) -> Features:
        """Return the features of a normalised image (channels, X, Y)."""
        pictures = picture[None].to(self.head.weight).contiguous()
        return Features(self._tokens(pictures)[0].half(), _filters(pictures)[0].half())

    def decide(self, features: Features) -> torch.Tensor:
        """Apply the linear head to an image's features, and return the logits (outputs, X, Y)."""
        assert self.head.bias is not None
        of_tokens, of_filters, of_constant = torch.split(self.head.weight.flatten(1), self._widths, dim=1)
        tokens, filters = (each.to(of_tokens) for each in features)
        bias = self.head.bias[:, None] + _CONSTANT * of_constant
        coarse = (of_tokens @ tokens.flatten(1) + bias).reshape(1, -1, *tokens.shape[1:])
        smooth: torch.Tensor = interpolate(coarse, filters.shape[1:], mode="bilinear")[0]
        return smooth + (of_filters @ filters.flatten(1)).reshape(smooth.shape)

    def __prepare_scriptable__(self) -> nn.Module:
        raise NotImplementedError("a DINOv2Probe has no TorchScript form; use load.py or models/model.pt")

    def _segment(self, pictures: torch.Tensor) -> torch.Tensor:
        assert self.head.bias is not None
        # A job's first model needs no features, and neither does a check of shapes.
        if pictures.is_meta or not self.head.weight.any():
            return self.head.bias[:, None, None].repeat(len(pictures), 1, *pictures.shape[2:])
        # Single precision everywhere, so that the features of all sites and of prediction agree.
        with torch.autocast(pictures.device.type, enabled=False):
            plain = pictures.as_subclass(torch.Tensor)
            return torch.stack([self._predict(each) for each in plain])

    def _predict(self, picture: torch.Tensor) -> torch.Tensor:
        assert self.head.bias is not None
        features = self.recall(picture) or self.describe(picture)
        logits = self.decide(features)
        if not self._is_guided:
            return logits
        brightness = features.filters[: len(picture)].to(logits) / _FILTER_SCALE
        # The bias never trains, and is 0 for the background.
        return guided_filter(logits, brightness) - _BIAS_RELIEF * self.head.bias[:, None, None]

    def _tokens(self, pictures: torch.Tensor) -> torch.Tensor:
        in_rows = in_colour(pictures).flatten(0, 1).mT
        size = [length // _PIXELS_PER_TOKEN * PATCH_SIDE for length in in_rows.shape[2:]]
        enlarged = interpolate(in_rows, size, mode="bicubic")
        blocks = self.encoder.forward_intermediates(enlarged, indices=list(_BLOCKS), intermediates_only=True)
        tokens = torch.cat(blocks, dim=1).mT
        joined = tokens.reshape(len(pictures), -1, *tokens.shape[2:])
        return _standardised(joined, least_variance=1e-8) / math.sqrt(joined.shape[1])


def with_encoder(weights: str, **arguments: Any) -> DINOv2Probe:
    """Build a `DINOv2Probe`, and load its backbone from the safetensors file `weights`. Bundles call this."""
    network = DINOv2Probe(**arguments)
    network.load_encoder(load_file(weights))
    return network


def guided_filter(logits: torch.Tensor, guide: torch.Tensor) -> torch.Tensor:
    """Smooth logits (outputs, X, Y) without crossing the edges of a standardised image (channels, X, Y).

    Around each pixel, the logits are fitted as a linear function of the channels (He et al., 2013, with Gaussian
    windows). That removes specks of noise, and moves the edges of coarse tokens onto the image's own.
    """
    mean_guide = _blurred(guide[None], _GUIDE_SIGMA)[0]

    def covariance_with(values: torch.Tensor, means: torch.Tensor) -> torch.Tensor:
        products = _blurred(guide[:, None] * values, _GUIDE_SIGMA) - mean_guide[:, None] * means
        return products.permute(2, 3, 0, 1)

    mean_logits = _blurred(logits[None], _GUIDE_SIGMA)[0]
    ridge = _MIN_GUIDE_VARIANCE * torch.eye(len(guide)).to(guide)
    solved = torch.linalg.solve(covariance_with(guide, mean_guide) + ridge, covariance_with(logits, mean_logits))
    slopes: torch.Tensor = solved.permute(2, 3, 0, 1)
    intercepts = mean_logits - (slopes * mean_guide[:, None]).sum(dim=0)
    smooth_slopes, smooth_intercepts = (_blurred(each, _GUIDE_SIGMA / 2) for each in (slopes, intercepts[None]))
    return (smooth_slopes * guide[:, None]).sum(dim=0) + smooth_intercepts[0]


def _filters(pictures: torch.Tensor) -> torch.Tensor:
    """Return each channel's brightness, and its contrast to surroundings of several sizes."""
    blurred = {sigma: _blurred(pictures, sigma) for sigma in (1, 2, 4, 16)}
    brightness = torch.cat([blurred[1], blurred[4]], dim=1)
    contrast = torch.cat([pictures - blurred[2], blurred[1] - blurred[4], blurred[1] - blurred[16]], dim=1)
    responses = [_standardised(brightness, least_variance=1e-2), _standardised(contrast, least_variance=1e-3)]
    return _FILTER_SCALE * torch.cat(responses, dim=1).clamp(-_MAX_DEVIATIONS, _MAX_DEVIATIONS)


def _blurred(pictures: torch.Tensor, sigma: float) -> torch.Tensor:
    """Apply a Gaussian filter that gives no weight to what lies beyond the edges."""

    def weights(length: int) -> torch.Tensor:
        positions = torch.arange(length, device=pictures.device)
        exponents = -((positions[:, None] - positions) / sigma).square() / 2
        return exponents.clamp(min=-40).softmax(dim=1)  # denormal numbers are slow

    return weights(pictures.shape[2]) @ pictures @ weights(pictures.shape[3]).T


def _standardised(features: torch.Tensor, least_variance: float) -> torch.Tensor:
    return group_norm(features.contiguous(), features.shape[1], eps=least_variance)
