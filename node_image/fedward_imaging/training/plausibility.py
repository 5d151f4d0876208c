"""Warn of a scan that is plainly unlike those that a model was trained on."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.layouts import is_ct, wanted_channels
from fedward_imaging.segmentation.preprocessing import normalizations
from fedward_imaging.survey.measurements import Scale, scale_of
from fedward_protocol.plan import Plan

_SPACING_RATIO = 4.0
"""Resampling evens out the usual differences between protocols, which stay below this factor."""


def unlike_training(image: NDArray[np.float32], spacing: NDArray[np.float64], plan: Plan) -> list[str]:
    """Return a sentence for each sign that an image (channels, X, Y, Z) does not suit the model."""
    return [*_intensities(image, plan), *_spacing(image.shape[1:], spacing, plan)]


def _intensities(image: NDArray[np.float32], plan: Plan) -> Iterator[str]:
    for index, name in enumerate(wanted_channels(plan.data)):
        values = image[index]
        scale = scale_of(values)
        has_window = normalizations(plan)[index].method == "window"
        if scale is Scale.CONSTANT:
            yield f"channel {name} has the same value in every voxel; export it again"
        elif is_ct(name) and has_window and not scale.fits_ct:
            yield (
                f"channel {name} does not look like Hounsfield units, with values from {values.min():.4g} to "
                f"{values.max():.4g}; if it is a CT, convert it again with its intercept and without a window"
            )
        elif scale is Scale.HOUNSFIELD and not is_ct(name) and not has_window:
            yield f"the scan looks like a CT, but the model's channel is {name}; check that it is the right scan"


def _spacing(shape: tuple[int, ...], spacing: NDArray[np.float64], plan: Plan) -> Iterator[str]:
    if plan.training.spacing is None:
        return
    ratios = spacing / np.array(plan.training.spacing)
    # A job may coarsen its scans many times over, so a fine one is odd only if it shrinks to less than a patch.
    is_small = (ratios * shape[: len(ratios)] < plan.training.patch).all()
    if ratios.max() > _SPACING_RATIO or (is_small and ratios.max() < 1 / _SPACING_RATIO):
        found = " × ".join(f"{each:.3g}" for each in spacing)
        trained = " × ".join(f"{each:.3g}" for each in plan.training.spacing)
        yield f"the spacing is {found} mm, but the model was trained at {trained} mm; check the header and the result"
