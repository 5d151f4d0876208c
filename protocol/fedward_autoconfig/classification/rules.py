"""Choose the settings of an automatic classification job: its channels and input size, network and training."""

from __future__ import annotations

import math
from typing import Any

from pydantic import ValidationError

from fedward_autoconfig.classification.class_shares import equalising_steps
from fedward_autoconfig.classification.convergence import (
    ROUNDS_PER_PENALTY,
    ROUNDS_TO_CONVERGE,
    is_cut_short,
    needed_per_penalty,
)
from fedward_autoconfig.classification.decision_weights import choose_decision_weights
from fedward_autoconfig.classification.picture_size import (
    LESION_SIDES,
    SIDE,
    choose_lesion_size,
    choose_picture_size,
    choose_volume_size,
)
from fedward_autoconfig.classification.targets import choose_classes
from fedward_autoconfig.classification.thresholds import check_tunable_thresholds, choose_positive_shares
from fedward_autoconfig.footprint import halves_features
from fedward_autoconfig.inputs.channels import (
    GREY,
    PICTURES,
    RGB,
    choose_modalities,
    choose_robust_scaling,
    earlier_normalization,
)
from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.capabilities import Capability
from fedward_autoconfig.spec.draft import ConfigurationError, Draft
from fedward_autoconfig.training.methods import complete_batch_norms
from fedward_autoconfig.training.momentum import choose_momentum
from fedward_autoconfig.training.prediction_checks import choose_prediction_checks
from fedward_autoconfig.training.private_sums import choose_secure_sum, signal_to_noise
from fedward_autoconfig.training.samples import Samples
from fedward_autoconfig.training.score_noise import choose_score_noise
from fedward_protocol.classifier import (
    FIRST_STEP,
    HEAD_COPIES,
    MULTI_LEVEL_DEPTH,
    Architecture,
    backbone_passes,
    case_features,
    logit_counts,
    middle_stage,
    refusal_of_privacy,
    refusal_of_volumes,
    rounds_per_penalty,
    window_count,
)
from fedward_protocol.ct_windows import CT_WINDOWS, SOFT_TISSUE
from fedward_protocol.datasets.channels import channel_name, is_ct
from fedward_protocol.datasets.patient_split import estimate_training
from fedward_protocol.findings import doubt
from fedward_protocol.networks.row import WholeBackbone
from fedward_protocol.networks.table import DEFAULT_CLASSIFIER
from fedward_protocol.plan import Data, DifferentialPrivacy, Training
from fedward_protocol.profiles import PROFILES
from fedward_protocol.tasks import CLASSIFICATION

_EIGHT_BITS = {"method": "window", "lower": 0.0, "upper": 255.0}

_PENALTIES = 7
_STRONGEST_PENALTY = 3000
"""The strongest L2 penalty of a linear head is this number divided by the number of training cases.

The weakest penalty is a thousandth of the strongest, so scikit-learn's C runs from 0.0003 to 0.3. With
multi-level features or several windows, the penalties grow like the number of features.
"""
_MAX_PENALTY = 1000
"""The limit of `training.penalties`, which only a few cases reach."""
_MAX_HEAD_BYTES = 50e6
"""The largest multi-level head that is chosen, with its solver's memory. It travels both ways in every round."""

_MIN_PRIVATE_ROUNDS = 40
_CENTERING_ROUNDS = 12
_MAX_PRIVATE_ROUNDS = 200
_MAX_RATE = 16
"""The largest learning rate of a private head whose inputs have length 1. Larger steps would oscillate."""
_PRIVATE_CLIP = 0.4
"""The clipping norm as a share of the length of a case's input. Only the gradients of misclassified cases exceed it."""
_PRIVATE_DISTANCE = 0.8
"""How far the weights of a differentially private head move over all rounds, per unit of signal-to-noise ratio."""

_TRAINED_BLOCKS = 4
_EPOCHS = 20
_MIN_STEPS = 10
"""The fewest steps of the largest site in a round, because the optimiser state is reset in every round."""
_MEGABYTES_PER_PICTURE = 12
"""The memory that one image takes in each block that trains, in single precision."""
_AUGMENTATION = {"probability": 0.5, "rotation": 15.0, "scaling": 0.2, "gamma": 0.3, "noise": 0.1, "intensity": 0.1}

_WHOLE_BACKBONE_SIDES = {"quick": 128, "full": SIDE}
_WHOLE_BACKBONE_ROUNDS = {"quick": 15, "full": 30}
_MIN_WHOLE_BACKBONE_STEPS = 5

