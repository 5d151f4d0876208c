"""Choose spacing, patch, network and batch size within the budgets of memory and arithmetic."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.segmentation.magnification import (
    RESIZING,
    explain_kept_scale,
    needs_one_size,
    resizes_to_patch,
)
from fedward_autoconfig.segmentation.networks import choose_network, fitted_topology, required_patch, topology_for
from fedward_autoconfig.segmentation.topology import Size
from fedward_autoconfig.spec.draft import ConfigurationError, Draft, show_size

_FEATURES_PER_GIB = {2: 127.5e6, 3: 140e6}
"""How many values of feature maps fit into a GiB, in 2D and 3D. This is nnU-Net's calibration for mixed precision."""
_MAX_PATCH_VOXELS = {2: 2048**2, 3: 256**3}
_QUICK_CROP_WORK = {2: 0.7e9, 3: 1.5e9}
"""The most multiply-adds for one crop at quick effort, in 2D and 3D, so that the budget lasts for enough steps."""
_QUICK_CROPS_PER_SCAN = 4
"""At quick effort, large scans are downsampled until this many crops cover one, so that a crop has enough context."""
_THICK = 3
"""Slices count as thick if they lie more than this many times as far apart as the pixels within a slice."""
_MIN_BATCH_SIZE = 2

# The limits of the plan's fields.
_MAX_EDGE_LENGTH = 2048
COARSEST_SPACING = 100.0
_MAX_BATCH_SIZE = 256


@dataclass(frozen=True, slots=True)
class Geometry:
    """The size of a training step.

    Attributes:
        shape: Voxels of the median scan after resampling.
        patch: Voxels of a crop.
        batch_size: Crops in a step.
        outputs: The number of the network's output channels.
        crop_work: Cost of training on one crop, see `Topology.work`.
        parameters: The size of the network; None if it is unknown.
    """

    shape: Size
    patch: Size
    batch_size: int
    outputs: int
    crop_work: float
    parameters: int | None = None

    @property
    def crops_per_scan(self) -> float:
        """How many crops cover the median scan."""
        return math.prod(max(1.0, length / crop) for length, crop in zip(self.shape, self.patch, strict=True))

    @property
    def shows_a_part(self) -> bool:
        """Whether a crop shows less than half of the median scan."""
        return self.crops_per_scan > 2


def choose_geometry(draft: Draft, pool: CombinedStatistics, channels: int, outputs: int, memory_gib: float) -> Geometry:
    """Choose `training.spacing`, `training.patch`, `model.network` and `training.batchSize`."""
    check_dimensions(draft, pool)
    if required := required_patch(draft, pool.dimensions):
        draft.choose("training.patch", required, "the img_size of the network")
    capacity = feature_capacity(draft, memory_gib, pool.dimensions)

    def patch_at(spacing: Sequence[float]) -> Size:
        return tuple(draft.get("training.patch") or _largest_patch(draft, pool, spacing, channels, outputs, capacity))

    spacing, reason = _native_spacing(pool)
    if size := draft.get("training.pictureSize"):
        spacing = [length / pixels for length, pixels in zip(pool.extent, size, strict=True)]
    elif draft.is_quick:
        most_voxels = _QUICK_CROPS_PER_SCAN * math.prod(patch_at(spacing))
        if math.prod(pool.shape(spacing)) > 1.5 * most_voxels:  # a smaller gain is not worth the blur
            reason = f"coarser than the median {show_size(spacing)}, so that a small patch has enough context"
            spacing = _coarsen(pool, spacing, most_voxels)
    if needs_one_size(draft, pool) and not resizes_to_patch(draft):
        draft.choose("training.resize", True, RESIZING)
        reason = "the usual size of the sites' images, as far as the compute budget allows"
        size = draft.choose("training.pictureSize", limited_size(pool.shape(spacing)), reason)
        spacing = [length / pixels for length, pixels in zip(pool.extent, size, strict=True)]
    spacing = choose_spacing(draft, spacing, reason)
    explain_kept_scale(draft, pool)

    shape = pool.shape(spacing)
    budget = "a short training run on a CPU" if draft.is_quick else f"{memory_gib:g} GiB"
    reason = (
        f"the largest part of a preprocessed scan (about {show_size(shape)} voxels) that fits the network and {budget}"
    )
    patch = tuple(draft.choose("training.patch", patch_at(spacing), reason))
    topology = choose_network(draft, patch, spacing)

    fitting = capacity / topology.features(patch, outputs)
    available = pool.cases * math.prod(shape) / math.prod(patch)
    batch_size, reason = _batch_size(draft, pool, fitting, available)
    batch_size = draft.choose("training.batchSize", batch_size, reason)
    parameters = topology.parameters(channels) if draft.network.fits_stages else None
    return Geometry(shape, patch, batch_size, outputs, topology.work(patch, channels, outputs), parameters)


