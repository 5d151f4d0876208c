"""Choose a pretrained 2D network where that suits scans and effort, with its spacing, patch and batch."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.segmentation.geometry import (
    COARSEST_SPACING,
    Geometry,
    check_dimensions,
    choose_spacing,
    feature_capacity,
    limited_size,
)
from fedward_autoconfig.segmentation.magnification import (
    RESIZING,
    at_one_size,
    differs_in_resolution,
    explain_kept_scale,
    needs_one_size,
    resizes_to_patch,
)
from fedward_autoconfig.segmentation.networks import foreign_settings
from fedward_autoconfig.segmentation.resolution import Grid, ceilings, trained_labels
from fedward_autoconfig.segmentation.topology import Size
from fedward_autoconfig.spec.draft import NOISY_FILTERS, ConfigurationError, Draft, show_size
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.networks.row import BuiltInNetwork
from fedward_protocol.networks.table import DEFAULT_SLICE_NETWORK, FALLBACK_SLICE_NETWORK, network_named
from fedward_protocol.plan.base import LONGEST_SIDE

_THICK_SLICES = 2
"""Slices count as thick if they lie at least this many times as far apart as the pixels within a slice.

Neighbouring slices then differ so much that a short training gains little from 3D context.
"""
_MAX_VOXELS_IN_3D = 64**3
"""The largest scan that suits a 3D network at quick effort.

An affordable crop shows under a quarter of a larger one.
"""
_MAX_THICK_SLICES = 32
"""The most thick slices that suit a 2D network at full effort. A longer stack gives a 3D network useful context."""
_MULTIPLE = 16
"""A crop's sides must be multiples of this, because the network halves a slice four times."""
_MIN_SIDE = 4 * _MULTIPLE
_CROP_PIXELS = {"quick": 128**2, "full": 512**2}
_KEPT_DICE = 0.985
"""The Dice that every label's true masks should still have after resampling, if that needs not too many crops."""
_MIN_PIXELS_ACROSS = 8
"""The thickness in pixels that a label should keep.

It limits shrinking where a site has not measured the loss of Dice. Small slices are enlarged to approach it.
"""
_MAX_ENLARGEMENT = 1.5
_CROPS_PER_SLICE = 8
"""The most crops that may be needed to cover a slice, so that a crop shows the surroundings of a structure.

This limit does not apply if all labels are thin.
"""
_THICKNESSES_PER_CROP = 8
"""Labels count as thin if a crop is this many times as wide as the thickest of them."""
_MAX_CROPS_PER_SLICE = 64
_MAX_CROPS_PER_SCAN = 600
"""The most crops that a resampled scan may need.

With more, a short training would see too little and score too long.
"""
_FINER = 1.02
"""The factor by which each step of the search makes the spacing finer."""
_MIN_VIEW = 0.8
"""The share of a slice's side that a crop shows after enlarging."""
_NOTABLE_RATIO = 1.2
"""The ratio from which two spacings count as different. A scan is not resampled for a smaller change."""
_SHRINKING = 1.2
"""Ratio of pixels from which resizing counts as making an image smaller."""
_MAX_UNCHECKED_SHRINKING = 2
"""A private job cannot measure its labels, so its images get at most this many times fewer pixels than usual."""
_BATCH_SIZE = 8
_PRIVATE_BATCH_SIZE = 16
_HEAD = ["head.*"]
FEATURES_PER_PIXEL = 210
_WORK_PER_OUTPUT = 150
"""The cost of each output for each pixel, on top of the network's `work_per_pixel`.

Both costs are in the unit of `Topology.work`, and follow the CPU time of a step rather than its arithmetic.
"""


def suits_slices(draft: Draft, pool: CombinedStatistics) -> bool:
    """Return whether the scans are better segmented slice by slice than by a 3D network."""
    across = _own_slice_axis(pool)
    plane = _plane(pool, across)
    shape = pool.shape(pool.spacing)
    return not _suits_3d(draft, pool, across) and all(shape[axis] >= _MIN_SIDE for axis in plane)


