"""Choose a linear head on frozen DINOv2 features for a private segmentation, and how it is trained.

The schedule follows from public numbers only: the budget, and the numbers of patients and sites.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from statistics import fmean

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.segmentation.resolution import state_ceilings
from fedward_autoconfig.segmentation.slices import choose_fitted_windows, choose_slices
from fedward_autoconfig.spec.draft import Draft, show_names
from fedward_autoconfig.training.methods import ROBUST_RULES
from fedward_autoconfig.training.private_sums import choose_secure_sum, noise_of_mean, signal_to_noise
from fedward_autoconfig.training.score_noise import choose_score_noise
from fedward_protocol.datasets.patient_split import estimate_training
from fedward_protocol.dinov2_sizes import COLOURS, WIDTH
from fedward_protocol.networks.table import DEFAULT_PROBE
from fedward_protocol.plan.data import USUAL_VALIDATION_FRACTION
from fedward_protocol.privacy.utility import MOST_NOISE
from fedward_protocol.probe import FIELDS_OF_STEPS
from fedward_protocol.tasks import SEGMENTATION

_UNET_PARAMETERS = 500_000
_ROUNDS = 40
_MIN_ROUNDS = 15
"""A round is one step, and fewer than these give no useful head."""
_TOO_SLOW = 10
"""Neither does a learning rate that is this many times below the rule's, such as one that was meant for Adam."""
_MOMENTUM = 0.8
_DISTANCE = 2.0
"""How far the weights of the linear head move over all rounds, per unit of signal-to-noise ratio."""
_MAX_RATE = 6.0
_AMPLE_SIGNAL = 200.0
"""The signal-to-noise ratio from which less noise gains under 0.01 Dice, so that it is not worth any sacrifice."""
_WEIGHT_EXPONENT = 1.5
_MIN_GAIN = 1.05
"""Large sites are favoured only if that raises the signal-to-noise ratio by this factor."""
_USUAL_CROP_PIXELS = 128**2
_TOKEN_FEATURES = 3 * WIDTH
"""The features of three blocks for each group of colours. Nearly all weights of the head belong to them."""
_MIN_KEPT_STEP = 0.75
"""The plan names a clip that leaves less than this share of the head's steps."""


def crop_cost(patch: Sequence[int]) -> float:
    """Return at least how many times as long as usual the features of a crop take, if its patch is a larger one."""
    return max(1, math.prod(patch) / _USUAL_CROP_PIXELS)


def affords_a_unet(draft: Draft, pool: CombinedStatistics) -> bool:
    """Return whether a job of full effort has enough patients to train a whole U-Net despite the privacy noise."""
    samples = [estimate_training(site.patients, USUAL_VALIDATION_FRACTION) for site in pool.sites.values()]
    signal = signal_to_noise(draft, samples, _ROUNDS, exponent=1)
    return not draft.is_quick and math.sqrt(_UNET_PARAMETERS) / signal <= MOST_NOISE


def configure_probe(draft: Draft, pool: CombinedStatistics, channels: int, outputs: int, memory_gib: float) -> None:
    """Choose the network, crops and schedule for training a linear head on frozen DINOv2 features.

    The job's channels and regions must already be chosen.
    """
    reason = (
        "privacy noise is added to every trained parameter, so only a linear head on frozen features is trained and "
        "exchanged"
    )
    draft.choose("model.network.name", DEFAULT_PROBE.name, reason)
    if unused := [field for field in FIELDS_OF_STEPS if draft.get(field)]:
        cause = f"a {DEFAULT_PROBE.name} takes one plain step on all patients in a round"
        draft.note_loss("model.network.name", f"any effect of {show_names(unused)}", cause)
    weights = draft.network.required_weights
    draft.choose("model.network.pretrained", weights.name, weights.credit())
    if draft.get("model.initial") is None:
        draft.choose("model.network.args.guided", True, "edge-aware smoothing sharpens the predicted boundaries")
    draft.keep("training.batchSize")
    with draft.at_effort(effort="quick"):  # the backbone's features are best for crops of that size
        choose_slices(draft, pool, outputs, memory_gib)
    state_ceilings(draft, pool)
    choose_fitted_windows(draft, pool)

    _choose_validation(draft, pool)
    samples = draft.training_samples(pool.sites.values())
    rounds = _choose_steps(draft, samples)
    _note_clipping(draft, samples, rounds, outputs * math.ceil(channels / COLOURS) * _TOKEN_FEATURES)
    choose_secure_sum(draft, samples)
    choose_score_noise(draft, SEGMENTATION, max(samples))
    draft.choose(
        "evaluation.every",
        rounds,
        "only at the end, because one evaluation takes longer than all training steps together",
    )


