"""The rules for tensors that hold statistics instead of weights, such as those of batch normalisation.

They hold for every model, because they go by the tensors' names. The aggregator, the gateway, the client of training
programs and the built-in tasks all take them from here.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping

import numpy as np

from fedward_protocol.plan import Model
from fedward_protocol.plan.model import BATCH_NORMS
from fedward_protocol.profiles import PROFILES
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import LARGEST_COMPONENT_VOTES, BlockSource, Layout, Values, blocks

_TORCH_VARIANCE = ".running_var"
_TRANSFERRED_AS_STATISTICS = (".running_mean", _TORCH_VARIANCE, LARGEST_COMPONENT_VOTES, *PROFILES)
# Keras separates the parts of a name with "/", and TensorFlow appends ":0".
_VARIANCES = (_TORCH_VARIANCE, "moving_variance", "moving_variance:0")
_STATISTICS = (*_TRANSFERRED_AS_STATISTICS, *_VARIANCES, "moving_mean", "moving_mean:0")

_FEDBN_KEY = "fedward.fedbn"
_ROUNDING = 1e-3
"""The share of a variance by which an update in half precision can overshoot zero."""
_NORM_BLOCK = 65_536


def is_statistic(name: str) -> bool:
    """Return whether a tensor holds statistics. No optimiser changes those, and no norm counts them."""
    return name.endswith(_STATISTICS)


def is_transferred_as_statistic(name: str) -> bool:
    """Return whether updates carry a tensor in full precision, and in a wide range when they are masked.

    These names belong to the formats of updates, so all releases must agree on them.
    """
    return name.endswith(_TRANSFERRED_AS_STATISTICS)


def is_variance(name: str) -> bool:
    """Return whether a tensor holds running variances, below zero of which a normalisation layer outputs NaN."""
    return name.endswith(_VARIANCES)


def weight_names(model: Layout) -> frozenset[str]:
    """Return the tensors over which an update's norm is taken.

    Statistics are left out: their scale depends on a site's scans, and can be a thousand times that of the weights.
    """
    return frozenset(name for name in model.offsets if not is_statistic(name))


def norm_of(values: BlockSource, model: Layout, tensors: Collection[str], *, is_precise: bool = False) -> float:
    """Return the L2 norm of some tensors, and check that all tensors are finite.

    With `is_precise`, the squares are summed in float64, which is slower.

    Raises:
        RefusedError: NOT_FINITE.
    """
    total = 0.0
    for name, start, stop in blocks(model, _NORM_BLOCK):
        block = values.read(name, start, stop)
        with np.errstate(over="ignore", invalid="ignore"):
            squares = float(np.einsum("i,i->", block, block))
            if is_precise or not math.isfinite(squares):  # float32 overflows from values of 1e19
                squares = float(np.einsum("i,i->", block, block, dtype=np.float64))
        if not math.isfinite(squares):
            raise RefusedError(Reason.NOT_FINITE, f"in tensor {name[:80]!r}")
        if name in tensors:
            total += squares
    return math.sqrt(total)


def add_step(name: str, before: Values, step: Values) -> Values:
    """Return a block of a tensor after an aggregated step, with no variance below zero.

    A variance that noise would take below zero keeps its value, because at zero its layer would amplify the most.
    """
    after = before + step
    if not is_variance(name):
        return after
    is_noise = after < -_ROUNDING * np.abs(before)
    return np.maximum(np.where(is_noise, before, after), 0)


def with_valid_variances(tensors: Mapping[str, Values]) -> dict[str, Values]:
    """Return a model's tensors with negative variances raised to zero. Hubs up to version 0.11 have stored such."""
    repaired = dict(tensors)
    for name, values in tensors.items():
        if is_variance(name):
            repaired[name] = np.maximum(values, 0)
    return repaired


def missed_batch_norms(names: Collection[str], settings: Model) -> frozenset[str]:
    """Return the tensors of batch normalisation that a job with FedBN trains, but that `model.local` does not match."""
    if BATCH_NORMS not in settings.local:
        return frozenset()
    layers = batch_norm_layers(names)
    missed = set()
    for name in names:
        if _layer_of(name) in layers and settings.may_change(name) and not settings.is_local(name):
            missed.add(name)
    return frozenset(missed)


def batch_norm_layers(names: Iterable[str]) -> set[str]:
    """Return PyTorch's layers of batch normalisation, whatever their names, such as `downsample.1` in a ResNet."""
    return {_layer_of(name) for name in names if name.endswith(_TORCH_VARIANCE)}


def _layer_of(name: str) -> str:
    return name.rpartition(".")[0]


def fedbn_header(missed: Iterable[str]) -> dict[str, str]:
    """Return the safetensors metadata by which a job's first model marks that its `missed_batch_norms` stay local.

    All later models keep that header. A job that an earlier release has begun lacks it, and continues as it began.
    """
    if not any(missed):
        return {}
    # Hugging Face's loaders refuse metadata that name no format.
    return {"format": "pt", _FEDBN_KEY: "all"}


def added_local_tensors(model: Layout, settings: Model) -> frozenset[str]:
    """Return the tensors that stay at the sites for FedBN, in addition to those that `model.local` matches."""
    if _FEDBN_KEY not in model.metadata:
        return frozenset()
    return missed_batch_norms(model.offsets, settings)


def local_tensors(model: Layout, settings: Model) -> frozenset[str]:
    """Return all tensors of which each site keeps its own values."""
    return frozenset(filter(settings.is_local, model.offsets)) | added_local_tensors(model, settings)
