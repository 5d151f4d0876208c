"""MobileNetV3-Large (Howard et al., 2019) as the backbone of a classifier, cut off at a sixteenth of the resolution.

A model's bundle contains a copy of this file, so it imports nothing of Fedward but `encoder`, `encoders` and
`mobilenet`.
"""

from __future__ import annotations

from pathlib import Path

import torch
from safetensors.torch import load_file
from torch.nn.functional import hardswish

from fedward_imaging.classification.encoder import PictureEncoder
from fedward_imaging.training.encoders import ScaledBatchNorm2d, load_encoder
from fedward_imaging.training.mobilenet import FIRST_KERNEL, STAGE_WIDTHS, Encoder, normalised, pointwise

FEATURES = 672
_NEXT_BLOCK = "blocks.5.0."
"""The block of the published network that follows the encoder. The backbone ends with its first layer."""
_IMAGENET_MEAN = 0.45
_IMAGENET_STD = 0.226


class MobileNetBackbone(PictureEncoder):
    """Describes an image by the mean of each of `FEATURES` feature maps."""

    width = FEATURES
    first_kernel = f"encoder.{FIRST_KERNEL}"

    def __init__(self, channels: int) -> None:
        super().__init__()
        self.encoder = Encoder(channels)
        self.conv_pw = pointwise(STAGE_WIDTHS[-1], FEATURES)
        self.bn1 = ScaledBatchNorm2d(FEATURES)

    def forward(self, pictures: torch.Tensor) -> torch.Tensor:
        """Return the features (images, `FEATURES`) of images (images, channels, height, width) from 0 to 1."""
        return self._maps(pictures).mean(dim=(2, 3))

    def evidence(self, pictures: torch.Tensor, gradient: torch.Tensor) -> torch.Tensor:
        """Return each place's share in a score, from the last feature maps."""
        with torch.no_grad():
            shares = (self._maps(pictures) * gradient[:, :, None, None]).sum(dim=1)
        return shares - shares.mean(dim=(1, 2), keepdim=True)

    def load_published(self, file: Path) -> None:
        """Load the safetensors file of timm/mobilenetv3_large_100.ra_in1k."""
        published = load_file(file)
        weights = {f"encoder.{name}": values for name, values in published.items()}
        weights |= {name.removeprefix(_NEXT_BLOCK): each for name, each in published.items() if _NEXT_BLOCK in name}
        load_encoder(self, self.first_kernel, weights)

    def _maps(self, pictures: torch.Tensor) -> torch.Tensor:
        standardised = (pictures.float() - _IMAGENET_MEAN) / _IMAGENET_STD
        # Convolutions are faster with the channels last. `contiguous` would leave a single channel as it is.
        *_, features = self.encoder(standardised.clone(memory_format=torch.channels_last))
        return hardswish(normalised(self.conv_pw, self.bn1, features))