_VALIDATED = 1000
"""The fewest cases of all sites together by which a fine-tuned network is chosen. An AUC needs more than a Dice."""
_CHECKED = 1000
"""The cases of a large site whose labels a quick job checks. The verdict rests on the validation cases among them."""


def configure_classification(draft: Draft, pool: CombinedStatistics, memory_gib: float) -> None:
    """Fill in the channels, network and training settings that a classification job leaves out.

    Raises:
        ConfigurationError: the sites cannot be combined, or a given field does not fit their data.
    """
    choose_classes(draft, pool)
    # Weights would turn unfitted probabilities into rare diagnoses.
    if not is_cut_short(draft.get("rounds.count"), draft.get("training.penalties")):
        choose_decision_weights(draft, pool)
    _choose_channels(draft, pool)
    samples = draft.training_samples(pool.sites.values())
    if backbone := draft.network.whole_backbone:
        _configure_whole_backbone(draft, backbone, pool, samples, memory_gib)
    else:
        _configure_frozen_blocks(draft, pool, samples, memory_gib)


def _configure_whole_backbone(
    draft: Draft, backbone: WholeBackbone, pool: CombinedStatistics, samples: list[int], memory_gib: float
) -> None:
    if draft.is_private:
        raise ConfigurationError(refusal_of_privacy(draft.network.name))
    if pool.dimensions == 3:
        raise ConfigurationError(refusal_of_volumes(draft.network.name))
    weights = draft.network.required_weights
    draft.choose("model.network.pretrained", weights.name, weights.credit())
    side = _WHOLE_BACKBONE_SIDES[draft.effort]
    fitting = _fitting_cases(backbone.megabytes_per_picture, memory_gib)
    if draft.get("data.lesion"):
        patch = choose_lesion_size(draft, side)
    else:
        patch = choose_picture_size(
            draft, pool, side, f"each image is resized to the input size for {draft.effort} effort", fitting
        )
    pictures = patch[0] * patch[-1] / SIDE**2
    size = _choose_batch_size(draft, pictures * backbone.megabytes_per_picture, memory_gib)
    _choose_equal_steps(draft, pool, samples, size)
    steps = _choose_round_length(draft, samples, size, _MIN_WHOLE_BACKBONE_STEPS)
    reason = "enough to fine-tune a pretrained network, and for server momentum to settle"
    rounds = draft.choose("rounds.count", _WHOLE_BACKBONE_ROUNDS[draft.effort], reason)

    if not draft.has_noise:
        draft.choose("training.optimizer.name", "Muon", "this network converges in fewer steps than with AdamW")
    rate = backbone.learning_rate / 5 if draft.get("model.initial") else backbone.learning_rate
    _choose_optimizer(draft, rate, decay=0.01)
    choose_momentum(draft, samples, steps, rounds)
    _choose_augmentation(draft, _AUGMENTATION | {"probability": 0.8})
    _choose_samples(draft, pool)
    choose_score_noise(draft, CLASSIFICATION, max(samples))
    check_tunable_thresholds(draft, pool)
    choose_prediction_checks(draft)
    choose_secure_sum(draft, samples)


def _configure_frozen_blocks(draft: Draft, pool: CombinedStatistics, samples: list[int], memory_gib: float) -> None:
    architecture = _choose_network(draft, pool)
    complete_batch_norms(draft)
    passes = backbone_passes(*_inputs(draft), architecture)
    # A frozen backbone cannot adapt to another scale than that of its pretraining.
    fitting = 0 if architecture.is_frozen else _fitting_cases(passes * _megabytes(architecture), memory_gib)
    pictures = _choose_size(draft, pool, architecture, fitting) * passes
    if draft.is_private:
        _choose_private_head(draft, samples)
    elif architecture.is_frozen:
        _choose_levels(draft, architecture, samples, memory_gib)
        _choose_exact_head(draft, pool, samples)
        choose_positive_shares(draft, pool)
    else:
        _choose_fine_tuning(draft, architecture, samples, pictures, memory_gib)
    choose_score_noise(draft, CLASSIFICATION, max(samples))
    choose_prediction_checks(draft)
    if not architecture.is_frozen:
        check_tunable_thresholds(draft, pool)
        _choose_trained_tensors(draft, architecture)
        _choose_samples(draft, pool)
    choose_secure_sum(draft, samples)


