"""The further output layers of a DynUNet with deep supervision. They stay at a site if its output layer does."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase

from fedward_protocol.plan.model import Model
from fedward_protocol.plan.privacy import Exclude, Filter

HEADS = "deep_supervision_heads"
TIED_HEAD = "super_head"
"""MONAI repeats each head under this name in `skip_layers`."""
MOST_STAGES = 16


def overlooked_heads(model: Model, patterns: Sequence[str]) -> list[str]:
    """Return the trainable tensors of deep supervision that `patterns` miss although they match the output layer's."""
    return [
        name
        for output, name in _head_tensors(model)
        if _matches(output, patterns) and not _matches(name, patterns) and _matches(name, model.trainable or ["*"])
    ]


def covering_heads(rule: Filter, model: Model) -> Filter:
    """Extend a filter that excludes the output layer to the heads: a policy is written before any job's network."""
    if not isinstance(rule, Exclude):
        return rule
    return rule.model_copy(update={"tensors": (*rule.tensors, *overlooked_heads(model, rule.tensors))})


def _head_tensors(model: Model) -> Iterator[tuple[str, str]]:
    """Yield each tensor of the output layer with each name of its counterparts in the heads."""
    network = model.network
    if not (model.is_built_in and network and network.name == "DynUNet" and network.args.get("deep_supervision")):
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