def _suits_3d(draft: Draft, pool: CombinedStatistics, across: int | None) -> bool:
    """Return whether a 3D network suits the scans better than a pretrained 2D network on their slices.

    That depends on the job's effort, and on the thickness and number of the slices. `across` is the axis along which
    the scans would be sliced.
    """
    if across is None:
        return False
    shape = pool.shape(pool.spacing)
    if draft.is_quick:
        return not _is_thick(pool, across) and math.prod(shape) <= _MAX_VOXELS_IN_3D
    return not _is_thick(pool, across) or shape[across] > _MAX_THICK_SLICES


def grid_obstacles(draft: Draft, pool: CombinedStatistics) -> Iterator[str]:
    """Yield each reason why a 2D network cannot take the job's patch or spacing, as a clause to follow "because"."""
    check_dimensions(draft, pool)
    across = _slice_axis(draft, pool)
    if patch := draft.get("training.patch"):
        if across is not None and patch[across] > 1:
            yield f"it sees one slice at a time, and training.patch has {patch[across]} instead of 1"
        if any(patch[axis] % _MULTIPLE or patch[axis] == _MULTIPLE for axis in _plane(pool, across)):
            yield f"it needs a training.patch in multiples of {_MULTIPLE}, from {2 * _MULTIPLE} on"
    spacing = draft.get("training.spacing")
    if spacing and across is not None:
        own = pool.spacing[across]
        if not 1 / _NOTABLE_RATIO <= spacing[across] / own <= _NOTABLE_RATIO:
            yield f"it keeps the slices {own:.3g} mm apart, and training.spacing has {spacing[across]:g}"


def _is_thick(pool: CombinedStatistics, across: int) -> bool:
    return all(pool.spacing[across] >= _THICK_SLICES * pool.spacing[axis] for axis in _plane(pool, across))


def trains_only_a_head(draft: Draft, pool: CombinedStatistics) -> bool:
    """Return whether a differentially private job trains only a linear head on a frozen, pretrained encoder.

    This serves jobs that cannot have a DINOv2Probe. Its benefit was measured only for 2D images.
    """
    is_open = draft.get("model.network.name") is None and draft.get("model.trainable") in (None, _HEAD)
    has_other_noise = bool(draft.filters & NOISY_FILTERS)
    return draft.is_private and not has_other_noise and is_open and pool.dimensions == 2


def slice_network(draft: Draft, pool: CombinedStatistics) -> BuiltInNetwork:
    """Return the 2D U-Net for a job that names none."""
    # The default has no linear head.
    if trains_only_a_head(draft, pool) or draft.starts_from_resnet:
        return FALLBACK_SLICE_NETWORK
    if foreign_settings(draft, DEFAULT_SLICE_NETWORK) and not foreign_settings(draft, FALLBACK_SLICE_NETWORK):
        return FALLBACK_SLICE_NETWORK
    return DEFAULT_SLICE_NETWORK


def choose_slices(draft: Draft, pool: CombinedStatistics, outputs: int, memory_gib: float) -> Geometry:
    """Choose the network, spacing or resizing, patch and batch size of a job that segments with a 2D network."""
    check_dimensions(draft, pool)
    across = _slice_axis(draft, pool)
    plane = _plane(pool, across)
    is_linear = trains_only_a_head(draft, pool)
    slices = _choose_network(draft, pool, across).slices
    assert slices is not None
    if is_linear:
        _choose_private_head(draft)

    shape = _choose_grid(draft, pool, plane)
    size = show_size(shape[axis] for axis in plane)
    reason = f"as much of a preprocessed slice (about {size} pixels) as the compute budget allows"
    if draft.get("training.resize") and not draft.get("training.pictureSize"):
        reason = (
            "each image is resized to this size, which is close to the typical aspect ratio and fits the compute budget"
        )
    patch = tuple(draft.choose("training.patch", _patch(draft, shape, plane), reason))
    if any(patch[axis] % _MULTIPLE for axis in plane):
        raise ConfigurationError(f"training.patch must be a multiple of {_MULTIPLE} within a slice; change it")

    if draft.get("training.resize") and not draft.get("training.pictureSize"):
        shape = patch
    pixels = math.prod(patch)
    fitting = int(feature_capacity(draft, memory_gib, dimensions=2) / (pixels * (FEATURES_PER_PIXEL + outputs)))
    if not fitting and draft.get("training.batchSize") is None and draft.has_chosen("training.patch"):
        raise ConfigurationError(
            "not even one patch fits in memory; raise model.auto.memory, or set a smaller training.patch"
        )
    reason = (
        "batch normalisation needs several patches" if fitting >= _BATCH_SIZE else "as many patches as fit in memory"
    )
    if not fitting:
        reason = "even one patch of this size may not fit in memory"
    batch_size = draft.choose("training.batchSize", max(1, min(_BATCH_SIZE, fitting)), reason)
    return Geometry(shape, patch, batch_size, outputs, pixels * (slices.work_per_pixel + _WORK_PER_OUTPUT * outputs))


