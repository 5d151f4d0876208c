"""Choose a pretrained 2D network for pictures and for volumes of thick slices, with its spacing, patch and batch."""

from __future__ import annotations

import math
from collections.abc import Sequence

from fedward_autoconfig.draft import ConfigurationError, Draft, show_size
from fedward_autoconfig.geometry import COARSEST_SPACING, Geometry, check_dimensions, choose_spacing, feature_capacity
from fedward_autoconfig.pool import Pool
from fedward_autoconfig.topology import Size
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.plan.model import RESNET_UNET
from fedward_protocol.pretrained import RESNET_18

_THICK_SLICES = 2
"""Ratio of spacings from which neighbouring slices differ so much that a short training gains little from them."""
_MULTIPLE = 16
"""The network halves a slice four times."""
_SMALLEST_SIDE = 4 * _MULTIPLE
_CROP_PIXELS = {"quick": 128**2, "full": 512**2}
_LONGEST_SIDE = 2048
_FEWEST_PIXELS_ACROSS = 8
"""Resampling leaves a label at least this thick."""
_MOST_CROPS_PER_SLICE = 8
"""Thin labels keep a finer spacing only up to this size of a slice, so that a crop has enough context."""
_SHRINKING = 1.2
"""Ratio of pixels from which resizing counts as making a picture smaller."""
_BATCH_SIZE = 8
_PRIVATE_BATCH_SIZE = 16
_FEATURES_PER_PIXEL = 210
_WORK_PER_PIXEL = 12_600
_WORK_PER_OUTPUT = 150
"""Both are in the unit of `Topology.work`: the wide convolutions of a ResNet use a CPU better than a narrow U-Net's."""


def uses_slices(draft: Draft, pool: Pool) -> bool:
    """Return whether the job trains a ResNetUNet: because it names one, or because that suits its data and effort."""
    if draft.get("model.network") is not None:
        return bool(draft.get("model.network.name") == RESNET_UNET)
    if draft.starts_from_resnet:
        return True
    # These were chosen with a DynUNet in mind, or name its tensors.
    given = ("training.patch", "training.spacing", "model.initial", "model.local", "model.trainable")
    if any(draft.get(field) not in (None, []) for field in given) or "exclude" in draft.filters:
        return False
    # Noise on millions of parameters would erase the pretraining.
    if not draft.is_quick or draft.has_sites_of_0_2 or (draft.has_noise and not _trains_only_a_head(draft, pool)):
        return False
    across = _slice_axis(draft, pool)
    plane = _plane(pool, across)
    shape = pool.shape(pool.spacing)
    is_thick = across is None or all(pool.spacing[across] >= _THICK_SLICES * pool.spacing[axis] for axis in plane)
    return is_thick and all(shape[axis] >= _SMALLEST_SIDE for axis in plane)


def _trains_only_a_head(draft: Draft, pool: Pool) -> bool:
    """Return whether a private job gets a linear head on the frozen encoder; that was measured for pictures only."""
    has_encoder = draft.has_pretrained or draft.starts_from_resnet
    is_open = draft.get("model.network") is None and draft.get("model.trainable") is None
    return draft.is_private and not draft.filters and has_encoder and is_open and pool.dimensions == 2


def choose_slices(draft: Draft, pool: Pool, outputs: int, memory_gib: float) -> Geometry:
    """Choose `model.network`, the spacing or resizing, `training.patch` and `training.batchSize` of a ResNetUNet."""
    check_dimensions(draft, pool)
    across = _slice_axis(draft, pool)
    plane = _plane(pool, across)
    trains_only_a_head = _trains_only_a_head(draft, pool)
    _choose_network(draft, pool, across)
    if trains_only_a_head:
        _choose_private_head(draft)

    if _resizes(draft, pool):
        reason = "pictures have no physical scale, so each is shown whole, whatever its resolution"
        draft.choose("training.resize", True, reason)
    if draft.get("training.resize") and pool.dimensions == 2:
        shape = _resized_shape(draft, pool)
    else:
        shape = pool.shape(choose_spacing(draft, *_spacing(draft, pool, plane)))
    reason = f"as much of the median slice ({show_size(shape[axis] for axis in plane)} pixels) as the effort allows"
    patch = tuple(draft.choose("training.patch", _patch(draft, shape, plane), reason))
    if any(patch[axis] % _MULTIPLE for axis in plane):
        raise ConfigurationError(f"training.patch must be a multiple of {_MULTIPLE} within a slice; change it")

    if draft.get("training.resize"):
        shape = patch
    pixels = math.prod(patch)
    fitting = int(feature_capacity(draft, memory_gib, dimensions=2) / (pixels * (_FEATURES_PER_PIXEL + outputs)))
    if not fitting and draft.get("training.batchSize") is None:
        raise ConfigurationError("no crop fits the memory; raise model.auto.memory, or set a smaller training.patch")
    reason = "batch normalisation needs several crops" if fitting >= _BATCH_SIZE else "as many as fit the memory"
    batch_size = draft.choose("training.batchSize", min(_BATCH_SIZE, fitting), reason)
    return Geometry(shape, patch, batch_size, outputs, pixels * (_WORK_PER_PIXEL + _WORK_PER_OUTPUT * outputs))


def choose_mirrored_prediction(draft: Draft) -> None:
    """Let a ResNetUNet that the rules chose also predict the mirror image, if it trains on mirrored slices."""
    is_chosen = any(choice.field == "model.network.name" for choice in draft.choices)
    axes = [axis for axis in draft.get("training.mirror") if axis != draft.get("model.network.args.slice_axis")]
    if draft.has_resnet and is_chosen and axes:
        reason = "the mean with the prediction for the mirror image is a little better than either"
        draft.choose("model.network.args.mirror_axis", axes[0], reason)


