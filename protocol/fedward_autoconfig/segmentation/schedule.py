"""Choose the optimiser, and the length and number of rounds."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from statistics import NormalDist, fmean

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.segmentation import sparse_vector
from fedward_autoconfig.segmentation.augmentation import prediction_passes
from fedward_autoconfig.segmentation.geometry import Geometry
from fedward_autoconfig.segmentation.growth import only_refines, trains_new_unet
from fedward_autoconfig.segmentation.large_studies import LargeStudy
from fedward_autoconfig.segmentation.networks import FULL_FILTERS
from fedward_autoconfig.segmentation.scoring_work import PREDICTION_SHARE, WORK_PER_CASE, metrics_work, predicted_crops
from fedward_autoconfig.segmentation.transfers import (
    ASSUMED_MBPS,
    FEWEST_ROUNDS,
    affordable_rounds,
    choose_encoding,
)
from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.training.methods import ROBUST_RULES
from fedward_autoconfig.training.momentum import LONGEST_ADVANCE, MOMENTUM_ROUNDS, choose_momentum
from fedward_autoconfig.training.private_sums import choose_secure_sum
from fedward_autoconfig.training.samples import choose_early_validation
from fedward_autoconfig.training.score_noise import choose_score_noise
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.networks.row import Tuning
from fedward_protocol.plan import Percentile
from fedward_protocol.plan.training import MUON_FEWEST_CHANNELS, MUON_ROUND_STEPS
from fedward_protocol.tasks import SEGMENTATION

_QUICK_WORK = 4.2e12
"""The compute budget of a quick job, summed over all sites, in multiply-adds of forward passes."""
_MIN_STEPS_PER_ROUND = 5
"""Fewest steps of a site in a round, however many sites share the budget."""
_WHOLE_SCAN_WORK = 2.1e12
"""The compute budget of a quick job with a 3D network that sees most of a scan in each crop, in multiply-adds."""
_FULL_STEPS = 250_000
"""The steps that the sites share at full effort, which are as many as nnU-Net takes."""
_SHARING_SITES = 3
"""The most equal sites that share the steps of a new U-Net. Each further site adds as many steps as one of them."""
_PRETRAINED_STEPS = 16_000
_PRETRAINED_PASSES = 150
"""A small, pretrained network ends once it has had both these steps and these passes over the data.

In `bench rounds`, a tenth of them already gives about the same Dice.
"""
_PRIVATE_EPOCHS = 50
"""The most epochs with differential privacy, where each further epoch adds noise or ε."""
_MIN_PRIVATE_EPOCHS = 5
_HEAD_EPOCHS = 15
"""The most epochs of a private linear head, which gains nothing from more."""
_EVALUATION_SHARE = 0.1
"""Evaluations during training should cost at most this share of the training's computation."""
_MIN_EVALUATIONS = 5
"""The fewest evaluations of trained models, so that there is progress to show and a model to select."""
_UNEQUAL_SITES = 1.5
"""Sites count as unequal if the largest has more than this many times the cases of the average site."""
_MAX_EPOCHS = 1000
_MAX_RATE = 5e-3
_UNET_DECAY = 0.1
"""The weight decay of a new DynUNet with Muon. Over a job at three sites, it adds up to about as much as nnU-Net's."""
_MAX_SHARING_RATE = 2
_LOGIT_SCALE = 4
_MAX_SITES_FACTOR = 2
_SITES_AT_USUAL_RATE = 2.25
"""Up to this many effective sites, momentum at the server makes up for averaging by itself."""


