"""The built-in task's preprocessing with MONAI's transforms, which the trainer and a model's bundle both use."""

from __future__ import annotations

from typing import Any, TypeAlias

from fedward_autoconfig.footprint import target_spacing
from fedward_protocol.plan import Normalization, Plan
from fedward_protocol.plan.scaling import normalization_of

Step: TypeAlias = tuple[str, dict[str, Any]]


def preprocessing(plan: Plan, *, has_label: bool = False) -> list[Step]:
    """Return MONAI's transforms, by name with their arguments, of an image (channels, X, Y, Z) on RAS axes.

    Args:
        plan: the job.
        has_label: whether the data include a "label" and a "foreground" mask to crop to. Otherwise the image is cropped
            to its non-zero voxels.
    """
    keys = ["image", "label"] if has_label else ["image"]
    crop = {"source_key": "foreground"} if has_label else {"source_key": "image", "select_fn": "$lambda x: x != 0"}
    steps: list[Step] = [("CropForegroundd", {"keys": keys, "allow_smaller": False} | crop)]
    steps += _scale_channels(normalizations(plan))
    if plan.training.spacing:
        spacing = [each or -1.0 for each in target_spacing(plan)]  # -1 leaves an axis as it is
        modes = ["bilinear", "nearest"][: len(keys)]
        steps.append(("Spacingd", {"keys": keys, "pixdim": spacing, "mode": modes}))
    return steps + resizing(plan, has_label=has_label)


def resizing(plan: Plan, *, has_label: bool) -> list[Step]:
    """Return the MONAI transforms that resize a 2D image to the plan's fixed size; none if the plan does not resize."""
    keys = ["image", "label"] if has_label else ["image"]
    steps: list[Step] = []
    if shape := plan.training.resized_shape:
        # MONAI's own anti-aliasing takes gigabytes for a photograph. Means over areas take nearly nothing, and at
        # twice the size it does not matter that they round each area to whole pixels.
        width, height = shape[:2]
        steps.append(("Resized", {"keys": ["image"], "spatial_size": [2 * width, 2 * height, 1], "mode": "area"}))
        modes = ["area", "nearest-exact"][: len(keys)]
        steps.append(("Resized", {"keys": keys, "spatial_size": [width, height, 1], "mode": modes}))
    return steps


def normalizations(plan: Plan) -> tuple[Normalization, ...]:
    """Return how each channel is scaled."""
    return normalization_of(plan)


def _scale_channels(channels: tuple[Normalization, ...]) -> list[Step]:
    if len(set(channels)) == 1:
        return [_scale("image", channels[0])]
    numbers = [str(number) for number in range(len(channels))]
    keys = [f"image_{number}" for number in numbers]
    return [
        ("SplitDimd", {"keys": "image", "output_postfixes": numbers}),
        *map(_scale, keys, channels),
        ("ConcatItemsd", {"keys": keys, "name": "image"}),
        ("DeleteItemsd", {"keys": keys}),
    ]


def _scale(key: str, channel: Normalization) -> Step:
    if channel.method != "window":
        return "NormalizeIntensityd", {"keys": key, "nonzero": channel.method == "nonzero", "channel_wise": True}
    return "ScaleIntensityRanged", {
        "keys": key,
        "a_min": channel.lower,
        "a_max": channel.upper,
        "b_min": (channel.lower - channel.mean) / channel.std,
        "b_max": (channel.upper - channel.mean) / channel.std,
        "clip": True,
    }