def choose_spacing(draft: Draft, spacing: list[float], reason: str) -> list[float]:
    """Set `training.spacing` unless the user has, and return the spacing that applies.

    A job with `training.resize` gets no spacing. The proposed one is returned, so that the patch can be sized by it.
    """
    return spacing if draft.get("training.resize") else list(draft.choose("training.spacing", spacing, reason))


def limited_size(size: Size) -> Size:
    """Shrink the size of a 2D image until `training.pictureSize` allows it, and keep its proportions."""
    factor = min(1, _MAX_EDGE_LENGTH / max(size))
    return tuple(max(1, round(length * factor)) for length in size)


def follow_picture_size(draft: Draft, pool: CombinedStatistics) -> None:
    """Choose `training.resize` for a job that sets `training.pictureSize`.

    Raises:
        ConfigurationError: the data are volumes, or the job sets a spacing or turns resizing off.
    """
    if draft.get("training.pictureSize") is None:
        return
    if pool.dimensions != 2:
        raise ConfigurationError("the data are volumes, and training.pictureSize is for 2D images; remove it")
    if draft.get("training.spacing") or not draft.choose("training.resize", True, "the job sets training.pictureSize"):
        other = "training.spacing" if draft.get("training.spacing") else "training.resize: false"
        raise ConfigurationError(f"training.pictureSize conflicts with {other}; remove one of them")


def check_dimensions(draft: Draft, pool: CombinedStatistics) -> None:
    """Check that a given patch and spacing have the data's number of axes.

    Raises:
        ConfigurationError: the patch or the spacing has another number of axes.
    """
    for field in ("training.patch", "training.spacing"):
        if draft.get(field) is not None and len(draft.get(field)) != pool.dimensions:
            raise ConfigurationError(f"the data are {pool.dimensions}D, so {field} needs {pool.dimensions} numbers")


def feature_capacity(draft: Draft, memory_gib: float, dimensions: int) -> float:
    """Return how many feature-map values, summed over all layers and crops of a batch, fit into `memory_gib`."""
    is_single_precision = draft.is_quick or draft.get("training.amp") is False
    return memory_gib * _FEATURES_PER_GIB[dimensions] / (2 if is_single_precision else 1)


def _native_spacing(pool: CombinedStatistics) -> tuple[list[float], str]:
    spacing = list(pool.spacing)
    reason = "the median spacing of the sites' scans"
    *plane, across = sorted(range(pool.dimensions), key=lambda axis: spacing[axis])
    shape = pool.shape(spacing)
    are_thick = all(spacing[across] > _THICK * spacing[axis] for axis in plane)
    are_few = all(_THICK * shape[across] < shape[axis] for axis in plane)
    if pool.dimensions == 3 and are_thick and are_few:
        spacing[across] = max(pool.fine_spacing[across], spacing[plane[-1]])
        reason += "; between thick slices, the 10th percentile is used so that few scans lose slices"
    return [min(float(f"{step:.6g}"), COARSEST_SPACING) for step in spacing], reason


