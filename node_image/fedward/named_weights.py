"""Rearrange the weights of `model.initial` for a job that has other outputs, channels or classes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np

from fedward.models import Arrays, Model
from fedward_protocol.classifier import logit_counts, window_count
from fedward_protocol.datasets.channels import channel_name
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.initial_names import BACKGROUND, match_names
from fedward_protocol.linear_head import BIAS, WEIGHT
from fedward_protocol.plan import Network, Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import Values

OUTPUT_TENSORS = "output_tensors"
"""The name of an optional attribute of a model, which maps each tensor that depends on the outputs to `OutputAxes`."""
CHANNEL_TENSORS = "channel_tensors"
"""The name of an optional attribute of a model, which lists the kernels whose second axis is the image's channels."""
_NEW_LOGIT_GAP = 3

Positions = Sequence[int | None]
"""For each of the job's outputs or channels, its position in `model.initial`, or None if it is new."""


@dataclass(frozen=True, slots=True)
class OutputAxes:
    """The axes of a tensor that have entries for each output.

    Attributes:
        written: The axis of the layer's results.
        read: The axis of the layer's inputs, if the layer before has a result for each output too.
        gives_logits: Whether the tensor belongs to a convolution that no further layer follows.
    """

    written: int = 0
    read: int | None = None
    gives_logits: bool = True


@dataclass(slots=True)
class Rearranged:
    """Tensors of `model.initial` in the job's order.

    Attributes:
        tensors: The tensors that were rearranged.
        untrained: Those among them that the job must train, each with a clause that says why.
    """

    tensors: Arrays = field(default_factory=dict)
    untrained: dict[str, str] = field(default_factory=dict)


def rearrange(model: Model, own: Arrays, found: Arrays, plan: Plan) -> Rearranged:
    """Rearrange the initial weights `found` by the names in the plan, for a model whose new tensors are `own`.

    Raises:
        RefusedError: the names in the plan do not fit the initial weights.
    """
    rearranged = Rearranged()
    if plan.training.initial_outputs:
        _rearrange_outputs(rearranged, getattr(model, OUTPUT_TENSORS, {}), own, found, plan)
    if plan.training.initial_channels:
        _rearrange_channels(rearranged, getattr(model, CHANNEL_TENSORS, ()), found, plan)
    if plan.training.initial_targets:
        _rearrange_classes(rearranged, own, found, plan)
    return rearranged


def _rearrange_outputs(
    rearranged: Rearranged, layout: Mapping[str, OutputAxes], own: Arrays, found: Arrays, plan: Plan
) -> None:
    """Let each region keep its weights.

    With softmax, a new output starts as a less likely copy of the background, so that no prediction changes at first.
    """
    earlier = plan.training.initial_outputs or ()
    outputs = plan.output_names
    positions = match_names(outputs, earlier, label_name)
    new = [output for output, position in zip(outputs, positions, strict=True) if position is None]
    (background,) = match_names([BACKGROUND], earlier, label_name)
    scale = (plan.model.network or Network()).args.get("logit_scale")
    gap = _NEW_LOGIT_GAP / scale if isinstance(scale, int | float) else _NEW_LOGIT_GAP

    for name, axes in layout.items():
        if name not in found or found[name].ndim != own[name].ndim:
            continue  # the weights are those of another network, which loading them reports
        # A sub-pixel convolution has several rows for each output.
        rows = own[name].shape[axes.written] // len(outputs)
        count = found[name].shape[axes.written] // rows
        if count != len(earlier):
            detail = f"model.initial has {count} outputs, but training.initialOutputs names {len(earlier)}"
            raise RefusedError(Reason.TRAINING_FAILED, f"{detail}; name each one, and any {BACKGROUND} too")
        values = found[name] if axes.read is None else _select(found[name], axes.read, positions)
        parts = np.array_split(values, len(earlier), axes.written)
        fresh = np.split(own[name], len(outputs), axes.written)
        if any(part.shape != fresh[0].shape for part in parts):
            continue

        if background is not None and BACKGROUND in outputs:
            is_bias = axes.gives_logits and values.ndim == 1
            fresh = [parts[background] - (gap if is_bias else 0)] * len(outputs)
        elif background is not None and axes.gives_logits:
            # A logit of softmax counts only relative to the others.
            parts = [part - parts[background] for part in parts]
        chosen = [fresh[number] if position is None else parts[position] for number, position in enumerate(positions)]
        rearranged.tensors[name] = np.concatenate(chosen, axes.written)
        if new:
            rearranged.untrained[name] = f"{name} in model.initial has no output for {', '.join(new)}"


