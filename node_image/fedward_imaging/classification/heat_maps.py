"""Show from which places of a scan a classifier took its evidence for a class."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import torch
from numpy.typing import NDArray
from torch.nn import functional

from fedward_imaging.arrays import Floats
from fedward_imaging.classification.lesion_crop import views_of_crop
from fedward_imaging.classification.pictures import crop_of_lesion, is_turned, normalizations, repaired
from fedward_imaging.classification.slices import as_viewed, cut_into_pictures
from fedward_imaging.datasets import wanted_channels
from fedward_imaging.datasets.checking import Images, Scan
from fedward_imaging.outlines import EDGE, PLANES, clearest_window, has_body_axes, show_window, views_of
from fedward_protocol.classifier import architecture_of, has_volumes, window_count
from fedward_protocol.ct_windows import CT_WINDOWS
from fedward_protocol.plan import Normalization, Plan

_HOT = 0.5
"""The share of the strongest evidence from which a place counts in choosing a CT's window."""


@dataclass(frozen=True, slots=True)
class HeatMap:
    """A 2D image as the model's input shows it, but to scale, and the evidence for a class in it.

    Attributes:
        pixels: (1 or 3, X, Y), as columns and rows.
        heat: a coarse grid (X, Y) over the whole image. It is 1 where the evidence is strongest, and 0 where there is
            no more than the average.
        caption: the channel and the plane that are shown, where there was a choice.
    """

    pixels: NDArray[np.uint8]
    heat: NDArray[np.float32]
    caption: str


def class_direction(counts: Sequence[int], target: int, position: int) -> NDArray[np.float32]:
    """Return the factors on the logits that give a class's logit less the mean of its target's other classes.

    `counts` has each target's number of logits.
    """
    parts = [np.zeros(count, np.float32) for count in counts]
    own = parts[target]
    if len(own) == 1:
        own[0] = 1 if position else -1
    else:
        own[:] = -1 / (len(own) - 1)
        own[position] = 1
    return np.concatenate(parts)


def heat_map(scan: Scan | Images, evidence: Floats, plan: Plan) -> HeatMap:
    """Pair the evidence (slices, rows, columns) with its 2D image. A volume shows the slice with the strongest."""
    strongest = int(evidence.max(axis=(1, 2)).argmax())
    axis, picture = _shown_pictures(scan, plan)[strongest]
    heat = evidence[strongest].T.clip(min=0).astype(np.float32)
    heat /= heat.max() or 1

    views = views_of(wanted_channels(plan.data))
    view, channels = next(iter(views.items()))
    planes = picture.float().transpose(1, 2).numpy()
    by_window = planes.reshape(-1, window_count(plan.training), *planes.shape[1:])[channels]
    window, name = _window_of_evidence(by_window[0], heat, normalizations(plan)[channels[0]])
    pixels = np.rint(255 * by_window[:, window]).astype(np.uint8)
    if scan.image.shape[3] == 1 and has_body_axes(scan) != is_turned(scan, plan):
        # A model without `training.uprightSlices` takes such a slice upside down.
        pixels, heat = pixels[:, ::-1, ::-1], heat[::-1, ::-1]
    caption = [view] if len(views) > 1 or name else []
    caption += [PLANES[axis]] if has_volumes(plan.training) else []
    return HeatMap(pixels, heat, ", ".join(caption) + show_window(name))


def _window_of_evidence(windows: Floats, heat: Floats, scaling: Normalization) -> tuple[int, str | None]:
    """Return the position and name of the CT window that shows the tissue under the heat, or else the first window.

    `windows` (windows, X, Y) is one channel of the model's input.
    """
    further = [(each.lower, each.upper) for each in scaling.further_windows or ()]
    if [(scaling.lower, scaling.upper), *further] != list(CT_WINDOWS.values()):
        return 0, None
    units = scaling.lower + windows[:1] * (scaling.upper - scaling.lower)
    is_hot = functional.interpolate(torch.from_numpy(heat)[None, None], windows.shape[1:])[0, 0].numpy() > _HOT
    name = clearest_window(units, is_hot)
    return (list(CT_WINDOWS).index(name), name) if name else (0, None)


def _shown_pictures(scan: Scan | Images, plan: Plan) -> list[tuple[int, torch.Tensor]]:
    """Return the model's 2D images of a scan in the size for people, each with the axis along which it is cut."""
    image = crop_of_lesion(scan, plan) if plan.data.lesion else as_viewed(scan.image, is_turned=is_turned(scan, plan))
    image = repaired(image, plan)
    axis = architecture_of(plan.model).slice_axis if has_volumes(plan.training) else 2
    lengths = np.delete(np.linalg.norm(scan.affine[:3, :3], axis=0) * image.shape[1:], axis)
    size = np.maximum(1, np.rint(EDGE * lengths / lengths.max())).astype(int).tolist()
    patch = [*size, *plan.training.patch[2:]]
    if plan.data.lesion:
        views = views_of_crop(image, patch, normalizations(plan))
    else:
        views = {axis: cut_into_pictures(image, patch, axis, normalizations(plan))}
    return [(along, picture) for along, pictures in views.items() for picture in pictures]
