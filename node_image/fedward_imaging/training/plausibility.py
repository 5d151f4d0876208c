"""Warn of a scan that is plainly unlike those that a model was trained on."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations

import numpy as np
from numpy.typing import NDArray

from fedward_autoconfig.spec.draft import show_size
from fedward_imaging.boxes import bounding_box
from fedward_imaging.damage.faults import Fault, faults_of, faults_of_crop
from fedward_imaging.datasets import UNNAMED_CHANNEL, colour_index, ct_channels, wanted_channels
from fedward_imaging.hounsfield import Scale, scale_of
from fedward_imaging.survey.copied_channels import describe_copies, equal_channels
from fedward_imaging.training.grey_range import lacks_eight_bits
from fedward_protocol.datasets.channels import is_ct
from fedward_protocol.datasets.image_sizes import typical_size
from fedward_protocol.findings import Code, Finding
from fedward_protocol.plan import Normalization, Plan
from fedward_protocol.plan.scaling import normalization_of

_SPACING_RATIO = 4.0
"""A scan gets a warning if its voxel spacing differs from the model's by more than this factor.

The usual differences between protocols are smaller, and resampling evens them out.
"""
_MIN_SHARE = 0.1
"""The smallest share of a scan's voxels, without the background, that must lie within the intensity window."""
_MIN_SPAN = 0.02
"""The smallest share of the intensity window that a scan's values must span."""
_MEASURED_BY_CT = (-1500, 3100)
"""The Hounsfield units from noisy air to metal. Padding lies below them."""


def unlike_training(
    image: NDArray[np.float32], spacing: NDArray[np.float64] | None, plan: Plan, crop: NDArray[np.float32] | None = None
) -> list[Finding]:
    """Return a sentence for each sign in a scan's voxels that it does not suit a model.

    This is one step of `prediction_checks.suitability`, which predictions and evaluations call.

    Args:
        image: (channels, X, Y, Z), as it was read.
        spacing: the voxel size in millimetres, with as many axes as the model; None for a model that takes any spacing.
        plan: the job that trained the model.
        crop: the part of the image that a classifier of lesions sees. Damage elsewhere gets no warning.
    """
    names = wanted_channels(plan.data)
    channels = zip(names, image, normalization_of(plan), strict=True)
    absent = [names[index] for index in absent_channels(image, plan)]
    warnings = [warning for each in channels if each[0] not in absent and (warning := _intensities(*each, plan))]
    if absent:
        found = ", ".join(name for name in names if name not in absent)
        text = (
            f"the scan has no {', '.join(absent)}, so the result is from {found} alone and may be much less accurate; "
            "see the model's score without each channel in its report"
        )
        warnings.append(Finding(code=Code.CHANNEL_MISSING, message=text))
    if crop is not None and not np.ptp(crop, axis=(1, 2, 3)).any():
        text = "the scan is blank in and around the lesion; check that the mask belongs to it"
        warnings.append(Finding(code=Code.LABEL_ON_BLANK, message=text))
    warnings += _damage(names, image, crop, plan)
    warnings += _repeated_channels(names, image)
    if spacing is not None:
        warnings += list(_size(image, spacing, plan)) or _spacing(image.shape[1:], spacing, plan)
    return warnings


def absent_channels(image: NDArray[np.float32], plan: Plan) -> list[int]:
    """Return the positions of the channels that are 0 throughout, if the job takes such a channel as missing."""
    return [index for index, channel in enumerate(image) if plan.training.channel_dropout and not channel.any()]


def _intensities(name: str, values: NDArray[np.float32], scaling: Normalization, plan: Plan) -> Finding | None:
    scale = scale_of(values)
    if scale is Scale.CONSTANT:
        text = f"channel {name} has the same value in every voxel; export it again"
        return Finding(code=Code.CHANNEL_CONSTANT, message=text)
    if scaling.method != "window":  # each scan is scaled by itself, so its unit does not matter
        # A classifier of lesions has no window for CT either, so only its channel's name can rule CT out.
        may_take_ct = is_ct(name) or (plan.data.lesion and name == UNNAMED_CHANNEL)
        if scale is Scale.HOUNSFIELD and not may_take_ct:
            text = f"the scan looks like a CT, but the model's channel is {name}; check that it was trained on CT"
            return Finding(code=Code.INTENSITIES_UNLIKE_TRAINING, message=text)
        return None
    found = f"values from {values.min():.4g} to {values.max():.4g}"
    if name in ct_channels(plan):
        remedy = "if it is a CT, convert it again with its intercept and without a window"
        text = f"channel {name} does not look like Hounsfield units, with {found}; {remedy}"
        return None if scale.fits_ct else Finding(code=Code.NOT_HOUNSFIELD, message=text)
    if lacks_eight_bits(values, scaling):
        text = f"channel {name} has {found}, but the model was trained on 8-bit images; check the result"
        return Finding(code=Code.INTENSITIES_UNLIKE_TRAINING, message=text)
    if _misses_window(values, scaling):
        trained = f"{scaling.lower:.4g} to {scaling.upper:.4g}"
        text = f"channel {name} has {found}, but the model was trained on {trained}; check its unit"
        return Finding(code=Code.INTENSITIES_UNLIKE_TRAINING, message=text)
    return None


