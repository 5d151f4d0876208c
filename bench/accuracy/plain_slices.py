"""Plain FedAvg of a 2D U-Net on a pretrained ResNet-18, for one label. It uses no Fedward.

`python -m bench.accuracy.plain_slices SECONDS WEIGHTS IMAGES OUT SITE...` trains for so much CPU time, and writes a
mask for each case in IMAGES. Every picture or slice is resized to 128 × 128.
"""

from __future__ import annotations

import copy
import math
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import nibabel
import numpy as np
import timm
import torch
from PIL import Image
from torch import nn
from torch.nn.functional import binary_cross_entropy_with_logits, interpolate

SIZE = (128, 128)
ROUNDS = 20
BATCH = 8
LEARNING_RATE = 2e-3
TRAINING_SHARE = 0.8
"""Of a site's cases, as in `fedward run`."""


class Network(nn.Module):
    """Three stages of ResNet-18, and one convolution for each on the way up."""

    def __init__(self, channels: int, weights: str) -> None:
        super().__init__()
        options = {"in_chans": channels, "out_indices": range(4), "pretrained_cfg_overlay": {"file": weights}}
        self.encoder = timm.create_model("resnet18.a1_in1k", pretrained=True, features_only=True, **options)
        self.decoder = nn.ModuleList()
        for below, beside, width in ((256, 128, 64), (64, 64, 32), (32, 64, 16)):
            convolution = nn.Conv2d(below + beside, width, kernel_size=3, padding=1, bias=False)
            self.decoder.append(nn.Sequential(convolution, nn.GroupNorm(4, width), nn.ReLU()))
        self.head = nn.Conv2d(16, 1, kernel_size=1)
        nn.init.constant_(self.head.bias, -3)

    def forward(self, pictures: torch.Tensor) -> torch.Tensor:
        stages = self.encoder(pictures)
        features = stages.pop()
        for block in self.decoder:
            features = block(torch.cat([interpolate(features, scale_factor=2.0), stages.pop()], dim=1))
        return interpolate(self.head(features), scale_factor=2.0, mode="bilinear")


class Site:
    """The slices of a hospital's training cases."""

    def __init__(self, folder: Path, random: np.random.Generator) -> None:
        masks = sorted((folder / "labelsTr").iterdir())
        masks = [masks[index] for index in random.permutation(len(masks))[: round(TRAINING_SHARE * len(masks))]]
        self.cases = len(masks)
        self.images = torch.cat([read_case(folder / "imagesTr", mask.name.split(".")[0]) for mask in masks])
        self.masks = torch.cat([interpolate((read(mask) > 0).float(), SIZE, mode="area") for mask in masks])
        self._lesions = np.flatnonzero(self.masks.flatten(1).any(dim=1))
        self._left_right = 3 if masks[0].suffix == ".png" else 2
        self._random = random

    def train(self, network: nn.Module, steps: int, learning_rate: float) -> dict[str, torch.Tensor]:
        """Return the weights of a trained copy."""
        network = copy.deepcopy(network).train()
        optimizer = torch.optim.AdamW(network.parameters(), learning_rate, fused=True)
        for _ in range(steps):
            images, masks = self._batch()
            logits = network(images)
            found = logits.sigmoid()
            dice = (2 * (found * masks).sum() + 1) / (found.sum() + masks.sum() + 1)
            optimizer.zero_grad()
            (binary_cross_entropy_with_logits(logits, masks) + 1 - dice).backward()
            optimizer.step()
        return network.state_dict()

    def _batch(self) -> tuple[torch.Tensor, torch.Tensor]:
        """Return slices of which at least half show a lesion, with random mirroring and contrast."""
        rows = [*self._random.choice(self._lesions, BATCH // 2), *self._random.choice(len(self.images), BATCH // 2)]
        images, masks = self.images[rows], self.masks[rows]
        if self._random.random() < 0.5:
            images, masks = images.flip(self._left_right), masks.flip(self._left_right)
        return images * (1 + 0.1 * torch.randn(*images.shape[:2], 1, 1)), masks


def main(seconds: str, weights: str, images: str, out: str, *folders: str) -> None:
    torch.set_num_threads(1)
    torch.manual_seed(0)
    random = np.random.default_rng(0)
    sites = [Site(Path(folder), random) for folder in folders]
    network = Network(sites[0].images.shape[1], weights).to(memory_format=torch.channels_last)
    federate(network, sites, float(seconds))
    Path(out).mkdir(parents=True, exist_ok=True)
    for first_channel in Path(images).glob("*_0000.*"):
        write_mask(network, first_channel, Path(out))


def federate(network: nn.Module, sites: Sequence[Site], seconds: float) -> None:
    """Train until the process has used its CPU time. The speed of the last round decides the steps of the next."""
    shares = np.array([site.cases for site in sites]) / sum(site.cases for site in sites)
    began = time.process_time()
    sites[0].train(network, 10, LEARNING_RATE)
    step_seconds = (time.process_time() - began) / 10
    for number in range(ROUNDS):
        began = time.process_time()
        steps = np.ceil(shares * (seconds - began) / (ROUNDS - number) / step_seconds).clip(min=1).astype(int)
        learning_rate = LEARNING_RATE * (1 + math.cos(math.pi * number / ROUNDS)) / 2
        trained = [site.train(network, count, learning_rate) for site, count in zip(sites, steps, strict=True)]
        weighted = list(zip(shares.tolist(), trained, strict=True))
        network.load_state_dict({name: sum(share * each[name] for share, each in weighted) for name in trained[0]})
        step_seconds = (time.process_time() - began) / steps.sum()
        print(f"round {number + 1}: {steps.sum()} steps", flush=True)


@torch.no_grad()
def write_mask(network: nn.Module, first_channel: Path, out: Path) -> None:
    case, _, ending = first_channel.name.partition("_0000")
    logits = network.eval()(read_case(first_channel.parent, case))
    mask = (interpolate(logits, read(first_channel).shape[2:], mode="bilinear")[:, 0] > 0).numpy().astype(np.uint8)
    if ending == ".png":
        Image.fromarray(mask[0]).save(out / f"{case}{ending}")
    else:
        affine = nibabel.load(first_channel).affine
        nibabel.save(nibabel.Nifti1Image(np.moveaxis(mask, 0, 2), affine), out / f"{case}{ending}")


def read_case(folder: Path, case: str) -> torch.Tensor:
    """Return the standardised and resized slices (slices, channels, *SIZE)."""
    channels = [read(file) for file in sorted(folder.glob(f"{case}_000?.*"))]
    image = torch.cat([(each - each.mean()) / each.std() for each in channels], dim=1)
    return interpolate(image, SIZE, mode="bilinear", antialias=True)


def read(file: Path) -> torch.Tensor:
    """Return a picture or the slices of a volume as (slices, 1, X, Y)."""
    values = np.atleast_3d(Image.open(file) if file.suffix == ".png" else nibabel.load(file).get_fdata())
    return torch.from_numpy(values.astype(np.float32)).movedim(2, 0)[:, None]


if __name__ == "__main__":
    main(*sys.argv[1:])