def _choose_samples(draft: Draft, pool: CombinedStatistics) -> None:
    """Let a quick fine-tuning on many cases score samples. A linear head needs none, as it scores stored features.

    At full effort the pooled AUC of all patients is worth its time, because a sample can lack the rare classes.
    """
    if draft.is_quick:
        samples = Samples(draft, pool)
        samples.choose_validation(affordable=_VALIDATED, fewest=_VALIDATED)
        samples.choose_label_check(affordable=2 * _CHECKED, fewest=_CHECKED)


def _choose_channels(draft: Draft, pool: CombinedStatistics) -> None:
    """Choose `data.modalities` and `training.normalization`."""
    kinds = [[channel_name(each.name) for each in site.channels] for site in pool.sites.values()]
    if all(kind in PICTURES for kind in kinds):
        is_colour = all(kind == RGB for kind in kinds)
        reason = (
            "all sites have colour images" if is_colour else "greyscale, because colour would only identify the site"
        )
        wanted = [channel_name(name) for name in draft.choose("data.modalities", RGB if is_colour else GREY, reason)]
    else:
        wanted = choose_modalities(draft, pool)
    methods = [earlier_normalization(draft, name) or _normalization(draft, name, pool) for name in wanted]
    reason = "; ".join(dict.fromkeys(reason for _, reason in methods))
    draft.choose("training.normalization", [method for method, _ in methods], reason)
    # The crop of a lesion is scaled by itself, and the air beside a CT's soft tissue would count as extreme in it.
    if not draft.get("data.lesion"):
        choose_robust_scaling(draft)


def _normalization(draft: Draft, name: str, pool: CombinedStatistics) -> tuple[dict[str, Any], str]:
    found = [each for site in pool.sites.values() for each in site.channels if channel_name(each.name) == name]
    if found and all(each.hounsfield for each in found):
        if draft.get("data.lesion"):
            return {"method": "zscore"}, "each crop of a CT is normalised separately, which suits any tissue"
        windows = {tissue: {"lower": lower, "upper": upper} for tissue, (lower, upper) in CT_WINDOWS.items()}
        obstacle = draft.capabilities.obstacle_to(Capability.FURTHER_WINDOWS)
        if obstacle is None and draft.get("model.initial") is None:
            first, *further = windows.values()
            reason = "CT is seen in three windows: for lung and bone, for soft tissue, and for the brain"
            return {"method": "window", **first, "furtherWindows": further}, reason
        # This window hides lungs and bone, so a channel without a name does not get it.
        if is_ct(name):
            cause = obstacle or "the weights of model.initial decide the number of inputs"
            reason = f"CT is clipped to a soft-tissue window, which hides lung and bone, because {cause}"
            return {"method": "window", **windows[SOFT_TISSUE]}, reason
    if found and pool.dimensions == 2 and all(each.lower >= 0 and 32 <= each.upper <= 255 for each in found):
        return _EIGHT_BITS, "8-bit images keep their original contrast"
    if pool.dimensions == 3 and pool.is_masked:
        return {
            "method": "nonzero"
        }, "the intensities are not calibrated, so each scan is normalised separately, ignoring its empty background"
    return {"method": "zscore"}, "the intensities are not calibrated, so each scan is normalised separately"


def _choose_network(draft: Draft, pool: CombinedStatistics) -> Architecture:
    reason = "its pretrained features work for many kinds of images without fine-tuning"
    draft.choose("model.network.name", DEFAULT_CLASSIFIER.name, reason)
    weights = DEFAULT_CLASSIFIER.required_weights
    draft.choose("model.network.pretrained", weights.name, weights.credit())
    if draft.is_private:
        blocks, reason = (
            0,
            (
                "only a linear head is trained, because privacy noise on millions of parameters would erase the "
                "pretraining"
            ),
        )
    elif draft.is_quick or draft.get("training.penalties"):
        blocks, reason = (
            0,
            "the backbone is frozen, so features are computed once per case and only a linear head is exchanged",
        )
    else:
        blocks, reason = _TRAINED_BLOCKS, "the last blocks are fine-tuned, and the others stay frozen"
    draft.choose("model.network.args.trained_blocks", blocks, reason)
    if pool.dimensions == 3:
        coarsest = max(range(3), key=lambda axis: (pool.spacing[axis], axis))
        axis = coarsest if pool.spacing[coarsest] > 1.5 * pool.spacing[2] else 2
        draft.choose(
            "model.network.args.slice_axis", axis, "the plane with the highest resolution, or axial if there is none"
        )
    try:
        return Architecture.model_validate(draft.get("model.network.args"))
    except ValidationError as error:
        first = error.errors()[0]
        raise ConfigurationError(f"model.network.args.{first['loc'][0]}: {first['msg']}") from error