def _damage(
    names: Sequence[str], image: NDArray[np.float32], crop: NDArray[np.float32] | None, plan: Plan
) -> Iterator[Finding]:
    channels: dict[Fault, list[str]] = {}
    for index, (name, scaling) in enumerate(zip(names, normalization_of(plan), strict=True)):
        has_window = scaling.method == "window"
        if crop is None:
            faults = faults_of(image[index], has_window=has_window)
        else:
            is_bounded = has_window or _is_measured_ct(crop[index], image[index])
            faults = faults_of_crop(crop[index], image[index], has_window=is_bounded)
        for fault in faults:
            if not (fault.is_repairable and plan.training.robust_scaling):
                channels.setdefault(fault, []).append(name)
    for fault, damaged in channels.items():
        subject = f"channel {damaged[0]}" if len(damaged) == 1 else f"each of the channels {', '.join(damaged)}"
        effect = "the result misses what lies there" if fault is Fault.GAP else "the model may get too little contrast"
        text = f"{subject} {fault}, so {effect}; export the scan again"
        yield Finding(code=Code.SLICES_BLANK if fault is Fault.GAP else Code.VALUES_EXTREME, message=text)


def _is_measured_ct(crop: NDArray[np.float32], channel: NDArray[np.float32]) -> bool:
    """Return whether a crop has only values that a CT measures. Beside soft tissue alone, air would seem extreme."""
    lowest, highest = _MEASURED_BY_CT
    return bool(lowest < crop.min() and crop.max() < highest) and scale_of(channel) is Scale.HOUNSFIELD


def _misses_window(values: NDArray[np.float32], window: Normalization) -> bool:
    """Return whether a scan would be nearly uniform after normalisation with the intensity window `window`."""
    lowest = values.min()
    is_measured = values > lowest
    is_shown = is_measured & (values >= window.lower) & (values <= window.upper)
    is_clipped = np.count_nonzero(is_shown) < _MIN_SHARE * np.count_nonzero(is_measured)
    return bool(is_clipped or values.max() - lowest < _MIN_SPAN * (window.upper - window.lower))


def _repeated_channels(names: Sequence[str], image: NDArray[np.float32]) -> Iterator[Finding]:
    equal = equal_channels(image)
    colours = {index for index, name in enumerate(names) if colour_index(name) is not None}
    colour_pairs = set(combinations(sorted(colours), 2))
    if colour_pairs and colour_pairs <= set(equal):
        text = "the image is greyscale, but the model expects RGB; use the original colour image"
        yield Finding(code=Code.INTENSITIES_UNLIKE_TRAINING, message=text)
    for copies in describe_copies(names, equal):
        text = f"{copies}; give each its own file"
        yield Finding(code=Code.CHANNEL_COPIED, message=text)


def _is_in_pixels(spacing: NDArray[np.float64]) -> bool:
    return np.array_equal(spacing, (1, 1))


def _size(image: NDArray[np.float32], spacing: NDArray[np.float64], plan: Plan) -> Iterator[Finding]:
    """Yield a note if a 2D image, without its blank margins, is far larger or smaller than those of the training."""
    usual = plan.training.image_size_range
    if usual is None or len(spacing) != 2 or not (plan.training.resize or _is_in_pixels(spacing)):
        return
    box = bounding_box(np.asarray(image.any(axis=0)))
    if box is None:
        return
    size = [side.stop - side.start for side in box[:2]]
    is_smaller, is_larger = np.less(size, usual[0]).any(), np.greater(size, usual[1]).any()
    if not (is_smaller or is_larger):
        return
    typical = show_size(typical_size(usual))
    fits_if_scaled = np.divide(usual[0], size).max() <= np.divide(usual[1], size).min()
    if plan.training.resize and fits_if_scaled:
        yield _assumed_view(typical, is_larger=bool(is_larger))
        return
    remedy = "the model does not resize images, so scale it to that size, unless it has their magnification"
    if plan.training.resize:
        remedy = "resizing distorts it, so crop it to their view, or cut it into tiles of their proportions"
    text = f"the image's size is {show_size(size)} pixels, and that of the training images about {typical}; {remedy}"
    yield Finding(code=Code.SIZE_UNLIKE_TRAINING, message=text)


def _assumed_view(typical: str, *, is_larger: bool) -> Finding:
    """Return the note for an image that resizing suits if it shows the training's view, as most such images do."""
    comparison = "smaller"
    remedy = "thin structures may be lost, and a part of a view needs the whole image instead"
    if is_larger:
        comparison = "larger"
        remedy = "if they show more, as a slide does beside its tiles, cut them into tiles of that size"
    text = (
        f"images far {comparison} than those of the training (about {typical} pixels) were resized, which is right "
        f"for the same view; {remedy}"
    )
    return Finding(code=Code.VIEW_ASSUMED, message=text)


def _spacing(shape: tuple[int, ...], spacing: NDArray[np.float64], plan: Plan) -> Iterator[Finding]:
    if plan.training.spacing is None:
        return
    ratios = spacing / np.array(plan.training.spacing)
    # A job may coarsen its scans many times over, so a fine one is odd only if it shrinks to less than a patch.
    patch = np.array(plan.training.patch)
    is_small = (ratios * shape[: len(ratios)] < patch)[patch > 1].all()
    if ratios.max() > _SPACING_RATIO or (is_small and ratios.max() < 1 / _SPACING_RATIO):
        found = " × ".join(f"{each:.3g}" for each in spacing)
        trained = " × ".join(f"{each:.3g}" for each in plan.training.spacing)
        text = f"the spacing is {found} mm, but the model was trained at {trained} mm; check the header and the result"
        yield Finding(code=Code.SPACING_UNLIKE_TRAINING, message=text)
