"""How the built-in task prepares images, with MONAI's transforms: the trainer and the delivered bundle both use it."""

from __future__ import annotations

from typing import Any

from fedward_imaging.datasets.layouts import wanted_channels
from fedward_protocol.plan import Plan

OVERLAP = 0.5
"""Of neighbouring windows in prediction; they are blended with Gaussian weights."""


def preprocessing(plan: Plan, *, has_label: bool = False) -> list[tuple[str, dict[str, Any]]]:
    """Return MONAI's transforms, by name with their arguments, of an image (channels, X, Y, Z) on RAS axes.

    CT is clipped to ±1000 HU and divided by 500, with air at 0, so that every hospital gets the same values without
    exchanging statistics. Other channels get mean 0 and standard deviation 1 over their non-zero voxels.

    Args:
        plan: the job.
        has_label: whether there are a "label" and a "foreground" to crop to; otherwise the image's own is taken.
    """
    keys = ["image", "label"] if has_label else ["image"]
    crop = {"source_key": "foreground"} if has_label else {"source_key": "image", "select_fn": "$lambda x: x != 0"}
    steps: list[tuple[str, dict[str, Any]]] = [("CropForegroundd", {"keys": keys, "allow_smaller": False} | crop)]
    channels = {f"image_{channel}": channel == "ct" for channel in wanted_channels(plan.data)}
    is_mixed = len(set(channels.values())) == 2
    if is_mixed:
        steps.append(("SplitDimd", {"keys": "image", "output_postfixes": list(wanted_channels(plan.data))}))
    if any(channels.values()):
        scale = {"a_min": -1000, "a_max": 1000, "b_min": 0, "b_max": 4, "clip": True}
        ct = [key for key, is_ct in channels.items() if is_ct]
        steps.append(("ScaleIntensityRanged", {"keys": ct if is_mixed else "image"} | scale))
    if not all(channels.values()):
        others = [key for key, is_ct in channels.items() if not is_ct]
        normal = {"keys": others if is_mixed else "image", "nonzero": True, "channel_wise": True}
        steps.append(("NormalizeIntensityd", normal))
    if is_mixed:
        steps.append(("ConcatItemsd", {"keys": list(channels), "name": "image"}))
        steps.append(("DeleteItemsd", {"keys": list(channels)}))
    if plan.training.spacing:
        modes = ["bilinear", "nearest"][: len(keys)]
        steps.append(("Spacingd", {"keys": keys, "pixdim": list(plan.training.spacing), "mode": modes}))
    return steps