def _choose_grid(draft: Draft, pool: CombinedStatistics, plane: Sequence[int]) -> Size:
    """Choose resizing or a spacing, and return the size that a usual scan then has."""
    if needs_one_size(draft, pool):
        holds_a_picture = _patch_holds_a_picture(draft, pool)
        draft.choose("training.resize", True, RESIZING)
        if not holds_a_picture:
            _choose_picture_size(draft, pool)
    if draft.get("training.resize") and pool.dimensions == 2:
        return tuple(draft.get("training.pictureSize") or ()) or _resized_shape(draft, pool)
    shape = pool.shape(choose_spacing(draft, *_spacing(draft, pool, plane)))
    explain_kept_scale(draft, pool)
    return shape


def choose_fitted_windows(draft: Draft, pool: CombinedStatistics) -> None:
    """Turn on `training.fitWindows`, which fits the sliding windows of inference to the content of a volume.

    It applies to 2D networks on volumes, and to any network on CT. A job that only evaluates takes the setting from its
    initial model instead.
    """
    if pool.dimensions != 3 or draft.only_evaluates:
        return
    if draft.has_slice_network:
        draft.choose("training.fitWindows", True, "inference skips blank margins, and computes most pixels only once")
    elif any(channel["method"] == "window" for channel in draft.get("training.normalization") or ()):
        draft.choose("training.fitWindows", True, "inference skips the air around the body")


def _slice_axis(draft: Draft, pool: CombinedStatistics) -> int | None:
    """Return the axis along which a volume is sliced: the job's, or the clearly coarsest, or else the last."""
    if pool.dimensions == 2:
        return None
    given = draft.get("model.network.args.slice_axis")
    if given is not None and (type(given) is not int or given not in range(3)):
        raise ConfigurationError("model.network.args.slice_axis must be 0, 1 or 2")
    patch = list(draft.get("training.patch") or ())
    if given is None and patch.count(1) == 1:
        return patch.index(1)
    return _own_slice_axis(pool) if given is None else given


def _own_slice_axis(pool: CombinedStatistics) -> int | None:
    if pool.dimensions == 2:
        return None
    *_, second, coarsest = sorted(range(3), key=lambda axis: pool.spacing[axis])
    return coarsest if pool.spacing[coarsest] > _NOTABLE_RATIO * pool.spacing[second] else 2


def _plane(pool: CombinedStatistics, across: int | None) -> list[int]:
    return [axis for axis in range(pool.dimensions) if axis != across]


def _choose_network(draft: Draft, pool: CombinedStatistics, across: int | None) -> BuiltInNetwork:
    is_given = draft.get("model.network.name") is not None
    reason = "a 2D U-Net with a pretrained encoder works best on small sets of 2D images"
    if across is not None and _is_thick(pool, across):
        ratio = pool.spacing[across] / max(pool.spacing[axis] for axis in _plane(pool, across))
        reason = (
            f"the slice spacing is typically {ratio:.2g} times the pixel spacing, so a 2D network segments each slice"
        )
    elif across is not None:
        reason = (
            "a 3D patch within the compute budget would have too little context, so a 2D network segments each slice"
        )
    network = network_named(draft.choose("model.network.name", slice_network(draft, pool).name, reason))
    if across is not None:
        draft.choose(
            "model.network.args.slice_axis",
            across,
            "the axis with a clearly larger spacing, or the foot-head axis if there is none",
        )
    if not is_given and draft.get("model.initial") is None:
        weights = network.required_weights
        reason = f"pretraining helps on small datasets, so the encoder starts from {weights.credit()}"
        draft.choose("model.network.pretrained", weights.name, reason)
    return network