def _choose_size(draft: Draft, pool: CombinedStatistics, architecture: Architecture, fitting: int) -> float:
    """Choose `training.patch`, and return how many images of 224 × 224 pixels one channel of a case amounts to."""
    if pool.dimensions == 3:
        patch = choose_volume_size(draft, pool, architecture.slice_axis)
    elif draft.get("data.lesion"):
        patch = choose_lesion_size(draft, LESION_SIDES[draft.effort])
    else:
        reason = "each image is resized to the backbone's pretraining size"
        patch = choose_picture_size(draft, pool, SIDE, reason, fitting)
    if len(patch) != pool.dimensions:
        kind = "2D images, which need two" if pool.dimensions == 2 else "volumes, which need three"
        raise ConfigurationError(f"the sites have {kind} numbers in training.patch; change it")
    slices = min(patch[2], pool.shape(pool.spacing)[architecture.slice_axis]) if pool.dimensions == 3 else 1
    return slices * patch[0] * patch[1] / SIDE**2


def _choose_levels(draft: Draft, architecture: Architecture, samples: list[int], memory_gib: float) -> None:
    """Let a linear head read the middle blocks too, unless that makes it or a site's features too large."""
    if draft.get("model.initial") is not None:
        return  # the weights decide the size of the head
    if architecture.depth < MULTI_LEVEL_DEPTH:
        return
    case_bytes = 4 * _case_features(draft, multi_level=True)
    logits = sum(logit_counts(Data.model_validate(draft.get("data"))))
    if HEAD_COPIES * logits * case_bytes > _MAX_HEAD_BYTES:
        is_wide, reason = False, "with so many classes, the middle blocks would make each round's transfer too large"
    elif _feature_bytes(draft, max(samples)) > memory_gib * 2**30 / 2:
        is_wide = False
        reason = "the middle blocks' features of so many cases would take over half of model.auto.memory"
    else:
        is_wide, reason = True, "the middle blocks keep texture and outline, which the last one discards"
    draft.choose("model.network.args.multi_level", is_wide, reason)


def _feature_bytes(draft: Draft, cases: int) -> int:
    """Return the memory that a trainer takes for the multi-level features of so many cases."""
    features = _case_features(draft, multi_level=True)
    single_precision = 4 * cases * features
    if halves_features(cases, features, is_private=draft.get("evaluation.noise") is not None):
        return single_precision // 2
    return single_precision


def _case_features(draft: Draft, *, multi_level: bool | None = None) -> int:
    """Return the number of a linear head's inputs, by default with the job's own `multi_level`."""
    if multi_level is None:
        multi_level = bool(draft.get("model.network.args.multi_level"))
    return case_features(*_inputs(draft), Architecture.model_validate({"multi_level": multi_level}))


def _inputs(draft: Draft) -> tuple[Data, Training]:
    """Return the job's data, and the settings of its training that shape the backbone's input, as far as chosen."""
    chosen = {name: value for name in ("patch", "normalization") if (value := draft.get(f"training.{name}"))}
    return Data.model_validate(draft.get("data")), Training.model_validate(chosen)


