"""DINOv2 (Oquab et al., 2024, https://arxiv.org/abs/2304.07193), as timm builds it, with the published weights."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from pathlib import Path
from typing import Any

import timm
import torch
from torch.nn import functional

from fedward.weights import read_weights
from fedward_imaging.classification.pictures import in_colour
from fedward_protocol.classifier import PATCH_SIDE, WIDTH

_SLICES_AT_A_TIME = 8
_IMAGENET_MEAN = (0.485, 0.456, 0.406)
_IMAGENET_STD = (0.229, 0.224, 0.225)

_OUTER_NAMES = {
    "cls_token": "embeddings.cls_token",
    "patch_embed.proj.weight": "embeddings.patch_embeddings.projection.weight",
    "patch_embed.proj.bias": "embeddings.patch_embeddings.projection.bias",
    "norm.weight": "layernorm.weight",
    "norm.bias": "layernorm.bias",
}
_BLOCK_NAMES = {
    "attn.proj": "attention.output.dense",
    "ls1.gamma": "layer_scale1.lambda1",
    "ls2.gamma": "layer_scale2.lambda1",
}
"""The names of timm and those of the published file, where they differ."""


class Backbone(torch.nn.Module):
    """A vision transformer that describes a picture by its class token and the mean of its patch tokens.

    Args:
        size: width and height of the pictures, multiples of `PATCH_SIDE`.
        depth: the number of blocks, from the first.
    """

    def __init__(self, size: Sequence[int], depth: int) -> None:
        super().__init__()
        width, height = size
        self._grid = (height // PATCH_SIDE, width // PATCH_SIDE)
        self.vit: Any = timm.create_model("vit_small_patch14_dinov2", img_size=(height, width), depth=depth)

    def forward(self, pictures: torch.Tensor) -> torch.Tensor:
        """Return the features (slices, `slice_features`) of pictures (slices, channels, height, width) from 0 to 1."""
        coloured = in_colour(pictures.float()).flatten(0, 1)
        mean = coloured.new_tensor(_IMAGENET_MEAN)[:, None, None]
        std = coloured.new_tensor(_IMAGENET_STD)[:, None, None]
        tokens = self.vit.forward_features((coloured - mean) / std)
        features = torch.cat([tokens[:, 0], tokens[:, 1:].mean(dim=1)], dim=1)
        return features.reshape(len(pictures), -1)

    def describe(self, pictures: torch.Tensor) -> torch.Tensor:
        """Compute features without gradients, on the backbone's device and a few slices at a time."""
        device = next(self.parameters()).device
        with torch.no_grad():
            return torch.cat([self(part.to(device)) for part in torch.split(pictures, _SLICES_AT_A_TIME)])

    def load_published(self, file: Path) -> None:
        """Load the safetensors file of facebook/dinov2-small."""
        published = {name: torch.from_numpy(values) for name, values in read_weights(file).items()}
        weights = {name: _published_tensor(name, published) for name in self.vit.state_dict() if name != "pos_embed"}
        weights["pos_embed"] = self._resized_positions(published["embeddings.position_embeddings"])
        self.vit.load_state_dict(weights)

    def _resized_positions(self, positions: torch.Tensor) -> torch.Tensor:
        """Interpolate the position embeddings to this size of picture, as the published model does for each call."""
        side = round((positions.shape[1] - 1) ** 0.5)
        square = positions[:, 1:].reshape(1, side, side, WIDTH).permute(0, 3, 1, 2)
        resized = functional.interpolate(square, self._grid, mode="bicubic")
        return torch.cat([positions[:, :1], resized.flatten(2).transpose(1, 2)], dim=1)


def is_published(tensors: Container[str]) -> bool:
    """Return whether a file's tensors include those of facebook/dinov2-small."""
    return _OUTER_NAMES["cls_token"] in tensors


def _published_tensor(name: str, published: Mapping[str, torch.Tensor]) -> torch.Tensor:
    if name in _OUTER_NAMES:
        return published[_OUTER_NAMES[name]]
    _, number, inner = name.split(".", 2)
    block = f"encoder.layer.{number}"
    if inner.startswith("attn.qkv."):
        kind = inner.removeprefix("attn.qkv.")
        parts = [published[f"{block}.attention.attention.{part}.{kind}"] for part in ("query", "key", "value")]
        return torch.cat(parts)
    for own, other in _BLOCK_NAMES.items():
        inner = inner.replace(own, other)
    return published[f"{block}.{inner}"]
