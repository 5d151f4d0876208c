"""Score a model without each of its channels in turn, to show what a missing sequence costs."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import torch

import fedward
from fedward_imaging.segmentation.cases import Item
from fedward_imaging.segmentation.validation import score_cases
from fedward_protocol.plan import Plan
from fedward_protocol.scores.region_metrics import without_channel


def with_ablations(
    scores: fedward.Scores, network: torch.nn.Module, cases: Sequence[Item], plan: Plan, task: fedward.Task
) -> fedward.Scores:
    """Add the Dice without each channel to the scores of some cases, in a job with `training.channelDropout`.

    Each channel takes a whole evaluation, so only the last validation and the test have these scores.
    """
    channels = plan.data.modalities
    is_wanted = plan.training.channel_dropout and len(channels) > 1 and plan.evaluation.noise is None
    has_room = len(scores) + len(channels) <= plan.evaluation.most_metrics
    if task.trains or task.stopped or not (is_wanted and has_room and "dice" in scores):
        return scores
    single = scores.single
    names = list(zip(single.cases, single.patients, strict=True))
    values = dict(single.values)
    for position, channel in enumerate(channels):
        reduced = score_cases(network, [partial(_without, item, position) for item in cases], names, plan, task)
        if task.stopped:
            return scores
        values[without_channel(channel)] = reduced.single.values.get("dice", [math.nan] * len(names))
    return fedward.Scores(replace(single, values=values))


def _without(item: Item, channel: int) -> dict[str, Any]:
    case = item()
    image = case["image"].clone()
    image[channel] = 0
    return case | {"image": image}