def _is_noisy(draft: Draft, samples: list[int]) -> bool:
    """Return whether a job has so much privacy noise that less of it would give a clearly better model."""
    return draft.is_private and signal_to_noise(draft, samples, _ROUNDS, exponent=1) < _AMPLE_SIGNAL


def _choose_validation(draft: Draft, pool: CombinedStatistics) -> None:
    """Let the validation patients train, if the noise makes that worthwhile and the job has no other use for them."""
    rounds = draft.get("rounds.count") or _ROUNDS
    compares_rounds = (draft.get("evaluation.every") or rounds) < rounds
    is_needed = compares_rounds or draft.get("rounds.patience") or draft.get("model.initial")
    if is_needed or draft.only_evaluates:
        return
    if _is_noisy(draft, draft.training_samples(pool.sites.values())):
        reason = "there is no checkpoint to select, and more training patients reduce the effect of privacy noise"
        draft.choose("data.validationFraction", 0, reason)


def _choose_weights(draft: Draft, samples: list[int]) -> None:
    """Give large sites more than their share of the weight, if each site adds all of its noise itself."""
    is_shared = draft.get("training.differentialPrivacy.sharedNoise") is not None
    gains = noise_of_mean(samples, 1) >= _MIN_GAIN * noise_of_mean(samples, _WEIGHT_EXPONENT)
    if is_shared or not (gains and _is_noisy(draft, samples)):
        return
    reason = "large sites get extra weight, because their updates are less noisy"
    draft.choose("aggregation.weightExponent", _WEIGHT_EXPONENT, reason)


def _choose_steps(draft: Draft, samples: list[int]) -> int:
    """Choose the loss, rounds, server momentum and learning rate of a DINOv2Probe; return the number of rounds."""
    draft.choose("training.loss", "DiceCE", "the learning rate was tuned for this loss")
    rounds = max(1, draft.choose("rounds.count", _ROUNDS, "each round is one gradient step on all patients"))
    reason = "momentum averages out the privacy noise over several rounds"
    momentum = 0.0
    if draft.choose("aggregation.algorithm", "FedAvgM", reason) == "FedAvgM":
        momentum = draft.choose("aggregation.serverMomentum", _MOMENTUM, reason)
    if draft.get("aggregation.algorithm") not in ROBUST_RULES:
        _choose_weights(draft, samples)
    rate, reason = _MAX_RATE, "a higher learning rate would make training oscillate"
    if draft.is_private:
        allowed = _DISTANCE * signal_to_noise(draft, samples, rounds) * (1 - momentum) / rounds
        if allowed < rate:
            rate, reason = allowed, f"as high as the privacy noise allows with about {sum(samples):,} patients"
    bound = draft.get("training.differentialPrivacy.maxGradNorm") or 1
    rate = float(f"{min(rate / bound, 10):.2g}")
    if _TOO_SLOW * draft.choose("training.optimizer.lr", rate, reason) <= rate:
        cause = f"training.optimizer.lr is far below the {rate:g} that a {DEFAULT_PROBE.name} needs here"
        draft.note_loss("model.network.name", "a useful training", cause)
    if rounds < _MIN_ROUNDS and not draft.only_evaluates:
        cause = f"a round is one step of a {DEFAULT_PROBE.name}, and rounds.count is below {_MIN_ROUNDS}"
        draft.note_loss("model.network.name", "enough steps", cause)
    return rounds


def _note_clipping(draft: Draft, samples: list[int], rounds: int, parameters: int) -> None:
    """Name a `normClip` that shortens the head's steps, because their privacy noise alone is longer than its bound."""
    bounds = [rule["maxNorm"] for rule in draft.get("privacy.filters") or () if rule["name"] == "normClip"]
    if not (bounds and draft.is_private) or draft.only_evaluates:
        return
    step = draft.get("training.optimizer.lr") * (draft.get("training.differentialPrivacy.maxGradNorm") or 1)
    lengths = [step * math.sqrt(rounds * parameters) / signal_to_noise(draft, [count], rounds) for count in samples]
    exponent = draft.get("aggregation.weightExponent")
    weights = [math.pow(count, 1 if exponent is None else exponent) for count in samples]
    kept = fmean([min(1, min(bounds) / length) for length in lengths], weights)
    if kept < _MIN_KEPT_STEP:
        cause = (
            f"privacy noise gives the updates a norm of up to about {math.ceil(max(lengths))}, and the maxNorm of the "
            f"filter normClip is only {min(bounds):g}"
        )
        draft.note_loss("model.network.name", f"about {100 * (1 - kept):.0f} % of each step", cause)
