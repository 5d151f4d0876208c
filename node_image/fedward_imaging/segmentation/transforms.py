"""Random crops and their augmentation."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import torch
from monai import transforms
from monai.data import set_track_meta
from numpy.typing import NDArray
from scipy.spatial.transform import Rotation

from fedward_autoconfig.sides import sided_axes
from fedward_imaging.boxes import whole
from fedward_imaging.segmentation.cases import INSIDE, Item
from fedward_imaging.segmentation.resampling import cut, resample, source_box
from fedward_protocol.plan import Augmentation, Plan

_KEYS = ("image", "label")
_THICK = 3
"""Slices are thick if they lie so many times further apart than the voxels within them."""


class Crop(NamedTuple):
    """A training example: image (channels, *patch), and label (1, *patch) and parts as in `Item`."""

    image: torch.Tensor
    label: torch.Tensor
    parts: torch.Tensor

    def regions(self) -> torch.Tensor:
        """Return 0, `INSIDE` or `UNKNOWN` (regions, *patch). With a hundred regions that is too large to be loaded."""
        return self.parts.T[:, self.label[0].long()]


def mirrored_axes(plan: Plan) -> tuple[int, ...]:
    """Return the job's axes, or all but those along which a mirrored crop would swap labels such as left and right."""
    if plan.training.mirror is not None:
        return tuple(sorted(set(plan.training.mirror)))
    regions = plan.data.regions or {}
    sided = sided_axes([*regions, *(label for labels in regions.values() for label in labels)])
    if len(plan.training.patch) == 2:  # the axes of a picture have no anatomical meaning
        return () if sided else (0, 1)
    return tuple(axis for axis in range(3) if axis not in sided)


class Crops(torch.utils.data.Dataset[Crop]):
    """Random crops. An index is a case and a seed, so that a crop does not depend on the process that draws it.

    Args:
        cases: to draw from.
        patch: three numbers.
        mirror: axes.
        augmentation: as in the plan.
        foreground_fraction: as in the plan.
    """

    def __init__(
        self,
        cases: Sequence[Item],
        patch: Sequence[int],
        mirror: Sequence[int] = (0, 1, 2),
        augmentation: Augmentation | None = None,
        foreground_fraction: float | None = None,
    ) -> None:
        changes = augmentation or Augmentation()
        steps: list[Any] = [_RandomCrop(patch, changes, foreground_fraction)]
        if augmentation is None and foreground_fraction is None:
            steps = [
                transforms.RandCropByLabelClassesd(
                    _KEYS, "label", patch, indices_key="indices", allow_smaller=True, warn=False, num_classes=1
                ),
                transforms.SpatialPadd(_KEYS, patch),
            ]
        steps += [transforms.RandFlipd(_KEYS, prob=0.5, spatial_axis=axis) for axis in mirror]
        steps += _intensity_changes(changes)
        self._cases = cases
        self._transform = transforms.Compose(steps)

    def __getitem__(self, index: tuple[int, int]) -> Crop:
        case, seed = index
        item = self._cases[case]()
        self._transform.set_random_state(seed % 2**32)
        set_track_meta(False)  # keeping metadata takes longer than the transforms themselves
        try:
            (crop,) = self._transform({key: item[key] for key in (*_KEYS, "indices", "parts", "spacing")})
        finally:
            set_track_meta(True)
        # A view of the case would make a DataLoader's worker send all of it.
        return Crop(crop["image"].clone(), crop["label"].clone(), item["parts"].clone())


class Examples(torch.utils.data.Dataset[tuple[torch.Tensor, torch.Tensor]]):
    """`Crops` as pairs of an image (channels, *patch) and its regions (regions, *patch), float32."""

    def __init__(self, cases: Sequence[Item], patch: Sequence[int]) -> None:
        self._crops = Crops(cases, patch)

    def __getitem__(self, index: tuple[int, int]) -> tuple[torch.Tensor, torch.Tensor]:
        crop = self._crops[index]
        return crop.image, crop.regions().float()


