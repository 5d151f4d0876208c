"""Shapes, classes, thresholds and checks of the built-in classifier, derived from a plan without importing torch."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from fedward_protocol.datasets.classes import class_name
from fedward_protocol.decision import predicted_class
from fedward_protocol.dinov2_sizes import COLOURS, DEPTH, LEVELS, PATCH_SIDE, WIDTH
from fedward_protocol.networks.row import WholeBackbone
from fedward_protocol.networks.table import DEFAULT_CLASSIFIER, network_names
from fedward_protocol.plan import Data, Model, Network, Plan, Target, Training, metric_name

FIRST_STEP = 3
"""The round of L-BFGS's first step on a linear head. Earlier rounds average the features' statistics and a gradient."""
SOLVER = "solver."
"""The prefix of a linear head's tensors that only training needs."""
SOLVER_MEMORY = 32
"""The number of earlier steps that L-BFGS keeps."""
SOLVER_STEPS = "solver.steps"
SOLVER_CHANGES = "solver.changes"
"""The tensor with the change of the gradient in each of the last L-BFGS steps.

It leaves out the weight penalty, so that it stays valid when the penalty changes.
"""
CHANGED_HEAD_COPIES = 6
"""How many of the `HEAD_COPIES` change in a round: all but the older rows of the solver's history."""
HEAD_COPIES = 2 * SOLVER_MEMORY + 4
"""How many arrays of a linear head's size a model with that solver has: steps, gradients, and the head itself."""
MULTI_LEVEL_DEPTH = -LEVELS[0]
"""The fewest blocks of a backbone whose classifier is multi-level."""
HEAD_TENSORS = ("head.", "features.", "squares.", SOLVER)
"""The prefixes of all tensors of a linear head."""
METRICS = ("auc", "accuracy", "log_loss")
MOST_SCORED_CLASSES = 256
"""The most classes or regions for which an evaluation has histograms."""
THRESHOLD = 0.5
"""The probability from which a class is predicted, if no threshold has been chosen."""
_ONLY_FOR_A_HEAD = "applies to a linear head only; for fine-tuning set training.optimizer.weightDecay"
_MAX_KEY_LENGTH = 56


class Architecture(BaseModel):
    """`model.network.args` of the classifier.

    Attributes:
        depth: The number of the backbone's blocks that are used, from the first.
        trained_blocks: How many of the last used blocks are fine-tuned; with 0 only a linear head is trained.
        slice_axis: The axis along which a volume is cut into slices.
        multi_level: Whether the head reads four blocks and also the centre of the image, instead of the last block.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True)

    depth: int = Field(DEPTH, ge=1, le=DEPTH)
    trained_blocks: int = Field(0, ge=0, le=DEPTH)
    slice_axis: int = Field(2, ge=0, le=2)
    multi_level: bool = False

    @property
    def is_frozen(self) -> bool:
        return self.trained_blocks == 0


class _WholeNetwork(Architecture):
    """The architecture of a classifier that has no arguments, and of which every layer trains."""

    @property
    def is_frozen(self) -> bool:
        return False


@dataclass(frozen=True, slots=True)
class ScoredClass:
    """A class that is scored against the others of its target.

    Attributes:
        key: the class's name in histograms and scores, which allow few characters.
        target: the target's position in the job.
        position: the class's position in the target.
    """

    key: str
    target: int
    position: int


def architecture_of(model: Model) -> Architecture:
    """Return `model.network.args` of a classification job as an `Architecture`."""
    if trains_all_layers(model):
        return _WholeNetwork.model_validate({})
    return Architecture.model_validate((model.network or Network()).args)


def trains_all_layers(model: Model) -> bool:
    """Return whether a classifier's whole backbone trains, and not only its head and last blocks."""
    return model.network_row.whole_backbone is not None


def refusal_of_volumes(name: str) -> str:
    """Return cause and remedy for a job that gives volumes to a classifier whose whole backbone trains."""
    return f"a {name} classifies only 2D images; for volumes, set model.network.name to {DEFAULT_CLASSIFIER.name}"


