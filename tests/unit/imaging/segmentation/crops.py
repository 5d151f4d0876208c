"""Single training crops, drawn and augmented as the built-in task does."""

from __future__ import annotations

from collections.abc import Sequence

import torch

from fedward_imaging.segmentation.augmentation import Crop, augment
from fedward_imaging.segmentation.cases import Item
from fedward_imaging.segmentation.sampling import Index, Sampler
from fedward_protocol.plan import Augmentation


class Crops:
    """Random crops. An index is a case and a seed, so that a crop does not depend on the process that draws it.

    Args:
        cases: the preprocessed cases to crop from.
        patch: the size of a crop in voxels, along three axes.
        mirror: the axes along which crops may be mirrored.
        augmentation: the plan's `training.augmentation`.
        foreground_fraction: the share of crops that are centred on a labelled voxel; None chooses it automatically.
    """

    def __init__(
        self,
        cases: Sequence[Item],
        patch: Sequence[int],
        mirror: Sequence[int] = (0, 1, 2),
        augmentation: Augmentation | None = None,
        foreground_fraction: float | None = None,
    ) -> None:
        self._sampler = Sampler(cases, patch, mirror, augmentation, foreground_fraction)

    def __getitem__(self, index: Index) -> Crop:
        with torch.random.fork_rng(devices=[]):
            torch.default_generator.manual_seed(index[1])
            (crop,) = augment(self._sampler[[index]], self._sampler.patch, torch.device("cpu"))
        return crop