def _coarsen(pool: CombinedStatistics, spacing: list[float], most_voxels: int) -> list[float]:
    """Return `spacing` with its finest axes coarsened until the median scan has at most `most_voxels` voxels.

    No axis is coarsened beyond `COARSEST_SPACING`.
    """
    while math.prod(pool.shape(spacing)) > most_voxels and min(spacing) < COARSEST_SPACING:
        finest = min(float(f"{1.02 * min(spacing):.3g}"), COARSEST_SPACING)
        spacing = [max(step, finest) for step in spacing]
    return spacing


def _largest_patch(
    draft: Draft, pool: CombinedStatistics, spacing: Sequence[float], channels: int, outputs: int, capacity: float
) -> Size:
    # DP-SGD computes one patient at a time, whatever the batch size.
    crops = _MIN_BATCH_SIZE if draft.is_private else draft.get("training.batchSize") or _MIN_BATCH_SIZE
    fitting = None
    for view in _shrinking_views(pool.shape(spacing), spacing):
        patch = _accepted_patch(draft, view, spacing)
        features = crops * topology_for(draft, patch, spacing).features(patch, outputs)
        if max(patch) > _MAX_EDGE_LENGTH or features > capacity:
            continue
        fitting = patch
        # A heavier network of the user's gets fewer steps, not a patch that is too small to learn from.
        work = fitted_topology(draft, {}, patch, spacing, exact=False).work(patch, channels, outputs)
        if not draft.is_quick or work <= _QUICK_CROP_WORK[pool.dimensions]:
            break
    if fitting is None:
        raise ConfigurationError(
            f"no patch for this network fits in memory with a batch size of {crops}; raise model.auto.memory, or "
            "lower training.batchSize"
        )
    return fitting


def _shrinking_views(shape: Size, spacing: Sequence[float]) -> Iterator[Size]:
    """Yield candidate patch sizes, the largest first.

    Each next size is shorter along the axis on which the patch covers the largest share of the scan's `shape`.
    """
    cube_mm = (_MAX_PATCH_VOXELS[len(shape)] * math.prod(spacing)) ** (1 / len(shape))
    view = [
        min(length, math.ceil(cube_mm / step), _MAX_EDGE_LENGTH) for length, step in zip(shape, spacing, strict=True)
    ]
    yield tuple(view)
    while long_axes := [axis for axis, length in enumerate(view) if length > 8]:
        best_covered = max(long_axes, key=lambda axis: view[axis] / shape[axis])
        view[best_covered] -= max(1, view[best_covered] // 32)
        yield tuple(view)


def _accepted_patch(draft: Draft, view: Size, spacing: Sequence[float]) -> Size:
    """Round the patch size `view` up to multiples that the network accepts.

    With the effort `quick`, it is rounded down more often than up, because a larger patch leaves time for fewer steps.
    """
    multiples = topology_for(draft, view, spacing, exact=False).multiples
    slack = 2 / 3 if draft.is_quick else 0
    deepest = [max(1, math.ceil(length / multiple - slack)) for length, multiple in zip(view, multiples, strict=True)]
    if max(deepest) == 1:
        deepest[view.index(max(view))] = 2  # normalisation needs more than one voxel
    return tuple(length * multiple for length, multiple in zip(deepest, multiples, strict=True))


def _batch_size(draft: Draft, pool: CombinedStatistics, fitting: float, available: float) -> tuple[int, str]:
    """Return a batch size and the reason for it.

    `fitting` is the number of crops that fit into memory, and `available` the number that would cover all scans.
    """
    if draft.is_private:
        patients = min(site.patients for site in pool.sites.values())
        size = max(_MIN_BATCH_SIZE, min(patients // 5, 16 if draft.is_quick else 64))
        return (
            size,
            "larger batches reduce the effect of privacy noise; limited to a fifth of the smallest site's patients",
        )
    if fitting < 1:
        return 1, "even one patch of this size may not fit in memory"
    if fitting < _MIN_BATCH_SIZE:
        return 1, "two patches of this size do not fit in memory"
    if draft.is_quick:
        return _MIN_BATCH_SIZE, "small batches give the most steps for the compute budget"
    size = max(_MIN_BATCH_SIZE, min(math.floor(fitting), round(available / 20), _MAX_BATCH_SIZE))
    return size, "as many patches as fit in memory, up to 5% of all data"