@dataclass(frozen=True, slots=True)
class _Schedule:
    """The constants from which a job's training schedule is computed, for the effort `quick` or `full`.

    Attributes:
        learning_rate: The learning rate of Adam and AdamW.
        decay: The name of the learning rate's schedule.
        passes: The most passes over the data, in crops and before `_lengthening`. Small datasets thus train less.
        rounds: The intended number of rounds. A job gets fewer if a round would be shorter than `round_steps`.
        round_steps: Fewest steps of the largest site in a round.
        work_per_second: The speed of a slow machine, in the unit of `Topology.work`.
        longest_round: Most steps of all sites in a round, so that enough rounds are left for momentum at the server.
        fewest_epochs: The sites work in proportion to their cases if the whole job has at least this many epochs.
    """

    learning_rate: float
    decay: str
    passes: int
    rounds: int
    round_steps: int
    work_per_second: float
    fewest_epochs: float
    longest_round: float = math.inf


_SCHEDULES = {
    "quick": _Schedule(
        learning_rate=5e-3,
        decay="cosine",
        passes=100,
        rounds=30,
        round_steps=20,
        work_per_second=3e9,
        fewest_epochs=10,
    ),
    "full": _Schedule(
        learning_rate=1e-3,
        decay="polynomial",
        passes=3000,
        rounds=500,
        round_steps=50,
        work_per_second=5e11,
        fewest_epochs=FEWEST_ROUNDS,
    ),
}