def refusal_of_privacy(name: str) -> str:
    """Return cause and remedy for a private job with a classifier whose whole backbone trains."""
    remedy = f"set model.network.name to {DEFAULT_CLASSIFIER.name}"
    return f"differential privacy trains only a linear head, and no {name}; {remedy}"


def rounds_per_penalty(rounds: int, penalties: Sequence[float]) -> int:
    """Return for how many rounds a linear head trains with each of its penalties."""
    return max(1, rounds // len(penalties))


def middle_stage(penalties: int) -> int:
    """Return the position of the middle one of so many penalties, counted from 1."""
    return (penalties + 1) // 2


def fallback_round(plan: Plan) -> int | None:
    """Return the round whose model is final if no validation score selects one; None if that is the last round.

    A linear head's last round has its weakest penalty and overfits, so the end of the middle penalty is taken.
    """
    penalties = plan.training.penalties or ()
    if not has_exact_head(plan) or len(penalties) < 2:
        return None
    middle = max(middle_stage(len(penalties)) * rounds_per_penalty(plan.rounds.count, penalties), FIRST_STEP)
    return middle if middle < plan.rounds.count else None


def is_untrained(plan: Plan, model_round: int) -> bool:
    """Return whether a job's model still has weights that nothing has trained, although a later one will not.

    A linear head is cleared in its first round, so its initial model is the only trained one before its first step.
    """
    is_given = model_round == 0 and plan.model.initial is not None
    first_trained = FIRST_STEP if has_exact_head(plan) else 1
    return not is_given and model_round < first_trained <= plan.rounds.count


def is_catching_up(plan: Plan, best_round: int | None) -> bool:
    """Return whether a linear head has not yet reached its initial model's score, and so keeps its patience.

    Its fit begins again with the strongest penalty, and the first penalties lose even to a model of far fewer cases.
    """
    return has_exact_head(plan) and best_round == 0


def has_exact_head(plan: Plan) -> bool:
    """Return whether a job fits a linear head with L-BFGS, whose history is then stored as part of the model."""
    return plan.model.is_built_in and bool(plan.training.penalties)


def history_row(round_number: int) -> int:
    """Return the row of the L-BFGS history, a ring buffer, that a round overwrites."""
    return round_number % SOLVER_MEMORY


def changed_rows(plan: Plan, round_number: int) -> dict[str, int]:
    """Return the tensors of which a round changes only one row, each with that row. Masked updates omit the others."""
    clears_history = round_number == 1 and plan.model.initial is not None
    if not has_exact_head(plan) or clears_history:
        return {}
    return dict.fromkeys((SOLVER_STEPS, SOLVER_CHANGES), history_row(round_number))


def classes_of(data: Data) -> list[tuple[str, ...]]:
    """Return the classes of each target."""
    return [target.classes or () for target in data.targets or ()]


def logit_counts(data: Data) -> list[int]:
    """Return the number of logits of each target: one for two classes, else one for each class."""
    return [1 if len(classes) == 2 else len(classes) for classes in classes_of(data)]


def window_count(training: Training) -> int:
    """Return in how many windows a classifier sees each channel."""
    return 1 + max((len(each.further_windows or ()) for each in training.normalization or ()), default=0)


def input_channels(data: Data, training: Training) -> int:
    """Return the number of channels of a classifier's 2D images."""
    return len(data.modalities) * window_count(training)


def backbone_passes(data: Data, training: Training, architecture: Architecture) -> int:
    """Return as how many colour images DINOv2 sees one 2D image or slice."""
    if architecture.is_frozen:
        # A frozen backbone has not learnt to read windows as colours.
        return window_count(training) * math.ceil(len(data.modalities) / COLOURS)
    return math.ceil(input_channels(data, training) / COLOURS)


def slice_features(data: Data, training: Training, architecture: Architecture) -> int:
    """Return the number of features of one 2D image or slice."""
    vectors = 3 * len(LEVELS) if architecture.multi_level else 2
    return vectors * WIDTH * backbone_passes(data, training, architecture)


def case_features(data: Data, training: Training, architecture: Architecture) -> int:
    """Return the number of features of one case, which are the inputs of the classifier's linear head.

    A volume has twice as many as a 2D image: the mean and the maximum of each feature over its slices.
    """
    return slice_features(data, training, architecture) * (2 if has_volumes(training) else 1)


def head_inputs(plan: Plan) -> int:
    """Return the number of features that a job's linear head reads."""
    return case_features(plan.data, plan.training, architecture_of(plan.model))


def has_volumes(training: Training) -> bool:
    """Return whether the model classifies volumes, and not 2D images."""
    return len(training.patch) == 3


def scored_classes(targets: Sequence[Target]) -> list[ScoredClass]:
    """Return the classes that get an AUC: the second class of a binary target, and every class of other targets."""
    found: list[ScoredClass] = []
    for number, target in enumerate(targets):
        classes = target.classes or ()
        for position in [1] if len(classes) == 2 else range(len(classes)):
            name = classes[position] if len(targets) == 1 else f"{target.name}.{classes[position]}"
            key = metric_name(f"c{name}")[1 : _MAX_KEY_LENGTH + 1]
            while any(each.key == key for each in found):
                key = f"{key[:_MAX_KEY_LENGTH]}-{len(found)}" if len(key) <= _MAX_KEY_LENGTH else f"{key}_"
            found.append(ScoredClass(key, number, position))
    return found


def thresholds_by_target(data: Data, thresholds: Mapping[str, float]) -> dict[int, float]:
    """Re-key decision thresholds from the name of the positive class to the index of its target in `data.targets`.

    Only targets with two classes have a threshold.
    """
    classes = classes_of(data)
    scored = [each for each in scored_classes(data.targets or ()) if len(classes[each.target]) == 2]
    return {each.target: thresholds[each.key] for each in scored if each.key in thresholds}


def weights_by_target(data: Data) -> dict[int, tuple[float, ...]]:
    """Return the weights of the classes in their order, by the index of each target in `data.decisionWeights`."""
    given = {class_name(name): weights for name, weights in (data.decision_weights or {}).items()}
    found = {}
    for number, target in enumerate(data.targets or ()):
        if own := given.get(class_name(target.name)):
            by_class = {class_name(name): weight for name, weight in own.items()}
            found[number] = tuple(by_class.get(class_name(name), 1.0) for name in target.classes or ())
    return found


def explained_class(probabilities: Iterable[float], predicted: int) -> int:
    """Return the index of the class whose heat map is shown with a prediction. It is usually the predicted class."""
    values = list(probabilities)
    if len(values) > 2:
        return predicted
    # Just below a high threshold, the positive class is the probable one, and the other has only the background.
    return max(predicted, predicted_class(values, None))


def given_thresholds(data: Data) -> dict[str, float]:
    """Return the decision thresholds that a plan fixes, by the name that scores use for the class.

    A target's own `threshold` takes precedence over its entry in `data.positiveShares`.
    """
    targets = data.targets or ()
    given = {}
    for scored in scored_classes(targets):
        target = targets[scored.target]
        if target.threshold is not None:
            given[scored.key] = target.threshold
        elif share := threshold_from_share(data, target):
            given[scored.key] = share
    return given


def threshold_from_share(data: Data, target: Target) -> float | None:
    """Return a target's entry in `data.positiveShares` if that is its threshold, and otherwise None."""
    if target.threshold is not None:
        return None
    shares = {class_name(name): share for name, share in (data.positive_shares or {}).items()}
    return shares.get(class_name(target.name))


def show_choice(classes: Sequence[str], weights: Sequence[float] | None) -> str:
    """Return which class is predicted without a threshold: "the most probable of flat, round, tall"."""
    if weights is None:
        return f"the most probable of {', '.join(classes)}"
    factors = ", ".join(f"{name} × {weight:g}" for name, weight in zip(classes, weights, strict=True))
    return f"the class with the highest weighted probability ({factors})"


def show_threshold(threshold: float) -> str:
    """Write a threshold with three digits, or with more if it is close to 1."""
    nines = math.floor(-math.log10(1 - threshold)) if threshold < 1 else 0
    return f"{threshold:.{max(3, nines + 2)}g}"


def show_probability(probability: float) -> str:
    """Write a probability in percent, without rounding it to a certainty."""
    return "over 99%" if probability > 0.99 else "under 1%" if probability < 0.01 else f"{probability:.0%}"


def show_class(data: Data, target: int, position: int) -> str:
    """Return a class for people: "malignant", or "grade = 2" for a number or in a job with several targets."""
    targets = data.targets or ()
    name = classes_of(data)[target][position]
    return f"{targets[target].name} = {name}" if len(targets) > 1 or name.isdigit() else name


def unused_fields(model: Model, training: Training) -> set[str]:
    """Return the paths of the training fields that a classifier ignores because its backbone is frozen, if it is."""
    if not architecture_of(model).is_frozen:
        return set()
    of_steps = {"localEpochs", "batchSize", "amp", "cpuAmp", "cacheRate", "proximal", "warmupSteps", "mirror"}
    unused = of_steps if training.differential_privacy else {"optimizer", *of_steps}
    return {f"training.{name}" for name in unused}


def conflicts(model: Model, data: Data, training: Training) -> Iterator[tuple[str, str]]:
    """Yield the path of each invalid or contradictory field of a classification job, with cause and remedy."""
    yield from _target_conflicts(data)
    yield from (("data.decisionWeights", text) for text in _faults_of_weights(data))
    yield from (("data.positiveShares", text) for text in _faults_of_shares(data))
    network = model.network or Network()
    known = network_names(lambda row: row.task.has_targets)
    if network.name not in known:
        yield "model.network.name", f"classification uses the network {' or '.join(known)}; name one of them"
        return
    if training.normalization and len(training.normalization) != len(data.modalities):
        yield "training.normalization", f"needs one entry for each of the {len(data.modalities)} data.modalities"
    if backbone := network.row.whole_backbone:
        yield from _whole_backbone_conflicts(network, backbone, training)
    else:
        yield from _frozen_blocks_conflicts(model, network, training)


def _whole_backbone_conflicts(
    network: Network, backbone: WholeBackbone, training: Training
) -> Iterator[tuple[str, str]]:
    if network.args:
        yield "model.network.args", f"a {network.name} takes no arguments; remove them"
    if network.pretrained and not network.row.fits(network.pretrained):
        yield "model.network.pretrained", f"set it to {network.row.required_weights.name}, the weights of this network"
    if has_volumes(training):
        yield "model.network.name", refusal_of_volumes(network.name)
    elif min(training.patch) < backbone.smallest_side:
        yield (
            "training.patch",
            f"a {network.name} needs at least {backbone.smallest_side} pixels on each side; raise it",
        )
    if training.differential_privacy:
        yield "training.differentialPrivacy", refusal_of_privacy(network.name)
    if training.penalties:
        yield "training.penalties", _ONLY_FOR_A_HEAD


def _frozen_blocks_conflicts(model: Model, network: Network, training: Training) -> Iterator[tuple[str, str]]:
    try:
        architecture = architecture_of(model)
    except ValidationError as error:
        first = error.errors()[0]
        yield (
            f"model.network.args.{first['loc'][0]}",
            f"{first['msg']}; known are {', '.join(Architecture.model_fields)}",
        )
        return
    if architecture.trained_blocks > architecture.depth:
        yield "model.network.args.trained_blocks", f"the backbone has {architecture.depth} blocks; lower it"
    if architecture.multi_level and architecture.depth < MULTI_LEVEL_DEPTH:
        yield "model.network.args.multi_level", f"needs a depth of at least {MULTI_LEVEL_DEPTH}; set it to false"
    needs_weights = architecture.is_frozen or network.pretrained is not None
    if needs_weights and not network.row.fits(network.pretrained):
        yield "model.network.pretrained", f"set it to {network.row.required_weights.name}, the weights of this network"
    if any(side % PATCH_SIDE for side in training.patch[:2]):
        size = f"width and height must be multiples of {PATCH_SIDE}"
        yield "training.patch", f"{size}, such as [224, 224] for 2D images, or [224, 224, 32] for up to 32 slices"
    yield from _head_conflicts(model, training) if architecture.is_frozen else _fine_tuning_conflicts(training)


def _target_conflicts(data: Data) -> Iterator[tuple[str, str]]:
    targets = data.targets or ()
    if not targets:
        yield "data.targets", "name the column to predict, as in --target diagnosis"
    if len({class_name(target.name) for target in targets}) < len(targets):
        yield "data.targets", "names a column twice; remove one"
    for target in targets:
        if target.classes is None:
            yield "data.targets", f"list the classes of {target.name}, or let model.auto find them"
        elif len(set(map(class_name, target.classes))) < len(target.classes):
            yield "data.targets", f"two classes of {target.name} differ only in their spelling; remove one"
        elif target.threshold is not None and len(target.classes) > 2:
            yield "data.targets", f"{target.name} has more than two classes, so it takes no threshold; remove it"
    if sum(logit_counts(data)) > MOST_SCORED_CLASSES:
        yield "data.targets", f"a job takes {MOST_SCORED_CLASSES} classes at most; divide the targets among several"


def _faults_of_weights(data: Data) -> Iterator[str]:
    targets = {class_name(target.name): target for target in data.targets or ()}
    for name, weights in (data.decision_weights or {}).items():
        target = targets.get(class_name(name))
        if target is None:
            yield f"{name} is not a target; use one of {', '.join(each.name for each in targets.values())}"
            continue
        classes = target.classes or ()
        unknown = [each for each in weights if class_name(each) not in map(class_name, classes)]
        if len(classes) == 2:
            yield f"{name} has two classes, so it takes no weights; set its threshold in data.targets"
        elif classes and unknown:
            yield f"{name} has no class {unknown[0]}; use one of {', '.join(classes)}"


def _faults_of_shares(data: Data) -> Iterator[str]:
    targets = {class_name(target.name): target for target in data.targets or ()}
    for name in data.positive_shares or ():
        target = targets.get(class_name(name))
        if target is None:
            yield f"{name} is not a target; use one of {', '.join(target.name for target in targets.values())}"
        elif len(target.classes or ()) > 2:
            yield f"{name} has more than two classes, so it takes no threshold; use data.decisionWeights"


def _head_conflicts(model: Model, training: Training) -> Iterator[tuple[str, str]]:
    of_fine_tuning = {
        "model.local": model.local,
        "model.trainable": model.trainable,
        "training.localSteps": training.local_steps,
        "training.stepShares": training.step_shares,
        "training.proximal": training.proximal,
        "training.augmentation": training.augmentation,
    }
    for field, value in of_fine_tuning.items():
        if value:
            yield field, "a linear head takes one step on all cases in a round; remove it, or fine-tune (--effort full)"
    if training.differential_privacy and training.penalties:
        yield "training.penalties", "a private head is regularised by its number of rounds; remove it"
    if not (training.differential_privacy or training.penalties):
        yield "training.penalties", "a linear head needs at least one, such as [0.1]; or use model.auto"


def _fine_tuning_conflicts(training: Training) -> Iterator[tuple[str, str]]:
    if training.differential_privacy:
        yield "training.differentialPrivacy", "trains only a linear head; set model.network.args.trained_blocks to 0"
    if training.penalties:
        yield "training.penalties", _ONLY_FOR_A_HEAD
