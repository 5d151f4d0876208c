"""The job's network as a `Topology`: a DynUNet fitted to the patch, or the network that the user chose."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any

from fedward_autoconfig.segmentation.topology import Size, Topology, plan_kernels, plan_strides
from fedward_autoconfig.spec.draft import ConfigurationError, Draft, show_size
from fedward_protocol.networks.row import BuiltInNetwork, Stages
from fedward_protocol.networks.table import DEFAULT_FITTED_NETWORK, network_names
from fedward_protocol.plan.deep_supervision import HEADS, MOST_STAGES

FULL_FILTERS = 32
"""The number of filters in a DynUNet's first stage at full effort."""
_COMMON_ARGUMENTS = ("spatial_dims", "in_channels", "out_channels")
_MIN_STAGES = 3
"""The fewest stages that MONAI's DynUNet accepts."""


def topology_for(draft: Draft, patch: Size, spacing: Sequence[float], *, exact: bool = True) -> Topology:
    """Return the stages of the job's network for a patch size.

    With `exact`, the patch will not be rounded afterwards, so no stage halves an axis of odd length.

    Raises:
        ConfigurationError: the given network is unknown, or its arguments are malformed.
    """
    network = _network(draft)
    args = draft.get("model.network.args") or {}
    if args.get("spatial_dims", len(patch)) != len(patch):
        raise ConfigurationError(f"the data are {len(patch)}D; remove model.network.args.spatial_dims")
    if network.fits_stages:
        return fitted_topology(draft, args, patch, spacing, exact=exact)
    stages = network.stages
    if stages is None:
        known = ", ".join(network_names(lambda row: not row.task.has_targets))
        raise ConfigurationError(f"model.network.name is {network.name!r}; use {known}")
    filters = _filters(stages, args)
    halvings = [(2,) * len(patch)] * (len(filters) - 1)
    if stages.strides_in:
        halvings = _sizes(args, stages.strides_in, len(patch))[: len(halvings)]
    strides = [(1,) * len(patch), *halvings]
    return Topology(strides, [(3,) * len(patch)] * len(strides), filters[: len(strides)], stages.overhead)


def fitted_topology(
    draft: Draft, args: Mapping[str, Any], patch: Size, spacing: Sequence[float], *, exact: bool
) -> Topology:
    """Return the strides, kernel sizes and numbers of filters of a DynUNet's stages.

    Those that the network's arguments `args` do not give are derived from the patch size and the spacing.
    """
    unstrided = (1,) * len(patch)
    kernels = _sizes(args, "kernel_size", len(patch)) if "kernel_size" in args else []
    filters = _numbers(args, "filters") if args.get("filters") is not None else []
    if "strides" in args:
        strides = _sizes(args, "strides", len(patch))
    elif "upsample_kernel_size" in args:
        strides = [unstrided, *_sizes(args, "upsample_kernel_size", len(patch))]
    else:
        strides = plan_strides(patch, spacing, exact=exact)
        stages = len(kernels) or len(filters) or max(len(strides), _MIN_STAGES)
        strides = (strides + [unstrided] * stages)[:stages]

    first, most = _width(draft, len(patch))
    filters = filters[: len(strides)] or [min(first * 2**stage, most) for stage in range(len(strides))]
    kernels = kernels or plan_kernels(strides, spacing)
    if not len(strides) == len(kernels) == len(filters) >= _MIN_STAGES:
        raise ConfigurationError(
            f"model.network.args: give strides, kernel_size and filters for the same {_MIN_STAGES} or more stages"
        )
    return Topology(strides, kernels, filters, overhead=1.4 if args.get("res_block") else 1.0)


def stated_topology(args: Mapping[str, Any], dimensions: int) -> Topology:
    """Return the stages of a DynUNet whose `args` state all of them, as those of an automatic plan do.

    Raises:
        ConfigurationError: they do not.
    """
    strides, kernels = (_sizes(args, name, dimensions) for name in ("strides", "kernel_size"))
    filters = _numbers(args, "filters")
    has_other_layers = "in_channels" in args or _sizes(args, "upsample_kernel_size", dimensions) != strides[1:]
    if has_other_layers or not len(strides) == len(kernels) == len(filters):
        raise ConfigurationError("model.network.args: strides, kernel_size and filters do not describe the network")
    return Topology(strides, kernels, filters)


def required_patch(draft: Draft, dimensions: int) -> Size | None:
    """Return the patch size that the job's `model.network.args.img_size` prescribes; None without that argument."""
    size = draft.get("model.network.args.img_size")
    return None if size is None else _sizes({"img_size": [size]}, "img_size", dimensions)[0]


