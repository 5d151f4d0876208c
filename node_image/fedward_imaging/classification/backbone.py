"""DINOv2 (Oquab et al., 2024, https://arxiv.org/abs/2304.07193), as timm builds it, with the published weights.

A model's bundle contains a copy of this file, so it imports nothing of Fedward that the bundle lacks.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import timm
import torch
from safetensors.torch import load_file

from fedward_imaging.classification.encoder import PictureEncoder
from fedward_imaging.training.dinov2 import TIMM_NAME, in_colour, load_published
from fedward_protocol.dinov2_sizes import LEVELS

_IMAGENET_MEAN = (0.485, 0.456, 0.406)
_IMAGENET_STD = (0.229, 0.224, 0.225)


class Backbone(PictureEncoder):
    """A vision transformer that describes an image by its class token and the mean of its patch tokens.

    Args:
        size: width and height of the images, multiples of `PATCH_SIDE`.
        depth: the number of blocks, from the first.
        multi_level: whether to describe each of the blocks `LEVELS`, and to add the mean of its central tokens.
        windows: in how many windows the images have each channel, if each window is to be described by itself.
            Otherwise neighbouring channels are the colours of one image.
    """

    def __init__(self, size: Sequence[int], depth: int, *, multi_level: bool = False, windows: int = 1) -> None:
        super().__init__()
        self._windows = windows
        self._is_multi_level = multi_level
        width, height = size
        self.vit: Any = timm.create_model(TIMM_NAME, img_size=(height, width), depth=depth)

    def forward(self, pictures: torch.Tensor) -> torch.Tensor:
        """Return the features (slices, `slice_features`) of images (slices, channels, height, width) from 0 to 1."""
        by_window = [in_colour(pictures[:, window :: self._windows].float()) for window in range(self._windows)]
        coloured = torch.cat(by_window, dim=1).flatten(0, 1)
        # `new_tensor` would wait for a GPU.
        mean = torch.stack([coloured.new_full((1, 1), each) for each in _IMAGENET_MEAN])
        std = torch.stack([coloured.new_full((1, 1), each) for each in _IMAGENET_STD])
        inputs = (coloured - mean) / std
        features = self._describe_levels(inputs) if self._is_multi_level else self._describe_last_block(inputs)
        return features.reshape(pictures.shape[0], -1)  # an export would fix `len` at the example's

    def _describe_last_block(self, inputs: torch.Tensor) -> torch.Tensor:
        tokens = self.vit.forward_features(inputs)
        return torch.cat([tokens[:, 0], tokens[:, 1:].mean(dim=1)], dim=1)

    def _describe_levels(self, inputs: torch.Tensor) -> torch.Tensor:
        """Return each level's class token, its mean token, and the mean over the middle half of both axes."""
        levels = self.vit.forward_intermediates(
            inputs, indices=list(LEVELS), return_prefix_tokens=True, norm=True, intermediates_only=True
        )
        rows, columns = (slice(side // 4, side - side // 4) for side in self.vit.patch_embed.grid_size)
        parts = []
        for patches, class_token in levels:
            parts += [class_token[:, 0], patches.mean(dim=(2, 3)), patches[:, :, rows, columns].mean(dim=(2, 3))]
        return torch.cat(parts, dim=1)

    def limit_training(self, blocks: int) -> None:
        """Freeze all but the last blocks and the final normalisation."""
        self.requires_grad_(False)
        self.vit.blocks[-blocks:].requires_grad_(True)
        self.vit.norm.requires_grad_(True)

    def evidence(self, pictures: torch.Tensor, gradient: torch.Tensor) -> torch.Tensor:
        """Return each patch's share in a score, through its token and the attention of each block that the head reads.

        The class token has no place of its own, and the attention shows from which patches it has last read.
        """
        tokens: list[torch.Tensor] = []

        def keep(_layer: object, _inputs: object, output: torch.Tensor) -> None:
            tokens.append(output.requires_grad_())

        def detach(_block: object, inputs: tuple[torch.Tensor]) -> torch.Tensor:
            return inputs[0].detach()

        with torch.enable_grad(), self.vit.norm.register_forward_hook(keep), ExitStack() as hooks:
            for level in LEVELS if self._is_multi_level else (-1,):
                block = self.vit.blocks[level]
                # Otherwise the later levels' evidence would count again in each earlier one.
                hooks.enter_context(block.register_forward_pre_hook(detach))
                hooks.enter_context(block.norm1.register_forward_hook(keep))
            gradients = torch.autograd.grad(self(pictures), tokens, gradient)
        patches = torch.cat(tokens, dim=2)[:, 1:].detach()
        shares = (torch.cat(gradients, dim=2)[:, 1:] * (patches - patches.mean(dim=1, keepdim=True))).sum(dim=2)
        return shares.reshape(len(pictures), -1, *self.vit.patch_embed.grid_size).sum(dim=1)

    def load_published(self, file: Path) -> None:
        """Load the safetensors file of facebook/dinov2-small."""
        load_published(self.vit, load_file(file))
