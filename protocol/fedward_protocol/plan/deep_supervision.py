"""Extend a filter that keeps a DynUNet's output layer at the site to the network's deep-supervision heads.

These heads are the additional output layers at lower resolutions.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase

from fedward_protocol.plan.model import Model
from fedward_protocol.plan.privacy import Exclude, Filter

HEADS = "deep_supervision_heads"
TIED_HEAD = "super_head"
"""The name under which MONAI's DynUNet repeats each deep-supervision head within `skip_layers`."""
MOST_STAGES = 16


def overlooked_heads(model: Model, patterns: Sequence[str]) -> list[str]:
    """Return the trainable tensors of the deep-supervision heads that `patterns` miss.

    A tensor is returned only if the shell patterns do match its counterpart in the network's main output layer.
    """
    return [
        name
        for output, name in _head_tensors(model)
        if _matches(output, patterns) and not _matches(name, patterns) and _matches(name, model.trainable or ["*"])
    ]


def covering_heads(rule: Filter, model: Model) -> Filter:
    """Extend a filter that keeps the output layer at the site, so that it also keeps the deep-supervision heads.

    A hospital's policy cannot name these heads, because it is written before any job. Other filters stay unchanged.
    """
    if not isinstance(rule, Exclude):
        return rule
    return rule.model_copy(update={"tensors": (*rule.tensors, *overlooked_heads(model, rule.tensors))})


def _head_tensors(model: Model) -> Iterator[tuple[str, str]]:
    """Yield pairs of tensor names: one of a DynUNet's output layer, and its counterpart in a deep-supervision head."""
    network = model.network
    if not (
        model.is_built_in and network and network.row.has_deep_supervision and network.args.get("deep_supervision")
    ):
        return
    count = network.args.get("deep_supr_num", 1)
    if not isinstance(count, int):
        return  # such a network cannot be built
    for index in range(min(count, MOST_STAGES)):
        for head in (f"{HEADS}.{index}", f"skip_layers.{'next_layer.' * (index + 1)}{TIED_HEAD}"):
            for tensor in ("conv.conv.weight", "conv.conv.bias"):
                yield f"output_block.{tensor}", f"{head}.{tensor}"


def _matches(name: str, patterns: Sequence[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)