def _choose_private_head(draft: Draft) -> None:
    reason = "privacy noise is added to every trained parameter, so only a linear head on the frozen encoder is trained"
    draft.choose("model.network.args.linear", True, reason)
    draft.choose("model.trainable", _HEAD, reason)
    draft.choose("training.batchSize", _PRIVATE_BATCH_SIZE, "larger batches reduce the effect of privacy noise")


def _patch_holds_a_picture(draft: Draft, pool: CombinedStatistics) -> bool:
    """Return whether 2D images are resized to the patch: because the job says so, or because their labels survive."""
    if resizes_to_patch(draft):
        return True
    if not _bears_resizing(draft, pool, _resized_shape(draft, pool)):
        return False
    usual = _patch(draft, _resized_shape(draft, pool), (0, 1))
    patch: Size = tuple(draft.get("training.patch") or usual)
    shrinking = math.prod(usual) / math.prod(patch)
    if draft.is_private:
        return shrinking <= _MAX_UNCHECKED_SHRINKING
    return shrinking <= 1 or _bears_resizing(draft, pool, patch)


def _bears_resizing(draft: Draft, pool: CombinedStatistics, size: Size) -> bool:
    shrunk = [site for site in pool.sites.values() if _pixels(site) > _SHRINKING * math.prod(size)]
    return all(_keeps_labels(draft, site, Grid(size=size)) for site in shrunk)


def _choose_picture_size(draft: Draft, pool: CombinedStatistics) -> None:
    """Choose the `training.pictureSize` that preserves the labels, within the limits on crops."""
    alike = at_one_size(pool)
    if differs_in_resolution(draft.get("data.regions"), pool):
        # No site's resolution is the usual one, so the labels alone decide.
        whole = math.sqrt(math.prod(alike.extent) / _CROP_PIXELS[draft.effort])
        steps = [_coarsest_step(draft, alike, (0, 1), whole)] * 2
    else:
        steps, _ = _spacing(draft, alike, (0, 1))
    reason = "a label could lose too much detail if images were shrunk to the patch size"
    draft.choose("training.pictureSize", limited_size(alike.shape(steps)), reason)


def _keeps_labels(draft: Draft, site: Statistics, grid: Grid) -> bool:
    """Return whether resampling to `grid` leaves the true masks of all trained labels at a site nearly unchanged."""
    regions = draft.get("data.regions")
    factor = grid.coarsening(site)
    unmeasured = [label.thickness for label in trained_labels(regions, site) if label.kept_dice is None]
    thinnest = min(filter(None, unmeasured), default=math.inf)
    is_visible = factor == 1 or thinnest / (factor * min(site.spacing)) >= _MIN_PIXELS_ACROSS
    return is_visible and all(ceiling >= _KEPT_DICE for ceiling in ceilings(regions, [site], grid).values())


def _resized_shape(draft: Draft, pool: CombinedStatistics) -> Size:
    """Return the size in pixels to which 2D images are resized.

    It has the aspect ratio of the largest site's images, and as many pixels as the images of the site with the most
    pixels, up to the size of a crop.
    """
    pixels = min(max(map(_pixels, pool.sites.values())), _CROP_PIXELS[draft.effort])
    extent = pool.largest_site.extent
    return tuple(max(1, round(length * math.sqrt(pixels / math.prod(extent)))) for length in extent)


def _pixels(site: Statistics) -> float:
    """Return the number of pixels in a site's median 2D image."""
    return math.prod(site.extent) / math.prod(site.spacing)