def _rearrange_channels(rearranged: Rearranged, kernels: Sequence[str], found: Arrays, plan: Plan) -> None:
    """Let each channel keep its weights. A new one starts at zero, so that no prediction changes at first."""
    earlier = plan.training.initial_channels or ()
    channels = plan.data.modalities
    positions = match_names(channels, earlier, channel_name)
    if positions == list(range(len(earlier))):
        return
    if not kernels:
        detail = f"a {plan.model.network_row.name} cannot rearrange its channels; remove training.initialChannels"
        raise RefusedError(Reason.TRAINING_FAILED, detail)
    if set(positions) == {None}:
        detail = f"training.initialChannels has none of the job's channels; use the names {', '.join(channels)}"
        raise RefusedError(Reason.TRAINING_FAILED, detail)

    windows = window_count(plan.training)
    inputs = [None if each is None else each * windows + window for each in positions for window in range(windows)]
    for name in kernels:
        if name not in found or found[name].ndim < 2:
            continue
        count = found[name].shape[1] / windows
        if count != len(earlier):
            detail = f"model.initial reads {count:g} channels, but training.initialChannels names {len(earlier)}"
            raise RefusedError(Reason.TRAINING_FAILED, f"{detail}; name each one")
        rearranged.tensors[name] = _select(found[name], 1, inputs)
        if None in positions or len(channels) < len(earlier):
            rearranged.untrained[name] = f"{name} in model.initial reads {', '.join(earlier)}"


def _rearrange_classes(rearranged: Rearranged, own: Arrays, found: Arrays, plan: Plan) -> None:
    """Let each class of a classifier keep its row of the head."""
    if WEIGHT not in found or BIAS not in found or found[WEIGHT].shape[1:] != own[WEIGHT].shape[1:]:
        return
    earlier = plan.training.initial_targets or ()
    earlier_counts = logit_counts(plan.data.model_copy(update={"targets": earlier}))
    if len(found[BIAS]) != sum(earlier_counts):
        detail = f"model.initial has {len(found[BIAS])} logits, but training.initialTargets needs {sum(earlier_counts)}"
        raise RefusedError(Reason.TRAINING_FAILED, f"{detail}; list each of its targets with all classes")
    earlier_rows = _rows_by_target(found, earlier_counts)
    rows = _rows_by_target(own, logit_counts(plan.data))

    targets = plan.data.targets or ()
    positions = match_names([target.name for target in targets], [target.name for target in earlier], class_name)
    new = []
    for number, (target, position) in enumerate(zip(targets, positions, strict=True)):
        known = () if position is None else earlier[position].classes or ()
        classes = match_names(target.classes or (), known, class_name)
        if None in classes:
            new.append(target.name)
        if position is not None and set(classes) != {None}:
            rows[number] = _rows_of_classes(earlier_rows[position], classes)

    head = np.concatenate(rows)
    rearranged.tensors[WEIGHT] = head[:, :-1].copy()
    rearranged.tensors[BIAS] = head[:, -1].copy()
    if new:
        rearranged.untrained[WEIGHT] = f"{WEIGHT} in model.initial lacks classes of {', '.join(new)}"


def _rows_by_target(tensors: Arrays, counts: Sequence[int]) -> list[Values]:
    """Return each target's rows of a classifier's head, with the bias as the last column."""
    head = np.column_stack([tensors[WEIGHT], tensors[BIAS]])
    return list(np.split(head, np.cumsum(counts)[:-1]))


def _rows_of_classes(earlier: Values, positions: Positions) -> Values:
    """Return a target's rows. A new class starts less likely than the mean of the kept ones, so it never wins."""
    # Two classes have one logit, which is the second class's minus the first's.
    if len(earlier) == 1:
        earlier = np.concatenate([np.zeros_like(earlier), earlier])
    fresh = earlier[[position for position in positions if position is not None]].mean(axis=0)
    fresh[-1] -= _NEW_LOGIT_GAP
    rows = np.stack([fresh if position is None else earlier[position] for position in positions])
    return rows[1:] - rows[:1] if len(rows) == 2 else rows


def _select(values: Values, axis: int, positions: Positions) -> Values:
    """Return the entries of an axis in the job's order, with zeros for the new ones."""
    entries = np.moveaxis(values, axis, 0)
    chosen = [np.zeros_like(entries[0]) if position is None else entries[position] for position in positions]
    return np.stack(chosen, axis)