def _slice_axis(draft: Draft, pool: Pool) -> int | None:
    """Return the axis along which a volume is sliced: the job's, or the coarsest, and of equal ones the last."""
    if pool.dimensions == 2:
        return None
    given = draft.get("model.network.args.slice_axis")
    if given is not None and (type(given) is not int or given not in range(3)):
        raise ConfigurationError("model.network.args.slice_axis must be 0, 1 or 2")
    patch = list(draft.get("training.patch") or ())
    if given is None and patch.count(1) == 1:
        return patch.index(1)
    return max(range(3), key=lambda axis: (pool.spacing[axis], axis)) if given is None else given


def _plane(pool: Pool, across: int | None) -> list[int]:
    return [axis for axis in range(pool.dimensions) if axis != across]


def _choose_network(draft: Draft, pool: Pool, across: int | None) -> None:
    is_given = draft.get("model.network") is not None
    reason = "a U-Net on a ResNet-18 learns most from pictures in a short training"
    if across is not None:
        ratio = pool.spacing[across] / max(pool.spacing[axis] for axis in _plane(pool, across))
        reason = f"slices lie {ratio:.2g} times as far apart as their pixels, so a 2D network segments one at a time"
    draft.choose("model.network.name", RESNET_UNET, reason)
    if across is not None:
        draft.choose("model.network.args.slice_axis", across, "the axis with the largest spacing")
    if draft.has_pretrained and not is_given and draft.get("model.initial") is None:
        reason = f"the encoder starts from {RESNET_18.credit()}, which few cases and steps cannot replace"
        draft.choose("model.network.pretrained", RESNET_18.name, reason)


def _choose_private_head(draft: Draft) -> None:
    reason = "every trained parameter receives noise, so only a linear head on the frozen encoder trains"
    draft.choose("model.network.args.linear", True, reason)
    draft.choose("model.trainable", ["head.*"], reason)
    draft.choose("training.batchSize", _PRIVATE_BATCH_SIZE, "larger batches dilute the noise")


def _resizes(draft: Draft, pool: Pool) -> bool:
    """Return whether pictures are resized: if some have no spacing, they fill their frames, and labels stay visible."""
    if pool.is_masked or any(draft.get(field) is not None for field in ("training.patch", "training.spacing")):
        return False
    if not any(site.is_in_pixels for site in pool.sites.values()):
        return False
    pixels = math.prod(_resized_shape(draft, pool))
    for site in pool.sites.values():
        step = math.sqrt(math.prod(site.extent) / pixels)
        thinnest = min((label.thickness for label in site.labels if label.thickness), default=math.inf)
        if _pixels(site) > _SHRINKING * pixels and thinnest / step < _FEWEST_PIXELS_ACROSS:
            return False
    return True


def _resized_shape(draft: Draft, pool: Pool) -> Size:
    """Return the proportions of the largest site's pictures, at the finest site's resolution if that is affordable."""
    pixels = min(max(map(_pixels, pool.sites.values())), _CROP_PIXELS[draft.effort])
    extent = pool.largest_site.extent
    return tuple(max(1, round(length * math.sqrt(pixels / math.prod(extent)))) for length in extent)


def _pixels(site: Statistics) -> float:
    """Return the pixels of a site's median picture."""
    return math.prod(site.extent) / math.prod(site.spacing)


def _spacing(draft: Draft, pool: Pool, plane: Sequence[int]) -> tuple[list[float], str]:
    """Return a spacing at which a crop shows a whole slice, unless a thin label needs a finer one."""
    spacing = [min(float(f"{step:.6g}"), COARSEST_SPACING) for step in pool.spacing]
    reason = f"the median of {pool.cases} cases"
    area = math.prod(pool.extent[axis] for axis in plane)
    step = math.sqrt(area / _CROP_PIXELS[draft.effort])
    aim = "a crop shows a whole slice"
    thicknesses = [label.thickness for site in pool.sites.values() for label in site.labels if label.thickness]
    if thicknesses and min(thicknesses) / _FEWEST_PIXELS_ACROSS < step:
        step = max(min(thicknesses) / _FEWEST_PIXELS_ACROSS, step / math.sqrt(_MOST_CROPS_PER_SLICE))
        aim = "a crop has enough context, and the thinnest label stays visible"
    # A smaller gain is not worth the blur.
    if draft.is_quick and step > 1.2 * min(spacing[axis] for axis in plane):
        reason = f"coarser than the scans' {show_size(spacing)}, so that {aim}"
        for axis in plane:
            spacing[axis] = min(max(spacing[axis], float(f"{step:.3g}")), COARSEST_SPACING)
    if pool.dimensions == 3:
        reason += "; each scan keeps its own slices"
    return spacing, reason


def _patch(draft: Draft, shape: Size, plane: Sequence[int]) -> Size:
    """Return the median slice in multiples that the network accepts, cut on its longer side until it is affordable."""
    patch = [1] * len(shape)
    for axis in plane:
        patch[axis] = min(max(2, round(shape[axis] / _MULTIPLE)) * _MULTIPLE, _LONGEST_SIDE)
    while math.prod(patch) > 1.15 * _CROP_PIXELS[draft.effort]:
        patch[max(plane, key=lambda axis: patch[axis])] -= _MULTIPLE
    return tuple(patch)
