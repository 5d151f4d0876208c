"""Turn a scan into the pictures that the backbone takes. Training, evaluation and prediction all use it."""

from __future__ import annotations

import numpy as np
import torch
from numpy.typing import NDArray
from torch.nn import functional

from fedward_imaging.datasets.voxels.scans import Images, Scan
from fedward_imaging.training.dimensions import check_dimensions
from fedward_imaging.training.dinov2 import in_colour as in_colour
from fedward_imaging.training.plausibility import lacks_eight_bits
from fedward_protocol.classifier import architecture_of
from fedward_protocol.plan import Normalization, Plan
from fedward_protocol.plan.scaling import normalization_of

_BRIGHTNESS = 0.449
_CONTRAST = 0.226
"""Mean and standard deviation of ImageNet's photographs, to which standardised channels are scaled."""


def pictures_of_scan(scan: Scan | Images, plan: Plan) -> torch.Tensor:
    """Return `pictures_of` a scan. A single slice of CT or MR gives the same as a viewer's PNG of it."""
    is_upside_down = scan.is_turned and scan.image.shape[3] == 1
    return pictures_of(scan.image[:, ::-1, ::-1] if is_upside_down else scan.image, plan)


def pictures_of(image: NDArray[np.float32], plan: Plan) -> torch.Tensor:
    """Scale, cut and resize an image (channels, X, Y, Z): a volume on RAS axes, or a picture as columns and rows.

    Returns:
        float16 (slices, channels, height, width), from 0 to 1. A 2D image is one slice.

    Raises:
        RefusedError: CASE_UNREADABLE if the scan is a volume and the model is for 2D images, or the other way round.
    """
    check_dimensions(image.shape[1:], plan)
    width, height, *most_slices = plan.training.patch
    if most_slices:
        stack = np.moveaxis(image, 1 + architecture_of(plan.model).slice_axis, 1)
        stack = stack[:, :, ::-1, ::-1]  # front or head at the top, as a viewer shows them
        chosen = chosen_slices(stack, most_slices[0])
    else:
        stack = np.moveaxis(image, 3, 1)
        chosen = [0]
    channels = []
    for values, normalization in zip(stack, normalizations(plan), strict=True):
        black, white = _grey_range(values, normalization)
        scaled = ((torch.from_numpy(values[chosen]) - black) / (white - black)).clamp(0, 1)
        upright = scaled.transpose(1, 2)[:, None]
        channels.append(functional.interpolate(upright, (height, width), mode="bilinear", antialias=True))
    return torch.cat(channels, dim=1).half()


def normalizations(plan: Plan) -> tuple[Normalization, ...]:
    """Return how each channel is scaled."""
    return normalization_of(plan)


def chosen_slices(stack: NDArray[np.float32], most: int) -> list[int]:
    """Return evenly spaced slices of (channels, slices, A, B), out of those that show anything."""
    shows_anything = (stack.max(axis=(2, 3)) > stack.min(axis=(2, 3))).any(axis=0)
    candidates = np.flatnonzero(shows_anything) if shows_anything.any() else np.arange(stack.shape[1])
    count = min(most, len(candidates))
    middles = (np.arange(count) + 0.5) * len(candidates) / count
    return [int(candidates[int(middle)]) for middle in middles]


def _grey_range(values: NDArray[np.float32], normalization: Normalization) -> tuple[float, float]:
    """Return the values of a channel that are shown as black and as white."""
    if lacks_eight_bits(values, normalization):
        return float(values.min()), float(values.max())
    if normalization.method == "window":
        return normalization.lower, normalization.upper
    measured = values[values != 0] if normalization.method == "nonzero" and values.any() else values
    span = (float(measured.std(dtype=np.float64)) or 1.0) / _CONTRAST
    black = float(measured.mean(dtype=np.float64)) - _BRIGHTNESS * span
    return black, black + span