def _choose_exact_head(draft: Draft, pool: CombinedStatistics, samples: list[int]) -> None:
    unit = "cases"
    classifies_patients = draft.get("data.classLevel") == "patient"
    if classifies_patients:
        # A further scan of a patient brings no further class, and so does not justify a weaker penalty.
        unit = "patients"
        samples = [estimate_training(site.patients, draft.held_out) for site in pool.sites.values()]
    given_rounds = draft.get("rounds.count")
    if given_rounds and given_rounds < ROUNDS_TO_CONVERGE and not draft.get("training.penalties"):
        given_rounds = _lengthen_fit(draft, given_rounds)
    count = min(_PENALTIES, given_rounds // ROUNDS_PER_PENALTY) if given_rounds else _PENALTIES
    if middle_stage(count) * ROUNDS_PER_PENALTY < ROUNDS_TO_CONVERGE:
        count = 1  # the middle penalty would not converge, and it is final if no validation score selects another
    reason = f"L2 penalties to try for about {sum(samples):,} training {unit}; validation selects the best"
    _, training = _inputs(draft)
    widening = window_count(training) * _case_features(draft) / _case_features(draft, multi_level=False)
    scale = min(widening * _STRONGEST_PENALTY / sum(samples), _MAX_PENALTY)
    strongest = round(2 * math.log10(scale)) - (_PENALTIES - count) // 2
    penalties = [float(f"{10 ** ((strongest - step) / 2):.1g}") for step in range(count)]
    penalties = draft.choose("training.penalties", penalties, reason)
    needed = needed_per_penalty(penalties)
    reason = f"{needed} rounds per penalty match a fit on pooled data; each round sends one gradient"
    rounds = draft.choose("rounds.count", needed * len(penalties), reason)
    stage_rounds = rounds_per_penalty(rounds, penalties)
    every = draft.choose("evaluation.every", stage_rounds, "once per penalty, at the end of its fit")
    if classifies_patients and every < FIRST_STEP:
        draft.choose("evaluation.metric", "auc", "by the patients' log loss, a head could win before its first step")
    elif draft.get("evaluation.noise") is None:  # the log loss is unbounded, so it cannot leave with noise
        reason = "with few patients, log loss selects the penalty more reliably than AUC"
        draft.choose("evaluation.metric", "log_loss", reason)
    patient_rounds = max(2 * stage_rounds, FIRST_STEP)
    patience = max(2, math.ceil(patient_rounds / every))
    draft.choose("rounds.patience", patience, "training stops early once two penalties in a row bring no improvement")


def _lengthen_fit(draft: Draft, given_rounds: int) -> int:
    """Raise `rounds.count` to what a linear head needs, and return it. Its rounds take no time beside its features."""
    reason = f"a linear head does not converge in the {given_rounds} rounds that were given"
    draft.overwrite("rounds.count", ROUNDS_TO_CONVERGE, reason)
    statement = f"the job takes {ROUNDS_TO_CONVERGE} short rounds, because {reason}"
    draft.warn("rounds.count", doubt(statement, "to stop sooner all the same, also set training.penalties"))
    return ROUNDS_TO_CONVERGE


def _choose_private_head(draft: Draft, samples: list[int]) -> None:
    """Choose the rounds, clipping norm and learning rate for training a linear head with differential privacy.

    `samples` has the number of patients at each site. The choices depend only on numbers that are not secret: the
    privacy budget, the numbers of patients, and the size of the head.
    """
    private = DifferentialPrivacy.model_validate(draft.get("training.differentialPrivacy"))
    patients = sum(samples)

    rounds = _MIN_PRIVATE_ROUNDS
    distance = _PRIVATE_DISTANCE * signal_to_noise(draft, samples, rounds)
    if private.target_epsilon:  # with a fixed noise, more rounds would raise ε
        rounds = min(max(rounds, 20 * round(distance / _PRIVATE_CLIP / _MAX_RATE / 20)), _MAX_PRIVATE_ROUNDS)
    rounds = draft.choose(
        "rounds.count", rounds, "each round is one noisy gradient step on all patients; more would add little"
    )
    # The score cannot improve before the centre is found, so early stopping must wait for longer than that.
    patient_rounds = (draft.get("rounds.patience") or rounds) * (draft.get("evaluation.every") or rounds)
    has_time = rounds >= _MIN_PRIVATE_ROUNDS and patient_rounds > _CENTERING_ROUNDS
    if has_time:
        reason = "shrinking steps find the centre of the features with less noise than a mean, at the same ε"
        draft.choose("training.differentialPrivacy.centeringRounds", _CENTERING_ROUNDS, reason)

    length = math.sqrt(_case_features(draft))
    reason = "clips only the gradients of patients whom the model still misclassifies"
    bound = draft.choose("training.differentialPrivacy.maxGradNorm", round(_PRIVATE_CLIP * length, 1), reason)
    rate = min(distance / max(1, rounds) / bound / length, _MAX_RATE / length**2)
    reason = f"as high as the privacy noise allows with about {patients:,} patients"
    draft.choose("training.optimizer.name", "SGD", "each step must be linear in the noisy sum of gradients")
    draft.choose("training.optimizer.lr", float(f"{rate:.2g}"), reason)
    draft.choose(
        "evaluation.every", max(1, rounds), "only at the end, because the privacy noise determines how long to train"
    )


def _choose_trained_tensors(draft: Draft, architecture: Architecture) -> None:
    blocks = range(architecture.depth - architecture.trained_blocks, architecture.depth)
    trainable = [f"backbone.vit.blocks.{number}.*" for number in blocks] + ["backbone.vit.norm.*", "head.*"]
    trainable += ["attention.*"] if len(draft.get("training.patch")) == 3 else []
    trainable += PROFILES if draft.get("training.predictionChecks") else ()
    draft.choose("model.trainable", trainable, "only these tensors are exchanged once the sites have the initial model")


def _choose_fine_tuning(
    draft: Draft, architecture: Architecture, samples: list[int], pictures: float, memory_gib: float
) -> None:
    size = _choose_batch_size(draft, pictures * _megabytes(architecture), memory_gib)
    _choose_round_length(draft, samples, size, _MIN_STEPS)
    reason = f"about {_EPOCHS} epochs, the most that a pretrained network needs"
    draft.choose("rounds.count", max(10, _EPOCHS // (draft.get("training.localEpochs") or 1)), reason)

    _choose_optimizer(draft, 5e-5, decay=0.05)
    draft.choose("training.warmupSteps", 3, "the optimiser state is reset in every round")
    if draft.get("training.amp") is not False:
        draft.choose("training.cpuAmp", True, "faster on a CPU that has bfloat16 instructions")
    _choose_augmentation(draft, _AUGMENTATION)


def _megabytes(architecture: Architecture) -> int:
    """Return the memory that an image of 224 × 224 pixels takes in fine-tuning."""
    return _MEGABYTES_PER_PICTURE * (architecture.trained_blocks + 1)


def _fitting_cases(megabytes_per_case: float, memory_gib: float) -> int:
    return int((memory_gib - 0.5) * 1024 / megabytes_per_case)


def _choose_batch_size(draft: Draft, megabytes_per_case: float, memory_gib: float) -> int:
    fitting = _fitting_cases(megabytes_per_case, memory_gib)
    if fitting < 1 and draft.get("training.batchSize") is None:
        raise ConfigurationError("not even one case fits in memory; raise model.auto.memory, or lower training.patch")
    wanted = 16 if len(draft.get("training.patch")) == 2 else 4
    reason = f"as many cases as fit in memory, up to {wanted}"
    return draft.choose("training.batchSize", min(wanted, fitting), reason)


def _choose_equal_steps(draft: Draft, pool: CombinedStatistics, samples: list[int], batch_size: int) -> None:
    """Divide the steps of the usual epochs equally among the sites, if small sites have most cases of some class."""
    if draft.get("training.localEpochs") is not None or draft.has_noise:
        return
    epoch_steps = [math.ceil(count / batch_size) for count in samples]
    epochs = _epochs_for(_MIN_WHOLE_BACKBONE_STEPS, epoch_steps)
    if steps := equalising_steps(draft, pool, [epochs * each for each in epoch_steps]):
        reason = "the same at every site, so that the classes of the large sites do not dominate"
        draft.choose("training.localSteps", steps, reason)


def _epochs_for(fewest_steps: int, epoch_steps: list[int]) -> int:
    return min(math.ceil(fewest_steps / max(epoch_steps)), 4)


def _choose_round_length(draft: Draft, samples: list[int], batch_size: int, fewest_steps: int) -> list[int]:
    """Choose `training.localEpochs` unless the job sets a round's length, and return each site's steps in a round."""
    if given := draft.get("training.localSteps"):
        return [given] * len(samples)
    epoch_steps = [math.ceil(count / batch_size) for count in samples]
    reason = "sites with more cases take more steps, and the models are averaged often"
    epochs = draft.choose("training.localEpochs", _epochs_for(fewest_steps, epoch_steps), reason)
    return [epochs * steps for steps in epoch_steps]


def _choose_optimizer(draft: Draft, rate: float, decay: float) -> None:
    name = draft.choose(
        "training.optimizer.name", "AdamW", "converges quickly, even though its state is reset in every round"
    )
    draft.choose(
        "training.optimizer.lr",
        1e-3 if name == "SGD" else rate,
        "a low learning rate preserves the pretrained features",
    )
    draft.choose(
        "training.optimizer.weightDecay", decay if name in ("AdamW", "Muon") else 3e-5, f"a common default for {name}"
    )
    draft.choose("training.optimizer.schedule", "cosine", "a decaying learning rate helps the sites' models converge")


def _choose_augmentation(draft: Draft, settings: dict[str, float]) -> None:
    reason = (
        "fine-tuning overfits without augmentation; images are not mirrored, because a class may depend on laterality"
    )
    draft.choose("training.augmentation", settings, reason)
    for field, value in settings.items():  # completes an augmentation of which the user set a part
        draft.choose(f"training.augmentation.{field}", value, reason)
