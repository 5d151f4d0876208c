"""Cut an image into the 2D images that the backbone takes.

A model's bundle contains a copy of this file, so it imports only NumPy, PyTorch, `grey_range` and `slice_choice`.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import torch
from numpy.typing import NDArray
from torch.nn import functional

from fedward_imaging.training.grey_range import Scaling, grey_range
from fedward_imaging.training.slice_choice import chosen_slices


def cut_into_pictures(
    image: NDArray[np.float32],
    patch: Sequence[int],
    slice_axis: int,
    scalings: Sequence[Scaling],
    *,
    skips_blank: bool = True,
) -> torch.Tensor:
    """Turn an image (channels, X, Y, Z) into the 2D images that a classifier's backbone takes.

    `patch` is their width and height and, for a volume, the largest number of slices to take along
    `slice_axis`. The result is float16 (slices, channels × windows, height, width), with values from 0 to 1. A channel
    with fewer windows than another repeats its first.
    """
    width, height, *most_slices = patch
    if most_slices:
        stack = np.moveaxis(image, 1 + slice_axis, 1)
        stack = stack[:, :, ::-1, ::-1]  # front or head at the top, as a viewer shows them
        chosen = chosen_slices(stack, most_slices[0], skips_blank=skips_blank)
    else:
        stack = np.moveaxis(image, 3, 1)
        chosen = [0]
    most_further = max(len(each.further_windows or ()) for each in scalings)
    channels = []
    for values, normalization in zip(stack, scalings, strict=True):
        first = grey_range(values, normalization)
        further = [(window.lower, window.upper) for window in normalization.further_windows or ()]
        for black, white in [first, *further, *[first] * (most_further - len(further))]:
            scaled = ((torch.from_numpy(values[chosen]) - black) / (white - black)).clamp(0, 1)
            upright = scaled.transpose(1, 2)[:, None]
            channels.append(functional.interpolate(upright, (height, width), mode="bilinear", antialias=True))
    return torch.cat(channels, dim=1).half()


def as_viewed(image: NDArray[np.float32], *, is_turned: bool) -> NDArray[np.float32]:
    """Turn a single CT or MR slice on RAS axes into the orientation of a PNG exported from a viewer."""
    return image[:, ::-1, ::-1] if is_turned and image.shape[3] == 1 else image
