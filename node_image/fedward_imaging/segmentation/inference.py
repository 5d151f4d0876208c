"""Segment a scan with a network in sliding windows, for evaluation during training and for `fedward predict`.

The windows and their weights are those of MONAI's SlidingWindowInferer. That class holds all logits at once, which is
37 GB for 117 labels on 512 × 512 × 300 voxels. Here the logits of a large scan are computed and turned into regions one
block at a time, with the same result.
"""

from __future__ import annotations

import itertools
import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import torch
from monai.data.utils import compute_importance_map
from numpy.typing import NDArray

from fedward_autoconfig.segmentation.sides import prediction_axes
from fedward_imaging.boxes import BLOCK_VOXELS, Box, halved_until, intersection, relative, shape_of, whole
from fedward_imaging.components import main_components
from fedward_imaging.datasets.regions import region_names
from fedward_imaging.memory import memory_budget
from fedward_imaging.segmentation.confidence import LEAST_PROBABILITY, SoftDice
from fedward_imaging.segmentation.fitted_windows import Windows, fill_with_background, fit_windows
from fedward_imaging.segmentation.instance_norm import keeping_channels_last
from fedward_imaging.segmentation.networks import forward
from fedward_imaging.segmentation.postprocessing import chosen_regions
from fedward_imaging.segmentation.preparation import Origin, prepare
from fedward_imaging.segmentation.probabilities import NEGLIGIBLE, Probabilities
from fedward_imaging.segmentation.resampling import cut, resample, source_box
from fedward_imaging.segmentation.single_windows import convolving_with_onednn
from fedward_imaging.segmentation.specification import is_softmax, output_names, slice_axis, slice_plane, volume_patch
from fedward_imaging.training.device import free_gpu_memory, half_precision, mixed_precision, release_cached_memory
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import LARGEST_COMPONENT_VOTES
from fedward_protocol.window_sizes import OVERLAP

MOST_LOGITS = 3 * 2**28
"""The most logits held at once (3 GiB). The memory budget may lower the limit, and a large GPU may raise it."""
_MIN_LOGITS = 2**26
"""The memory budget never limits a tile to fewer logits than this.

Windows that reach into several tiles are computed for each, so small tiles are slow.
"""
_STITCHED_ON_GPU = 2**28
"""Tiles with more logits than this are stitched in main memory, unless the GPU has room for them."""
_SHARE_OF_FREE_MEMORY = 0.25
"""The share of a GPU's free memory that the logits of a tile may take. The network needs the rest."""
_BATCH_VOXELS = 2**19
"""Small windows pass the network together, up to so many voxels."""


@dataclass(frozen=True, slots=True)
class Segmentation:
    """Predicted regions on a scan's own grid.

    Attributes:
        values: if `is_exclusive`, (1, X, Y, Z) with 0 for the background and 1 for the first region; otherwise
            (bytes, X, Y, Z) with one bit for each region.
        is_exclusive: whether a voxel lies in one region at most.
        soft_dice: the sums of probabilities from which a region's confidence is computed, by the region's index.
    """

    values: NDArray[Any]
    is_exclusive: bool
    soft_dice: dict[int, SoftDice] = field(default_factory=lambda: defaultdict(SoftDice), compare=False)

    def confidences(self, regions: Sequence[str]) -> dict[str, float]:
        """Return the network's confidence in each predicted region, from 0 to 1; `regions` names them in order."""
        return {region: self.soft_dice[index].confidence for index, region in enumerate(regions)}

    def mask(self, region: int) -> NDArray[np.bool_]:
        """Return the voxels (X, Y, Z) of a region, by its index in `region_names`."""
        if self.is_exclusive:
            return np.asarray(self.values[0] == region + 1)
        byte, bit = divmod(region, 8)
        return np.asarray(self.values[byte] & (1 << bit) != 0)

    def keep_main_components(self, region: int, share: float | None) -> None:
        """Remove the small connected components of a region, by its index in `region_names`."""
        mask = self.mask(region)
        dropped = mask & ~main_components(mask, share)
        self.soft_dice[region].remove(int(np.count_nonzero(dropped)))
        if self.is_exclusive:
            self.values[0][dropped] = 0
        else:
            byte, bit = divmod(region, 8)
            self.values[byte][dropped] ^= 1 << bit

    def label_map(self, values: Iterable[tuple[int, int]]) -> NDArray[np.uint16]:
        """Paint pairs of a region's index and its value into one label map; a later one covers an earlier one."""
        labels = np.zeros(self.values.shape[1:], np.uint16)
        for region, value in values:
            labels[self.mask(region)] = value
        return labels


def segment(
    network: torch.nn.Module, image: NDArray[np.float32], affine: NDArray[np.float64], plan: Plan
) -> Segmentation:
    """Segment an image (channels, X, Y, Z) on RAS axes.

    Raises:
        RefusedError: the scan has other dimensions than the network, or the network's output is not finite.
    """
    prepared = prepare(image, affine, plan)
    return segment_prepared(network, prepared.image, prepared.origin, plan)