def choose_schedule(draft: Draft, pool: CombinedStatistics, geometry: Geometry) -> None:
    """Choose optimiser, warm-up, epochs or steps, and the rounds' count and evaluations."""
    schedule = _SCHEDULES[draft.effort]
    samples = draft.training_samples(pool.sites.values())
    epoch_steps = [math.ceil(count / geometry.batch_size) for count in samples]
    study = LargeStudy(draft, pool, _evaluation_work(draft, pool, geometry))
    growth = study.growth(_quick_work(draft, geometry))
    if _has_sparse_vector(draft):
        _choose_logit_scale(draft, sparse_vector.LOGIT_SCALE)
        schedule = replace(
            schedule, decay="constant", rounds=sparse_vector.ROUNDS, round_steps=1, fewest_epochs=math.inf
        )
    elif _starts_from_tuned_encoder(draft):
        _choose_logit_scale(draft, _LOGIT_SCALE)
    if draft.is_private:
        schedule = replace(schedule, fewest_epochs=_MIN_PRIVATE_EPOCHS)
    elif draft.is_quick and not draft.has_noise:
        round_steps = MUON_ROUND_STEPS if _uses_muon(draft) else schedule.round_steps
        longest = growth * _affordable_steps(draft, geometry) / MOMENTUM_ROUNDS
        schedule = replace(schedule, round_steps=round_steps, longest_round=longest)

    total_steps, limit = _total_steps(draft, schedule, geometry, sum(samples), growth)
    epochs = total_steps / sum(epoch_steps)
    obstacle = _obstacle_to_epochs(draft, pool)
    uses_epochs = epochs >= schedule.fewest_epochs and obstacle is None
    if (lengthening := _lengthening(draft, epoch_steps, uses_epochs=uses_epochs)) > 1:
        total_steps *= lengthening
        limit = f"the largest site trains as long as it would among {_SHARING_SITES} equal sites"
    if not (draft.is_quick or draft.has_noise):
        schedule = replace(schedule, longest_round=total_steps / FEWEST_ROUNDS)
    choose_encoding(draft, geometry)
    busiest = lengthening * epochs * max(epoch_steps) if uses_epochs else total_steps / len(samples)
    most_rounds = min(schedule.rounds, affordable_rounds(draft, geometry, busiest) or schedule.rounds)
    steps = _choose_round_length(
        draft, replace(schedule, rounds=most_rounds), epoch_steps, total_steps, uses_epochs=uses_epochs
    )
    if obstacle and epochs >= schedule.fewest_epochs:
        draft.explain("training.localSteps", obstacle)
    _explain_waiting(draft, steps, spares_link=most_rounds < schedule.rounds and max(steps) > schedule.round_steps)
    rounds = _choose_rounds(draft, schedule, total_steps, sum(steps), limit)

    _choose_optimizer(draft, schedule, samples, steps)
    if draft.is_quick and draft.get("training.amp") is not False and draft.network.gains_from_bfloat16:
        draft.choose("training.cpuAmp", True, "about twice as fast on a CPU that has bfloat16 instructions")
    if _has_sparse_vector(draft):
        sparse_vector.choose_sparse_vector(draft, samples, rounds)
    else:
        _choose_aggregation(draft, samples, steps, rounds)
    choose_secure_sum(draft, samples)
    # At full effort, a tiny site's short rounds must not cost the large sites their warm-up.
    warmup = min(10, (min(steps) if draft.is_quick or draft.has_noise else int(fmean(steps))) // 5)
    reason = "the optimiser state is reset in every round" if warmup else "some rounds have too few steps for one"
    draft.choose("training.warmupSteps", warmup, reason)

    training_work = sum(steps) * geometry.batch_size * geometry.crop_work
    evaluation_work = max(len(steps), draft.held_out * pool.cases) * _evaluation_work(draft, pool, geometry)
    every = min(math.ceil(evaluation_work / (_EVALUATION_SHARE * training_work)), max(1, rounds // _MIN_EVALUATIONS))
    reason = f"as often as evaluation stays a small part of the work, and at least {_MIN_EVALUATIONS} times"
    choose_score_noise(draft, SEGMENTATION, max(samples))
    choose_early_validation(draft)
    study.choose_scoring(rounds, training_work)
    draft.choose("evaluation.every", every, reason)


def _obstacle_to_epochs(draft: Draft, pool: CombinedStatistics) -> str | None:
    """Return why the largest site must not take more steps than the others, or None if it may."""
    if draft.is_private:  # equal steps would cost the patients of a small site more privacy
        return None
    if draft.get("aggregation.algorithm") in ROBUST_RULES:
        return "a robust aggregation would take the longer update of a large site for an outlier"
    if draft.has_noise and not draft.is_quick:
        return "the job's filter limits all updates to the same length"
    largest, *others = (
        {label_name(each.name) for each in site.labels if each.drawn and each.cases != 0}
        for site in pool.sites.values()
    )
    if any(labels - {*largest, "ignore"} for labels in others):
        return "the largest site lacks a label, which the others need steps to teach"
    return None


def _starts_from_tuned_encoder(draft: Draft) -> bool:
    """Return whether a job without noise trains a new model whose pretrained network has measured settings."""
    return _pretrained_tuning(draft) is not None and draft.get("model.initial") is None and not draft.has_noise


def _sites_factor(samples: Sequence[int]) -> float:
    """Return the factor on the learning rate that makes up for the few steps that each of many sites takes.

    Sites are counted by Kish's effective sample size, so a small one counts for less than one.
    """
    sites = sum(samples) ** 2 / sum(count**2 for count in samples)
    return min(max(1, math.sqrt(sites / _SITES_AT_USUAL_RATE)), _MAX_SITES_FACTOR)


def _has_sparse_vector(draft: Draft) -> bool:
    is_tuned = _pretrained_tuning(draft) is not None or sparse_vector.continues_tuned_network(draft)
    return is_tuned and sparse_vector.suits_sparse_vector(draft)


def _choose_logit_scale(draft: Draft, scale: int) -> None:
    # Another factor would change an earlier model's predictions.
    if draft.get("model.initial") is None:
        reason = "the network then needs fewer steps to learn confident predictions"
        draft.choose("model.network.args.logit_scale", scale, reason)


def _total_steps(
    draft: Draft, schedule: _Schedule, geometry: Geometry, samples: int, growth: float
) -> tuple[float, str]:
    """Return the number of optimiser steps of all sites together in the whole job, and the reason for that number."""
    epoch = samples / geometry.batch_size
    limits = [(schedule.passes * geometry.crops_per_scan * epoch, "more would add little with so few cases")]
    if draft.is_quick:
        reason = "the budget for a short run on two CPU cores"
        if growth > 1:
            reason = f"{growth:.2g} times {reason}, for so many cases and labels"
        limits.append((growth * _affordable_steps(draft, geometry), reason))
    else:
        limits.append((_FULL_STEPS, "the length of nnU-Net's training"))
        is_pretrained = _pretrained_tuning(draft) is not None or draft.get("model.initial") is not None
        if draft.network.tuning and is_pretrained and not draft.has_noise:
            enough = max(_PRETRAINED_STEPS, _PRETRAINED_PASSES * geometry.crops_per_scan * epoch)
            limits.append((enough, "more would add little for a small, pretrained network"))
    if draft.is_private:
        limits.append((_PRIVATE_EPOCHS * epoch, "more would cost privacy or need more noise"))
    if draft.is_private and draft.get("model.network.args.linear"):
        limits.append((_HEAD_EPOCHS * epoch, "enough for a linear head"))
    return min(limits)


def _lengthening(draft: Draft, epoch_steps: Sequence[int], *, uses_epochs: bool) -> float:
    """Return the factor on a job's steps that keeps many sites from shortening the training of a new U-Net.

    Averaging advances the model by the mean of the sites' steps, not by their sum. In `bench rounds`, momentum at the
    server does not make up for that. With a GPU at each site, the job lasts about as long as at three sites.
    """
    if not trains_new_unet(draft):
        return 1
    has_equal_steps = draft.get("training.localSteps") or not (uses_epochs or draft.get("training.localEpochs"))
    sites = len(epoch_steps) if has_equal_steps else sum(epoch_steps) / max(epoch_steps)
    return max(1, sites / _SHARING_SITES)


def _affordable_steps(draft: Draft, geometry: Geometry) -> float:
    return _quick_work(draft, geometry) / (geometry.batch_size * geometry.crop_work)


def _quick_work(draft: Draft, geometry: Geometry) -> float:
    if tuning := draft.network.tuning:
        return tuning.muon_work if _uses_muon(draft) else tuning.other_work
    sees_whole_scans = len(geometry.patch) == 3 and not draft.has_slice_network and not geometry.shows_a_part
    return _WHOLE_SCAN_WORK if sees_whole_scans and not draft.has_noise else _QUICK_WORK


def _choose_round_length(
    draft: Draft, schedule: _Schedule, epoch_steps: list[int], total_steps: float, *, uses_epochs: bool
) -> list[int]:
    """Choose `training.localEpochs` or `training.localSteps`, unless the job sets one of them.

    Return each site's number of optimiser steps in a round.
    """
    if draft.get("training.localEpochs") is None and draft.get("training.localSteps") is None:
        round_steps = total_steps / schedule.rounds
        epochs = round_steps / sum(epoch_steps)
        if draft.is_private:
            reason = "the patients of small and of large sites are used equally often"
        else:
            reason = "sites with more cases take more steps, and the models are averaged often"
        most_epochs = max(1, int(min(schedule.longest_round / sum(epoch_steps), _MAX_EPOCHS)))
        if uses_epochs:
            fewest = math.ceil(schedule.round_steps / max(epoch_steps)) if not draft.is_private else 1
            draft.choose("training.localEpochs", min(max(fewest, round(epochs)), most_epochs), reason)
        else:
            site_steps = total_steps / len(epoch_steps)
            most = max(_MIN_STEPS_PER_ROUND, schedule.longest_round / len(epoch_steps))
            fewest = int(min(schedule.round_steps, math.ceil(site_steps / 5), most))
            reason = "the same at every site, so that none waits and the models are averaged often"
            draft.choose("training.localSteps", max(fewest, round(site_steps / schedule.rounds)), reason)
    return [draft.get("training.localSteps") or draft.get("training.localEpochs") * steps for steps in epoch_steps]


def _choose_rounds(draft: Draft, schedule: _Schedule, total_steps: float, round_steps: int, limit: str) -> int:
    """Choose and return `rounds.count`. `limit` is the reason for `total_steps`."""
    rounds = max(1, round(total_steps / round_steps))
    if rounds > 2 * schedule.rounds:
        rounds, limit = 2 * schedule.rounds, "the most rounds of an automatic job"
    return draft.choose("rounds.count", rounds, f"{rounds * round_steps:,} steps across all sites: {limit}")


def _explain_waiting(draft: Draft, steps: list[int], *, spares_link: bool) -> None:
    """Add to the reason for a round's length what the sites wait for: their links, or the largest site."""
    field = "training.localSteps" if draft.get("training.localSteps") else "training.localEpochs"
    if spares_link:
        draft.explain(field, f"in shorter rounds, GPUs would wait for a link of {ASSUMED_MBPS} Mbit/s")
    if not draft.is_quick and (waiting := max(steps) / fmean(steps)) > _UNEQUAL_SITES:
        cost = f"with one equal GPU at each site, a round would last {waiting:.1f} times as long as with equal steps"
        draft.explain(field, cost)


def _choose_optimizer_name(draft: Draft, steps: Sequence[int]) -> str:
    """Choose and return `training.optimizer.name`, given each site's steps in a round."""
    if trains_new_unet(draft) and max(steps) < MUON_ROUND_STEPS:
        reason = f"Muon can fail to train this network in rounds of fewer than {MUON_ROUND_STEPS} steps"
        draft.choose("training.optimizer.name", "AdamW", reason)
    elif _uses_muon(draft):
        draft.choose("training.optimizer.name", "Muon", "this network converges in fewer steps than with AdamW")
    return draft.choose(
        "training.optimizer.name", "AdamW", "converges quickly, even though its state is reset in every round"
    )


def _choose_optimizer(draft: Draft, schedule: _Schedule, samples: Sequence[int], steps: Sequence[int]) -> None:
    name = _choose_optimizer_name(draft, steps)
    if name == "SGD":
        draft.choose("training.optimizer.lr", 0.03, "SGD needs larger steps than Adam")
    elif draft.network.is_transformer:
        draft.choose("training.optimizer.lr", 2e-4, "transformers need small steps")
    elif draft.get("model.network.args.linear"):
        draft.choose("training.optimizer.lr", 5e-3, "for a linear head on standardised features")
    elif tuning := _pretrained_tuning(draft):
        reason = "a higher learning rate would erase the encoder's pretraining; the decoder uses twice this value"
        factor = _sites_factor(samples) if _starts_from_tuned_encoder(draft) else 1
        rate = float(f"{factor * tuning.encoder_rate:.2g}")
        if rate > tuning.encoder_rate:
            reason = f"more than a single site's {tuning.encoder_rate:g}, because the sites share the steps"
            reason += "; the decoder uses twice this value"
        draft.choose("training.optimizer.lr", rate, reason)
    elif only_refines(draft) or draft.get("model.network.pretrained") is not None:
        draft.choose("training.optimizer.lr", schedule.learning_rate / 5, "small steps preserve the initial weights")
    elif (narrowing := _narrowing(draft)) > 1:
        reason = "a narrower network needs a higher learning rate"
        draft.choose("training.optimizer.lr", min(narrowing * schedule.learning_rate, _MAX_RATE), reason)
    else:
        draft.choose("training.optimizer.lr", schedule.learning_rate, f"for a U-Net at {draft.effort} effort")
    if name == "Muon" and trains_new_unet(draft):
        draft.choose("training.optimizer.weightDecay", _UNET_DECAY, "a stronger decay reduces a U-Net's overfitting")
    draft.choose("training.optimizer.weightDecay", 0.01 if name in ("AdamW", "Muon") else 3e-5, f"usual for {name}")
    reason = (
        "the server shortens the steps"
        if schedule.decay == "constant"
        else "a decaying learning rate helps the sites' models converge"
    )
    draft.choose("training.optimizer.schedule", schedule.decay, reason)


def _pretrained_tuning(draft: Draft) -> Tuning | None:
    """Return the network's measured settings, if it has some and the job starts from its pretrained weights."""
    is_pretrained = not only_refines(draft) and draft.network.fits(draft.get("model.network.pretrained"))
    return draft.network.tuning if is_pretrained else None


def _uses_muon(draft: Draft) -> bool:
    """Return whether the job gets the optimiser Muon with the settings that were measured for it."""
    if draft.get("training.optimizer.name") not in (None, "Muon"):
        return False
    if trains_new_unet(draft):
        filters: list[int] = draft.get("model.network.args.filters") or [FULL_FILTERS]
        stages = len(draft.get("model.network.args.strides"))
        return max(filters[:stages]) >= MUON_FEWEST_CHANNELS
    return _has_sparse_vector(draft) or (_pretrained_tuning(draft) is not None and not draft.has_noise)


def _narrowing(draft: Draft) -> float:
    """Return the factor by which the job's DynUNet has fewer first-stage filters than the default for `full` effort.

    The factor is 1 for another network, a quick job, or a job with privacy noise. See Yang et al. (2021) on how
    training settings scale with a network's width.
    """
    if draft.is_quick or draft.has_noise or not draft.network.fits_stages:
        return 1
    filters: list[int] = draft.get("model.network.args.filters") or [FULL_FILTERS]
    return FULL_FILTERS / filters[0]


def _choose_aggregation(draft: Draft, samples: list[int], steps: list[int], rounds: int) -> None:
    """Choose FedAvgM and its server momentum (Hsu et al., 2019), if that suits the job's network and length."""
    # Momentum moves the weights away from the running statistics of batch normalisation, which are only averaged.
    # That was measured to be harmless for the slice networks alone.
    norm = str(draft.get("model.network.args.norm_name") or "instance").lower()
    has_instance_norm = draft.network.has_instance_norm and "instance" in norm
    if draft.has_slice_network:
        choose_momentum(draft, samples, steps, rounds)
    else:
        choose_momentum(draft, samples, steps, rounds, suits=has_instance_norm, most_steps=LONGEST_ADVANCE)
    if draft.get("aggregation.algorithm") == "FedAvgM" and _uses_muon(draft) and (rate := _sharing_rate(draft)) > 1:
        draft.choose(
            "aggregation.serverLearningRate", rate, "it makes up for the values that the filter percentile drops"
        )


def _sharing_rate(draft: Draft) -> float:
    """Return the server learning rate that makes up for the values that the filter `percentile` drops from updates.

    It restores the L2 norm of an update with normally distributed values, up to a limit. Without the filter it is 1.
    """
    filters = [each for each in draft.get("privacy.filters") or () if each.get("name") == "percentile"]
    keep = min((Percentile.model_validate(each).keep for each in filters), default=1.0)
    normal = NormalDist()
    smallest_kept = -normal.inv_cdf(keep / 2)
    kept_squares = keep + 2 * smallest_kept * normal.pdf(smallest_kept)
    return round(min(1 / math.sqrt(kept_squares), _MAX_SHARING_RATE), 1)


def _evaluation_work(draft: Draft, pool: CombinedStatistics, geometry: Geometry) -> float:
    """Estimate the computation for predicting and scoring one case, in the unit of `Topology.work`."""
    is_fitted = bool(draft.has_slice_network and draft.get("training.fitWindows"))
    crops = predicted_crops(geometry.shape, geometry.patch, is_fitted=is_fitted) * prediction_passes(draft)
    scoring = metrics_work(geometry.outputs, math.prod(pool.shape(pool.spacing)))
    # Metrics run on a CPU, so they cost a GPU as much as it could compute in that time.
    scoring *= _SCHEDULES[draft.effort].work_per_second / _SCHEDULES["quick"].work_per_second
    return PREDICTION_SHARE * crops * geometry.crop_work + scoring + WORK_PER_CASE
