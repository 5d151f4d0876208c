"""Choose settings with which a pretrained MobileNetUNet learns despite the noise of the sparse-vector filter `svt`.

The filter adds noise of twice its `clip` to each value, however small the update is. So the sites scale their updates
up until most values reach the clip, and the server's learning rate alone sets the length of a step.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from statistics import median_high
from typing import Any

from fedward_autoconfig.spec.draft import Draft
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.networks.table import network_names
from fedward_protocol.plan import FedAvgM, Plan, SparseVector
from fedward_protocol.plan.aggregation import MOST_SERVER_RATE

ROUNDS = 60
"""The number of rounds. Each has noise of its own, so many short rounds average it out better than a few long ones."""
LOGIT_SCALE = 8
"""The factor on the logits. Without it, the small steps that the noise allows give no confident predictions."""
TRAINED_TENSORS = ("*.weight", "*.bias")
_CLIP = 0.01
_RMS_IN_CLIPS = 3
_NOISE = 0.038
"""The target for server learning rate × clip × √(keep × rounds / sites), where clip and keep are the filter's settings.

With this value, the noise that each weight collects over a whole job is about 0.02.
"""
_MAX_STEP_LENGTH = 0.05
"""The most that the server's learning rate × clip may be, however little noise is left in the mean of many sites."""


def suits_sparse_vector(draft: Draft) -> bool:
    """Return whether a job can use the training settings that are tuned for the sparse-vector filter `svt`.

    It must be a quick job from pretrained weights or from a tuned network in `model.initial`, with `svt` as its only
    filter and without DP-SGD. Its aggregation must be FedAvgM or unset.
    """
    is_open = draft.get("aggregation.algorithm") in (None, "FedAvgM")
    has_weights = draft.get("model.initial") is None or continues_tuned_network(draft)
    is_alone = draft.filters == {"svt"} and len(draft.get("privacy.filters")) == 1 and not draft.is_private
    return is_alone and draft.is_quick and is_open and has_weights


def continues_tuned_network(draft: Draft) -> bool:
    """Return whether a job trains a network with a `Tuning` from the weights of `model.initial`."""
    has_initial = draft.get("model.initial") is not None
    return has_initial and draft.network.tuning is not None and not draft.only_evaluates


def choose_sparse_vector(draft: Draft, samples: Sequence[int], rounds: int) -> None:
    """Choose the clip of the filter `svt`, the size to which sites scale their updates, and the server's optimiser.

    `samples` holds each site's number of training cases.
    """
    reason = "batch normalisation statistics are frozen, because privacy noise would ruin them"
    draft.choose("model.trainable", TRAINED_TENSORS, reason)
    rule: dict[str, Any] = draft.get("privacy.filters")[0]
    if rule.get("clip") is None:
        rule["clip"] = _CLIP
        draft.record(
            "privacy.filters", [rule], "the clipping threshold is about the change of a weight over a few steps"
        )
    clip = rule["clip"]
    keep = rule.get("keep") or SparseVector.model_fields["keep"].default
    reason = "most values then reach the filter's clipping threshold, where the signal-to-noise ratio is highest"
    draft.choose("training.updateRms", _rounded(_RMS_IN_CLIPS * clip), reason)
    reason = "every site adds the same amount of noise, so nearly equal site weights average it out best"
    draft.choose("training.weightCap", max(1, median_high(samples)), reason)

    reason = "the updates have a fixed size, so the server sets the step size"
    draft.choose("aggregation.algorithm", "FedAvgM", reason)
    momentum = draft.choose(
        "aggregation.serverMomentum", 0.0, "the model weights already average the noise over rounds"
    )
    step = min(_NOISE / math.sqrt(keep * max(rounds, 1) / len(samples)), _MAX_STEP_LENGTH) * (1 - momentum)
    reason = "larger steps would drown the pretrained weights in noise"
    draft.choose("aggregation.serverLearningRate", min(_rounded(step / clip), MOST_SERVER_RATE), reason)
    draft.choose(
        "aggregation.serverSchedule", "polynomial", "a decaying learning rate adds little noise in the last rounds"
    )


def small_clip_warning(plan: Plan) -> Iterator[Finding]:
    """Yield a warning if the `clip` of the filter `svt` is too small even for the largest server learning rate."""
    rule = plan.aggregation
    if plan.training.update_rms and isinstance(rule, FedAvgM) and rule.server_learning_rate == MOST_SERVER_RATE:
        for each in plan.privacy.filters:
            if isinstance(each, SparseVector) and each.clip < _CLIP:
                yield doubt(
                    f"with a clip of {each.clip:g} in the filter svt, the weights may move too little to learn; "
                    "leave out clip, which does not change ε"
                )


def untuned_warning(plan: Plan) -> Iterator[Finding]:
    """Warn if an automatic job has the filter `svt`, but lacks some or all of the settings that are tuned for it."""
    filters = [each.name for each in plan.privacy.filters]
    network = plan.model.network
    if "svt" not in filters or network is None or not plan.rounds.count:
        return
    if plan.training.update_rms:
        scale = network.args.get("logit_scale", 1)
        if plan.model.initial and network.row.tuning and scale != LOGIT_SCALE:
            yield doubt(
                f"model.initial has a logit_scale of {scale}, but the settings for the filter svt are tuned for "
                f"{LOGIT_SCALE}, so the noise may cost more than the training gains",
                "compare the scores with those of model.initial, or train a new model with the filter",
            )
        return
    tuned = " or ".join(network_names(lambda row: row.tuning))
    if plan.model.initial and not network.row.tuning:
        remedy = f"they exist only for a {tuned}, and model.initial is a {network.name}, so train a new model"
    elif len(filters) > 1 or plan.training.differential_privacy:
        remedy = "make svt the only filter of a job without differential privacy"
    else:
        remedy = f"they need quick effort, a pretrained {tuned}, and no aggregation but FedAvgM"
    yield doubt("the job lacks the settings for the filter svt, so the model will probably learn little", remedy)


def _rounded(value: float) -> float:
    return float(f"{value:.2g}")