def segment_prepared(
    network: torch.nn.Module,
    image: torch.Tensor,
    origin: Origin,
    plan: Plan,
    most_logits: int = MOST_LOGITS,
    probabilities: Probabilities | None = None,
) -> Segmentation:
    """Segment a preprocessed image (channels, X, Y, Z), and return the post-processed result on the scan's own grid."""
    result = segment_without_postprocessing(network, image, origin, plan, most_logits, probabilities)
    postprocess(result, network, plan)
    return result


def postprocess(found: Segmentation, network: torch.nn.Module, plan: Plan) -> None:
    """Remove the small connected components of each region for which the sites have voted so, in place.

    The votes come from validation, and are stored in a buffer of the network.
    """
    if plan.training.largest_component:
        for region in chosen_regions(plan, network.get_buffer(LARGEST_COMPONENT_VOTES).tolist()):
            found.keep_main_components(region_names(plan.data).index(region), plan.training.component_share)


@torch.inference_mode()
def segment_without_postprocessing(
    network: torch.nn.Module,
    image: torch.Tensor,
    origin: Origin,
    plan: Plan,
    most_logits: int = MOST_LOGITS,
    probabilities: Probabilities | None = None,
) -> Segmentation:
    """Segment a preprocessed image onto the scan's own grid, without removing any connected components.

    `probabilities` receives the values from which the regions are decided.
    """
    network.eval()
    if probabilities:
        probabilities.begin(origin.shape)
    outputs = len(output_names(plan))
    if is_softmax(plan):
        result = Segmentation(np.zeros((1, *origin.shape), np.min_scalar_type(outputs)), is_exclusive=True)
    else:
        result = Segmentation(np.zeros((math.ceil(outputs / 8), *origin.shape), np.uint8), is_exclusive=False)

    def source(box: Box) -> Box:
        return source_box(box, origin.to_prepared, image.shape[1:])

    device = next(network.parameters()).device
    room = int(_SHARE_OF_FREE_MEMORY * free_gpu_memory(device)) // torch.float32.itemsize
    most_logits = min(most_logits, max(_MIN_LOGITS, memory_budget() // torch.float32.itemsize))

    def count(box: Box) -> int:
        return (outputs + 1) * math.prod(shape_of(source(box)))  # with the sum of the windows' weights

    windows = _windows_of(image, plan)
    for tile in halved_until(
        _reached_by(windows, image.shape[1:], origin), lambda box: count(box) <= max(most_logits, room)
    ):
        fits_device = count(tile) <= max(_STITCHED_ON_GPU, room)
        logits = _stitch_if_it_fits(network, image, windows, source(tile), plan, device) if fits_device else None
        if logits is None:
            logits = _stitch(network, image, windows, source(tile), plan, torch.device("cpu"))
        for block in halved_until(tile, lambda box: math.prod(shape_of(box)) <= BLOCK_VOXELS):
            in_tile = relative(source(block), source(tile))
            _decide(logits[:, *in_tile], source(block), block, origin, result, probabilities)
        del logits  # before the next tile's are allocated
        release_cached_memory(device)
    return result


def slices_of(image: torch.Tensor, plan: Plan) -> torch.Tensor:
    """Return a preprocessed image as (slices, channels, A, B).

    It is cut along the axis on which the plan's 2D network slices volumes, and for any other network axially.
    """
    axis = slice_axis(plan)
    return image.movedim(-1 if axis is None else 1 + axis, 0)


def window_boxes(image: torch.Tensor, plan: Plan) -> Iterable[Box]:
    """Return the boxes of the sliding windows for a preprocessed image. They may reach beyond the image's edges."""
    return _boxes(_windows_of(image, plan))


def _windows_of(image: torch.Tensor, plan: Plan) -> Windows:
    if plan.training.fit_windows:
        return fit_windows(image, volume_patch(plan), slice_plane(plan))
    return Windows(whole(image.shape[1:]), volume_patch(plan), (OVERLAP,) * 3)


def _reached_by(windows: Windows, shape: Sequence[int], origin: Origin) -> Box:
    """Return the box of the original scan whose predictions depend on any of the sliding windows.

    The windows lie on the preprocessed image, which has this `shape`.
    """
    if windows.box == whole(shape):
        return origin.box
    with_neighbours = tuple(slice(side.start - 1, side.stop + 1) for side in windows.box)
    to_scan = np.asarray(np.linalg.inv(origin.to_prepared), np.float64)
    return intersection(source_box(with_neighbours, to_scan, origin.shape), origin.box) or origin.box


def _boxes(windows: Windows) -> Iterable[Box]:
    """Return the box of each sliding window. Along an axis that is shorter than a window, the window is centred."""
    sides = []
    for side, size, overlap in zip(windows.box, windows.size, windows.overlap, strict=True):
        last = side.stop - size
        if last <= side.start:
            starts = [side.start - (side.start - last) // 2]
        else:
            starts = [*range(side.start, last, max(1, int(size * (1 - overlap)))), last]
        sides.append([slice(start, start + size) for start in starts])
    return itertools.product(*sides)


def _stitch_if_it_fits(
    network: torch.nn.Module, image: torch.Tensor, windows: Windows, tile: Box, plan: Plan, device: torch.device
) -> torch.Tensor | None:
    """Return the logits of a tile from its sliding windows, or None if the GPU may have run out of memory."""
    try:
        return _stitch(network, image, windows, tile, plan, device)
    except RuntimeError:
        return None  # an error with another cause comes again when the caller stitches in main memory


def _stitch(
    network: torch.nn.Module, image: torch.Tensor, windows: Windows, tile: Box, plan: Plan, device: torch.device
) -> torch.Tensor:
    """Return the logits (outputs, X, Y, Z) of a tile: the weighted mean of all windows that reach into it."""
    sums = _empty_volume(len(output_names(plan)) + 1, shape_of(tile), slice_axis(plan), device)
    logits = fill_with_background(sums[:-1], is_softmax=is_softmax(plan))
    total = sums[-1].fill_(1.0)
    if covered := intersection(windows.box, tile):
        sums[:, *relative(covered, tile)] = 0.0
    weight = compute_importance_map(windows.size, mode="gaussian", device=device)
    reaching = [(each, common) for each in _boxes(windows) if (common := intersection(each, tile))]
    size = max(1, _BATCH_VOXELS // math.prod(windows.size))
    for start in range(0, len(reaching), size):
        batch = reaching[start : start + size]
        found = _logits(network, torch.stack([cut(image, window) for window, _ in batch]), plan)
        for index, (window, common) in enumerate(batch):
            in_window = relative(common, window)
            in_tile = relative(common, tile)
            logits[:, *in_tile].addcmul_(found[index][:, *in_window].to(device), weight[in_window])
            total[in_tile] += weight[in_window]
        del found  # before the next batch's are allocated
    return logits.div_(total)


def _empty_volume(channels: int, shape: Sequence[int], across: int | None, device: torch.device) -> torch.Tensor:
    """Allocate (channels, X, Y, Z) so that each slice along an axis is contiguous, which makes adding it cheap."""
    axis = across or 0
    stored = torch.empty((channels, shape[axis], *shape[:axis], *shape[axis + 1 :]), device=device)
    return stored.movedim(1, 1 + axis)


def _logits(network: torch.nn.Module, images: torch.Tensor, plan: Plan) -> torch.Tensor:
    device = next(network.parameters()).device
    half = half_precision(device) if plan.training.amp else None
    images = images.to(device)
    gains = plan.model.network_row.gains_from_channels_last and device.type == "cpu"
    layout = keeping_channels_last(network) if gains else nullcontext()
    convolutions = convolving_with_onednn(network) if gains else nullcontext()
    with layout, convolutions, mixed_precision(device, half):
        logits = forward(network, images, plan)
        if axes := [2 + axis for axis in prediction_axes(plan)]:
            mirrored = forward(network, images.flip(axes), plan).flip(axes)
            logits = mirrored.add_(logits).div_(2)
    return logits


def _keep(regions: torch.Tensor, source: Box, block: Box, origin: Origin, kept: Probabilities) -> None:
    """Resample the regions' probabilities to one block of the scan's own grid, and store those that matter."""
    present = (regions.amax(dim=(1, 2, 3)) > NEGLIGIBLE).nonzero()[:, 0]
    if len(present):
        resampled = resample(regions[present], source, block, origin.to_prepared).cpu().numpy()
        for region, values in zip(present.tolist(), resampled, strict=True):
            kept.add(region, block, values)


def _decide(
    logits: torch.Tensor, source: Box, block: Box, origin: Origin, result: Segmentation, kept: Probabilities | None
) -> None:
    """Turn logits into the regions of one `block` of the scan's own grid, and write them into `result`.

    The logits cover the box `source` of the preprocessed image. Their probabilities are resampled before the decision.
    """
    if not logits.sum().isfinite():  # such voxels would count as background
        detail = "the network's output is not finite; lower training.optimizer.lr, or set training.amp to false"
        raise RefusedError(Reason.TRAINING_FAILED, detail)
    probabilities = logits.softmax(dim=0) if result.is_exclusive else logits.sigmoid()
    if kept:
        _keep(probabilities[1:] if result.is_exclusive else probabilities, source, block, origin, kept)
    # Interpolation raises no maximum, and the likeliest of n classes has 1 / n or more: most need no resampling.
    least = min(0.99 / len(logits), LEAST_PROBABILITY) if result.is_exclusive else LEAST_PROBABILITY
    candidates = (probabilities.amax(dim=(1, 2, 3)) > least).nonzero()[:, 0]
    if not len(candidates):
        return
    resampled = resample(probabilities[candidates], source, block, origin.to_prepared)
    if result.is_exclusive:
        likeliest = candidates[resampled.max(dim=0).indices]
        result.values[0][block] = likeliest.cpu().numpy()
        for output, values in zip(candidates.tolist(), resampled, strict=True):
            if output > 0:
                result.soft_dice[output - 1].add(values, likeliest == output)
        return
    for region, values in zip(candidates.tolist(), resampled, strict=True):
        is_inside = values > 0.5
        result.soft_dice[region].add(values, is_inside)
        byte, bit = divmod(region, 8)
        result.values[byte][block] |= is_inside.cpu().numpy().astype(np.uint8) << bit
