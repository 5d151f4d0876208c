"""Random crops and their augmentation."""

from __future__ import annotations

from collections.abc import Sequence

import torch
from monai import transforms
from monai.data import set_track_meta

from fedward_imaging.segmentation.cases import Item


class Examples(torch.utils.data.Dataset[tuple[torch.Tensor, torch.Tensor]]):
    """Random crops. An index is a case and a seed, so that an example does not depend on the process that draws it."""

    def __init__(self, cases: Sequence[Item], patch: Sequence[int]) -> None:
        keys = ("image", "label")
        augmentation = [
            transforms.RandCropByLabelClassesd(
                keys, "label", patch, indices_key="indices", allow_smaller=True, warn=False, num_classes=1
            ),
            transforms.SpatialPadd(keys, patch),
            *(transforms.RandFlipd(keys, prob=0.5, spatial_axis=axis) for axis in range(3)),
            transforms.RandScaleIntensityd("image", factors=0.1, prob=1.0, channel_wise=True),
            transforms.RandShiftIntensityd("image", offsets=0.1, prob=1.0, channel_wise=True),
        ]
        self._cases, self._transform = cases, transforms.Compose(augmentation)

    def __getitem__(self, index: tuple[int, int]) -> tuple[torch.Tensor, torch.Tensor]:
        """Return an image (channels, *patch) and its regions (regions, *patch), float32."""
        case, seed = index
        item = self._cases[case]()
        self._transform.set_random_state(seed % 2**32)
        set_track_meta(False)  # keeping metadata takes longer than the transforms themselves
        try:
            (example,) = self._transform(item)
        finally:
            set_track_meta(True)
        regions = example["parts"][example["label"][0].long()].movedim(-1, 0)
        return example["image"], regions.float()
