"""Bring a scan onto the network's grid, and record how to map predictions back to the scan's own grid."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from monai import transforms
from monai.data import MetaTensor
from numpy.typing import NDArray

from fedward_autoconfig.footprint import MOST_VOXELS_AT_ONCE, ScanSize, resampled_voxels
from fedward_imaging.boxes import Box, bounding_box, whole
from fedward_imaging.damage.extreme_values import repair_image
from fedward_imaging.segmentation.blockwise import prepare_in_blocks
from fedward_imaging.segmentation.preprocessing import preprocessing, resizing
from fedward_imaging.training.dimensions import check_dimensions
from fedward_imaging.training.plausibility import absent_channels
from fedward_protocol.plan import Plan
from fedward_protocol.plan.scaling import repaired_channels


@dataclass(frozen=True, slots=True)
class Origin:
    """The grid that a preprocessed image comes from.

    Attributes:
        shape: the scan's number of voxels along each axis.
        spacing: the scan's voxel size in millimetres.
        box: the bounding box of the scan's non-zero voxels; the network receives nothing else.
        to_prepared: voxel indices of the scan to those of the preprocessed image, 4 × 4.
    """

    shape: tuple[int, ...]
    spacing: tuple[float, ...]
    box: Box
    to_prepared: NDArray[np.float64]

    def marked_size(self, voxels: int, plan: Plan) -> float:
        """Return the size of so many of the scan's voxels: in millilitres, or for a 2D model in the network's pixels.

        It has the seven digits of `volumes.csv`, so that a reader of that table comes to the same decision.
        """
        if len(plan.training.patch) == 2:
            unit = abs(float(np.linalg.det(self.to_prepared[:2, :2])))
        else:
            unit = math.prod(self.spacing) / 1000
        return float(f"{voxels * unit:.7g}")


@dataclass(frozen=True, slots=True)
class Prepared:
    """A scan as the network receives it.

    Attributes:
        image: float32 (channels, X, Y, Z).
        label: (1, X, Y, Z), if one was given.
        spacing: millimetres between voxels.
        origin: the scan's own grid.
        absent: the indices of the channels that the scan lacks. They are 0 in `image`, like a dropped channel in
            training.
    """

    image: torch.Tensor
    label: torch.Tensor | None
    spacing: list[float]
    origin: Origin
    absent: tuple[int, ...] = ()


def prepare(
    image: NDArray[np.float32], affine: NDArray[np.float64], plan: Plan, label: NDArray[Any] | None = None
) -> Prepared:
    """Crop, normalise and resample an image (channels, X, Y, Z). The label map (X, Y, Z) has no effect on the image.

    Raises:
        RefusedError: CASE_UNREADABLE if the scan is a volume and the network 2D, or the other way round.
    """
    shape = image.shape[1:]
    check_dimensions(shape, plan)
    image = repair_image(image, repaired_channels(plan))
    size = ScanSize(shape, tuple(np.linalg.norm(affine[:3, :3], axis=0).tolist()))
    box = bounding_box(np.asarray(image.any(axis=0))) or whole(shape)
    if max(size.voxels, resampled_voxels(size, plan)) > MOST_VOXELS_AT_ONCE:
        data = _tensors(*prepare_in_blocks(image, label, affine, box, plan))
        steps = resizing(plan, has_label=True)
    else:
        # Copied, because MONAI normalises in place.
        data = _tensors(np.array(image, np.float32, order="C"), label, affine)
        data["foreground"] = np.asarray(image.any(axis=0))[None]
        steps = preprocessing(plan, has_label=True)
    for name, options in steps:
        optional = {"allow_missing_keys": True} if "label" in options["keys"] else {}
        data = getattr(transforms, name)(**options, **optional)(data)
    origin = Origin(
        shape=shape,
        spacing=size.spacing,
        box=box,
        to_prepared=np.linalg.inv(data["image"].affine.numpy()) @ affine,
    )
    values = data["image"].as_tensor().contiguous()
    absent = absent_channels(image, plan)
    values[absent] = 0
    return Prepared(
        image=values,
        absent=tuple(absent),
        label=None if label is None else data["label"].as_tensor(),
        spacing=data["image"].pixdim.tolist(),
        origin=origin,
    )


def _tensors(image: NDArray[np.float32], label: NDArray[Any] | None, affine: NDArray[np.float64]) -> dict[str, Any]:
    position = torch.from_numpy(np.array(affine, np.float64))
    data = {"image": MetaTensor(torch.from_numpy(image), affine=position)}
    if label is not None:
        data["label"] = MetaTensor(np.ascontiguousarray(label)[None], affine=position)
    return data