def choose_network(draft: Draft, patch: Size, spacing: Sequence[float]) -> Topology:
    """Fill in `model.network` with a DynUNet that suits the patch, and return the network's stages.

    If the user has chosen a DynUNet, only its missing arguments are filled in. Any other network is left as it is.
    """
    topology = topology_for(draft, patch, spacing)
    network = _network(draft)
    if not network.fits_stages:
        return topology
    deepest = [length / multiple for length, multiple in zip(patch, topology.multiples, strict=True)]
    if not all(length.is_integer() for length in deepest) or math.prod(deepest) < 2:
        raise ConfigurationError(
            f"training.patch must be a multiple of {show_size(topology.multiples)} for this network, and larger than "
            "that; change or remove it"
        )
    reason = f"{len(topology.strides)} stages reduce the patch to {show_size(deepest)} voxels"
    ideal = topology_for(draft, patch, spacing, exact=False).multiples
    if math.prod(ideal) > math.prod(topology.multiples):
        reason += f" (a patch in multiples of {show_size(ideal)} would allow a network with a wider view)"
    if 1 in topology.kernels[0]:
        reason += "; the first work within slices"
    if draft.is_private:
        reason += "; narrow, because every parameter receives noise"
    args: dict[str, Any] = {
        "filters": topology.filters,
        "kernel_size": topology.kernels,
        "strides": topology.strides,
        "upsample_kernel_size": topology.strides[1:],
    }
    if network.has_deep_supervision and (heads := _further_heads(draft, len(topology.strides))):
        args |= {"deep_supervision": True, "deep_supr_num": heads}
        reason += "; the decoder's lower stages have losses of their own"
    # Instance normalisation is DynUNet's default.
    draft.choose("model.network", {"name": network.name, "args": args}, reason)
    draft.choose("model.network.name", network.name, reason)
    for name, value in args.items():
        draft.choose(f"model.network.args.{name}", value, reason)
    return topology


def _further_heads(draft: Draft, stages: int) -> int:
    """Return the number of extra output heads for deep supervision in a DynUNet with this many stages.

    As in nnU-Net, each lower stage of the decoder gets one, except the coarsest. The result is 0 if the job does not
    use deep supervision.
    """
    if draft.is_quick:
        return 0
    # The heads would receive noise too, and other weights do not have them.
    if draft.has_noise or draft.get("model.initial") is not None:
        return 0
    is_wanted = draft.get("model.network.args.deep_supervision")
    if is_wanted is None:
        # Heads that the job's patterns do not foresee would leave the site, or stay frozen at random values.
        patterns = [pattern for listed in tensor_patterns(draft).values() for pattern in listed]
        is_wanted = not patterns or any(HEADS in pattern for pattern in patterns)
    return stages - _MIN_STAGES if is_wanted else 0


def tensor_patterns(draft: Draft) -> dict[str, list[str]]:
    """Return the patterns by which the job names tensors of its network, for each field that has some."""
    patterns = {field: draft.get(field) for field in ("model.local", "model.trainable")}
    filters = draft.get("privacy.filters") or ()
    patterns["privacy.filters"] = [pattern for rule in filters for pattern in rule.get("tensors", ())]
    return {field: listed for field, listed in patterns.items() if listed}


def foreign_settings(draft: Draft, network: BuiltInNetwork) -> list[str]:
    """Return the paths of the job's settings below `model.network` that this network does not take."""
    taken = (*_COMMON_ARGUMENTS, *network.arguments)
    foreign = [f"model.network.args.{name}" for name in draft.get("model.network.args") or () if name not in taken]
    pretrained = draft.get("model.network.pretrained")
    if pretrained is not None and not network.fits(pretrained):
        foreign.append("model.network.pretrained")
    return foreign


def _network(draft: Draft) -> BuiltInNetwork:
    return DEFAULT_FITTED_NETWORK if draft.get("model.network.name") is None else draft.network


def _width(draft: Draft, dimensions: int) -> tuple[int, int]:
    """Return the number of filters in a DynUNet's first stage, and the upper limit for its deeper stages."""
    if draft.is_quick:
        return 8, 64
    if draft.is_private:
        return 16, 128
    return FULL_FILTERS, 320 if dimensions == 3 else 512


def _filters(stages: Stages, args: Mapping[str, Any]) -> list[int]:
    """Return the filters at each resolution of a network with these arguments."""
    filters = list(stages.filters)
    if stages.listed_in and not filters:
        return _numbers(args, stages.listed_in)
    if stages.listed_in and stages.listed_in in args:
        return _numbers(args, stages.listed_in)[: len(filters)]
    if stages.counted_by and stages.counted_by in args:
        count = len(_entries(args, stages.counted_by))
        filters = [filters[0] * 2**stage for stage in range(count)]
    if stages.scaled_by and stages.scaled_by in args:
        first = _number(args[stages.scaled_by], stages.scaled_by)
        filters = [first * each // filters[0] for each in filters]
    return filters


def _entries(args: Mapping[str, Any], name: str) -> list[Any]:
    entries = args.get(name)
    if not isinstance(entries, list) or not 0 < len(entries) <= MOST_STAGES:
        raise ConfigurationError(f"model.network.args.{name} must be a list with an entry for each stage")
    return entries


def _number(value: object, name: str) -> int:
    if not isinstance(value, int) or not 0 < value < 2**16:
        raise ConfigurationError(f"model.network.args.{name} takes whole numbers from 1 to {2**16 - 1}")
    return value


def _numbers(args: Mapping[str, Any], name: str) -> list[int]:
    return [_number(entry, name) for entry in _entries(args, name)]


def _sizes(args: Mapping[str, Any], name: str, dimensions: int) -> list[Size]:
    sizes = [entry if isinstance(entry, list) else [entry] * dimensions for entry in _entries(args, name)]
    if any(len(size) != dimensions for size in sizes):
        raise ConfigurationError(f"model.network.args.{name} needs sizes of {dimensions} numbers for these data")
    return [tuple(_number(length, name) for length in size) for size in sizes]