def _intensity_changes(changes: Augmentation) -> list[Any]:
    steps: list[Any] = []
    if changes.intensity:
        steps.append(transforms.RandScaleIntensityd("image", factors=changes.intensity, prob=1.0, channel_wise=True))
        steps.append(transforms.RandShiftIntensityd("image", offsets=changes.intensity, prob=1.0, channel_wise=True))
    if changes.gamma:
        exponents = (1 - changes.gamma, 1 + changes.gamma)
        steps.append(transforms.RandAdjustContrastd("image", changes.probability, exponents, retain_stats=True))
    if changes.noise:
        steps.append(transforms.RandGaussianNoised("image", changes.probability, std=changes.noise))
    return steps


class _RandomCrop(transforms.Randomizable):
    """Crops, turns and scales in one step, so that a turned crop has anatomy in its corners and not padding."""

    def __init__(self, patch: Sequence[int], changes: Augmentation, foreground_fraction: float | None) -> None:
        self._patch = np.array(patch)
        self._changes = changes
        self._foreground_fraction = foreground_fraction

    def __call__(self, case: dict[str, Any]) -> list[dict[str, torch.Tensor]]:
        matrix = np.eye(4)
        if self.R.random() < self._changes.probability:
            matrix[:3, :3] = self._turn(np.array(case["spacing"]))
        corner = self._corner(case)
        if np.allclose(matrix, np.eye(4), rtol=0, atol=1e-7):
            window = tuple(map(slice, corner.tolist(), (corner + self._patch).tolist()))
            return [{key: cut(case[key], window) for key in _KEYS}]
        middle = (self._patch - 1) / 2
        matrix[:3, 3] = corner + middle - matrix[:3, :3] @ middle
        box = whole(self._patch.tolist())
        source = source_box(box, matrix, case["image"].shape[1:])
        image = resample(case["image"][:, *source], source, box, matrix, "bilinear", "zeros")
        label = resample(case["label"][:, *source], source, box, matrix, "nearest", "zeros")
        # Copied, because MONAI changes intensities in place.
        return [{"image": image.clone(), "label": label.to(case["label"].dtype)}]

    def _corner(self, case: dict[str, Any]) -> NDArray[np.int64]:
        """Return the crop's first voxel. A crop lies within the case, or a smaller case within the crop."""
        shape = case["image"].shape[1:]
        room = np.subtract(shape, self._patch)
        lowest = np.minimum(room, 0)
        highest = np.maximum(room, 0)
        is_region = (case["parts"] == INSIDE).any(dim=1).tolist()
        regions = [voxels for voxels, wanted in zip(case["indices"], is_region, strict=True) if wanted and len(voxels)]
        fraction = self._foreground_fraction
        if fraction is None:
            fraction = len(regions) / (len(regions) + 1)
        if not regions or self.R.random() >= fraction:
            return np.asarray(self.R.randint(lowest, highest + 1))
        voxels = regions[self.R.randint(len(regions))]
        centre = np.unravel_index(int(voxels[self.R.randint(len(voxels))]), shape)
        return np.asarray(np.clip(np.array(centre) - self._patch // 2, lowest, highest))

    def _turn(self, spacing: NDArray[np.float64]) -> NDArray[np.float64]:
        """Return a random rotation and scaling in millimetres, as a matrix for voxel indices."""
        angles = self.R.uniform(-self._changes.rotation, self._changes.rotation, 3)
        zoom = np.full(3, 1 + self.R.uniform(-self._changes.scaling, self._changes.scaling))
        flat_axes = np.flatnonzero(self._patch == 1)
        if len(flat_axes) or spacing.max() >= _THICK * spacing.min():
            normal = int(flat_axes[-1] if len(flat_axes) else spacing.argmax())
            angles[np.arange(3) != normal] = 0
            zoom[normal] = 1
        rotation = Rotation.from_euler("xyz", angles, degrees=True).as_matrix()
        return np.asarray(np.diag(1 / spacing) @ rotation @ np.diag(zoom * spacing))