def _spacing(draft: Draft, pool: CombinedStatistics, plane: Sequence[int]) -> tuple[list[float], str]:
    """Return the spacing to which scans are resampled for a 2D network, and the reason for it.

    It starts from the median spacing. A quick job coarsens it, so that a crop shows more of a slice. It is made finer
    if a thin label needs that.
    """
    spacing = [min(float(f"{step:.6g}"), COARSEST_SPACING) for step in pool.spacing]
    reason = "the median spacing of the sites' scans"
    finest = min(spacing[axis] for axis in plane)
    whole = math.sqrt(math.prod(pool.extent[axis] for axis in plane) / _CROP_PIXELS[draft.effort])
    step = _coarsest_step(draft, pool, plane, whole)
    # A smaller gain is not worth the blur.
    if draft.is_quick and step > _NOTABLE_RATIO * finest:
        aim = "a patch covers a whole slice" if step == whole else "a patch covers more of a slice"
        reason = f"coarser than the median {show_size(spacing)}, so that {aim}"
        spacing = _within_slices(spacing, plane, step)
    elif finest > _NOTABLE_RATIO * (step := _enlarged_step(draft, pool, finest, whole)):
        reason = (
            f"finer than the median {show_size(spacing)}, so that thin structures survive the encoder's downsampling"
        )
        spacing = [float(f"{step:.3g}") if axis in plane else own for axis, own in enumerate(spacing)]
    if pool.dimensions == 3:
        reason += "; resampling is in-plane only"
    return spacing, reason


def _within_slices(spacing: Sequence[float], plane: Sequence[int], step: float) -> list[float]:
    """Return `spacing` with its values along the in-plane axes `plane` raised to at least `step`."""
    step = min(float(f"{step:.3g}"), COARSEST_SPACING)
    return [max(own, step) if axis in plane else own for axis, own in enumerate(spacing)]


def _thicknesses(draft: Draft, pool: CombinedStatistics) -> list[float]:
    labels = (label for site in pool.sites.values() for label in trained_labels(draft.get("data.regions"), site))
    return [label.thickness for label in labels if label.thickness]


def _coarsest_step(draft: Draft, pool: CombinedStatistics, plane: Sequence[int], whole: float) -> float:
    """Return the largest spacing within a slice that preserves all labels, as far as the limits on crops allow.

    The search starts at `whole`, the spacing at which one crop shows a whole slice, and tries ever finer spacings.
    """
    slices = math.prod(length for axis, length in enumerate(pool.shape(pool.spacing)) if axis not in plane)
    affordable = whole / math.sqrt(min(_MAX_CROPS_PER_SLICE, _MAX_CROPS_PER_SCAN / slices))
    thickest = max(_thicknesses(draft, pool), default=math.inf)
    spanning = _THICKNESSES_PER_CROP * thickest / math.sqrt(_CROP_PIXELS[draft.effort])
    limit = max(affordable, min(whole / math.sqrt(_CROPS_PER_SLICE), spanning))
    step = whole
    while step > limit:
        grid = Grid([step] * pool.dimensions, slice_axis=_slice_axis(draft, pool))
        if all(_keeps_labels(draft, site, grid) for site in pool.sites.values()):
            break
        step = max(limit, step / _FINER)
    return step


def _enlarged_step(draft: Draft, pool: CombinedStatistics, finest: float, whole: float) -> float:
    """Return the in-plane spacing at which the thinnest label is enough pixels wide for the network.

    The result is limited so that the scans are not enlarged too far beyond their own spacing `finest`, and so that a
    crop still shows most of a slice. At the spacing `whole`, one crop shows all of it.
    """
    needed = min(_thicknesses(draft, pool), default=math.inf) / _MIN_PIXELS_ACROSS
    return max(needed, finest / _MAX_ENLARGEMENT, _MIN_VIEW * whole)


def _patch(draft: Draft, shape: Size, plane: Sequence[int]) -> Size:
    """Return the crop size for a 2D network: the median slice, rounded to side lengths that the network accepts.

    The longer side is then shortened until the crop has about as many pixels as the job's effort allows.
    """
    patch = [1] * len(shape)
    for axis in plane:
        patch[axis] = min(max(2, round(shape[axis] / _MULTIPLE)) * _MULTIPLE, LONGEST_SIDE)
    while math.prod(patch) > 1.15 * _CROP_PIXELS[draft.effort]:
        patch[max(plane, key=lambda axis: patch[axis])] -= _MULTIPLE
    return tuple(patch)
