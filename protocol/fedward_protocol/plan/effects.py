"""The table of what each field of a plan changes: the split, what a hospital discloses, and a model's predictions.

A hospital's review, a study's approval, resumed and continued jobs, and comparisons all read this table. Every field
needs a row, and a test fails for one that has none.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum, auto


class SplitEffect(Enum):
    """How a field decides which patients train, validate and test.

    Attributes:
        NONE: It does not.
        SITES: It names the hospitals that train or test.
        CASES: It can decide which of a dataset's cases are usable.
        VALIDATION: It draws the validation patients, and leaves the test patients as they are.
        TEST: It draws the test patients, and with them all others.
    """

    NONE = auto()
    SITES = auto()
    CASES = auto()
    VALIDATION = auto()
    TEST = auto()


class Disclosure(Enum):
    """Which changes of a field can reveal more about patients than an approved job does.

    Attributes:
        NONE: No change does, unless the job's protection depends on the field. The field may vary within a study.
        SIGNED: No change does, but the value is part of what a person has signed.
        IF_ON: A site sends more while the field has any value.
        IF_SET: Every change does, except removing the value.
        IF_OFF: The field is a protection, so removing it does.
        IF_HIGHER: A higher value does.
        IF_LOWER: A lower value does.
        ANY: Every change can.
    """

    NONE = auto()
    SIGNED = auto()
    IF_ON = auto()
    IF_SET = auto()
    IF_OFF = auto()
    IF_HIGHER = auto()
    IF_LOWER = auto()
    ANY = auto()


@dataclass(frozen=True, slots=True)
class Effect:
    """What a field changes.

    Attributes:
        disclosure: Which changes can reveal something of another kind, or about other patients.
        repeats: Which changes make a site send the same kinds of results more often. A study's approval covers that.
        prediction: Whether the same weights give other predictions with another value.
        outputs: Whether the field names what is predicted.
        method: Whether the field is part of the method. The others only identify a run, or say how long it waits.
    """

    disclosure: Disclosure
    split: SplitEffect = SplitEffect.NONE
    repeats: Disclosure = Disclosure.NONE
    prediction: bool = False
    outputs: bool = False
    method: bool = True


_TRAINING = Effect(Disclosure.NONE)
_PREDICTION = Effect(Disclosure.NONE, prediction=True)
_OF_THE_RUN = Effect(Disclosure.NONE, method=False)
_FIXED = Effect(Disclosure.ANY)
_DRAWS_TEST = Effect(Disclosure.ANY, SplitEffect.TEST)

EFFECTS: Mapping[str, Effect] = {
    "federation": _FIXED,
    "job.name": _OF_THE_RUN,
    "job.namespace": Effect(Disclosure.ANY, method=False),
    "job.uid": _OF_THE_RUN,
    "sites": Effect(Disclosure.ANY, SplitEffect.SITES, method=False),
    # The seed draws the split only in place of data.splitSeed, and then counts as that field.
    "seed": Effect(Disclosure.NONE, SplitEffect.TEST, method=False),
    "activeDeadlineS": _TRAINING,
    "keepsLastModel": _TRAINING,
    "numberingClash": _OF_THE_RUN,
    "lacksChannels": _OF_THE_RUN,
    "sendsCountsAndSizes": Effect(Disclosure.IF_ON, method=False),
    "sumsTests": Effect(Disclosure.IF_ON, method=False),
    # A continued job keeps the split of its ancestors.
    "ancestors": Effect(Disclosure.ANY, SplitEffect.CASES, method=False),
    "model.task": Effect(Disclosure.ANY, SplitEffect.CASES),
    "model.network": _TRAINING,
    "model.network.name": _PREDICTION,
    "model.network.args": _PREDICTION,
    "model.network.pretrained": _TRAINING,
    "model.bundle": _FIXED,
    "model.bundle.files": _FIXED,
    "model.script": _FIXED,
    "model.script.entry": _FIXED,
    "model.script.args": _FIXED,
    "model.script.processes": _FIXED,
    "model.script.include": _FIXED,
    "model.script.files": _FIXED,
    # A hospital cannot check where initial weights come from.
    "model.initial": Effect(Disclosure.ANY, SplitEffect.CASES),
    "model.local": _FIXED,
    "model.trainable": _TRAINING,
    "data.dataset": _DRAWS_TEST,
    "data.format": _DRAWS_TEST,
    "data.patientPattern": _DRAWS_TEST,
    "data.testFraction": _DRAWS_TEST,
    "data.fitSplit": _DRAWS_TEST,
    "data.smallTest": _DRAWS_TEST,
    "data.fold": _DRAWS_TEST,
    "data.fold.number": _DRAWS_TEST,
    "data.fold.count": _DRAWS_TEST,
    "data.splitSeed": _DRAWS_TEST,
    "data.validationFraction": Effect(Disclosure.ANY, SplitEffect.VALIDATION),
    "data.modalities": Effect(Disclosure.ANY, SplitEffect.CASES, prediction=True),
    "data.regions": Effect(Disclosure.ANY, SplitEffect.CASES, prediction=True, outputs=True),
    "data.targets": Effect(Disclosure.ANY, SplitEffect.CASES, prediction=True, outputs=True),
    "data.lesion": Effect(Disclosure.ANY, SplitEffect.CASES, prediction=True),
    "data.unreadableCases": Effect(Disclosure.ANY, SplitEffect.CASES),
    "data.decisionWeights": _PREDICTION,
    "data.positiveShares": _PREDICTION,
    "data.smallestSizes": _PREDICTION,
    "data.classLevel": Effect(Disclosure.ANY, prediction=True, outputs=True),
    "data.labelValues": _TRAINING,
    "data.checkLabelsAt": _OF_THE_RUN,
    "training.localEpochs": _TRAINING,
    "training.localSteps": _TRAINING,
    "training.stepShares": _TRAINING,
    "training.proximal": _TRAINING,
    "training.batchSize": _TRAINING,
    "training.optimizer.name": _TRAINING,
    "training.optimizer.lr": _TRAINING,
    "training.optimizer.weightDecay": _TRAINING,
    "training.optimizer.schedule": _TRAINING,
    "training.loss": _TRAINING,
    "training.amp": _TRAINING,
    "training.cpuAmp": _TRAINING,
    "training.cacheRate": _TRAINING,
    "training.weightCap": _TRAINING,
    "training.foregroundFraction": _TRAINING,
    "training.warmupSteps": _TRAINING,
    "training.updateRms": _TRAINING,
    "training.augmentation": _TRAINING,
    "training.augmentation.probability": _TRAINING,
    "training.augmentation.rotation": _TRAINING,
    "training.augmentation.scaling": _TRAINING,
    "training.augmentation.translation": _TRAINING,
    "training.augmentation.gamma": _TRAINING,
    "training.augmentation.noise": _TRAINING,
    "training.augmentation.blur": _TRAINING,
    "training.augmentation.intensity": _TRAINING,
    "training.patch": _PREDICTION,
    "training.spacing": _PREDICTION,
    "training.resize": _PREDICTION,
    "training.fitWindows": _PREDICTION,
    "training.robustScaling": _PREDICTION,
    "training.uprightSlices": _PREDICTION,
    "training.mirrorPrediction": _PREDICTION,
    "training.pictureSize": _PREDICTION,
    "training.imageSizeRange": _TRAINING,
    "training.activation": _PREDICTION,
    "training.mirror": _PREDICTION,
    "training.normalization": _PREDICTION,
    # Its probability may vary, but turning it on adds the patients who lack a channel.
    "training.channelDropout": Effect(Disclosure.NONE, SplitEffect.CASES),
    "training.initialOutputs": _FIXED,
    "training.initialChannels": _FIXED,
    "training.initialTargets": _FIXED,
    "training.largestComponent": Effect(Disclosure.IF_ON, prediction=True),
    "training.componentShare": _PREDICTION,
    "training.predictionChecks": Effect(Disclosure.IF_ON),
    "training.coarseProfile": Effect(Disclosure.IF_ON),
    "training.penalties": Effect(Disclosure.IF_ON),
    "training.differentialPrivacy": Effect(Disclosure.IF_OFF, SplitEffect.CASES),
    "training.differentialPrivacy.noiseMultiplier": Effect(Disclosure.IF_LOWER),
    "training.differentialPrivacy.targetEpsilon": Effect(Disclosure.IF_HIGHER),
    "training.differentialPrivacy.delta": Effect(Disclosure.IF_HIGHER),
    "training.differentialPrivacy.maxGradNorm": _TRAINING,
    "training.differentialPrivacy.centeringRounds": _TRAINING,
    "training.differentialPrivacy.sharedNoise": Effect(Disclosure.IF_SET),
    "training.differentialPrivacy.sharedNoise.colludingSites": Effect(Disclosure.IF_LOWER),
    "rounds.count": Effect(Disclosure.NONE, repeats=Disclosure.IF_HIGHER),
    "rounds.patience": _TRAINING,
    "rounds.quorum": Effect(Disclosure.IF_LOWER, method=False),
    "rounds.deadlineS": _OF_THE_RUN,
    "rounds.graceS": _OF_THE_RUN,
    "aggregation.secure": Effect(Disclosure.IF_OFF),
    "aggregation.weightExponent": _TRAINING,
    "aggregation.algorithm": _TRAINING,
    "aggregation.serverMomentum": _TRAINING,
    "aggregation.serverLearningRate": _TRAINING,
    "aggregation.serverSchedule": _TRAINING,
    "aggregation.beta1": _TRAINING,
    "aggregation.beta2": _TRAINING,
    "aggregation.tau": _TRAINING,
    "aggregation.trim": _TRAINING,
    "aggregation.byzantine": _TRAINING,
    "aggregation.keep": _TRAINING,
    "aggregation.maxNorm": _TRAINING,
    "privacy.filters": Effect(Disclosure.IF_OFF),
    "evaluation.every": Effect(Disclosure.NONE, repeats=Disclosure.IF_LOWER),
    "evaluation.metric": _TRAINING,
    "evaluation.direction": _TRAINING,
    "evaluation.early": _TRAINING,
    "evaluation.surfaceTolerance": _TRAINING,
    "evaluation.sampleFraction": _TRAINING,
    "evaluation.labelCheckCases": _TRAINING,
    "evaluation.maxMetrics": Effect(Disclosure.IF_HIGHER),
    "evaluation.externalSites": Effect(Disclosure.ANY, SplitEffect.SITES, method=False),
    "evaluation.trainAlone": Effect(Disclosure.IF_ON),
    "evaluation.noise": Effect(Disclosure.IF_OFF, SplitEffect.CASES),
    "evaluation.noise.epsilon": Effect(Disclosure.IF_HIGHER),
    "evaluation.noise.delta": Effect(Disclosure.IF_HIGHER),
    "evaluation.subgroups": Effect(Disclosure.IF_SET),
    "transport.encoding": _TRAINING,
    "transport.compression": _TRAINING,
    "study": _FIXED,
    "study.title": Effect(Disclosure.SIGNED),
    "study.contact": Effect(Disclosure.SIGNED),
    "study.purpose": _FIXED,
    "study.ethics": _FIXED,
    "study.controller": _FIXED,
    "study.hubOperator": _FIXED,
    "study.recipients": _FIXED,
    "study.legalBasis": _FIXED,
    "study.retention": _FIXED,
}
"""The effect of each field by its path. An optional section's row describes adding or removing that section."""


def effect_of(path: str) -> Effect:
    """Return the effect of a field, or of a part of its value. Every change of an unknown field can reveal more."""
    while path and path not in EFFECTS:
        path = path.rpartition(".")[0]
    return EFFECTS.get(path, _FIXED)


def fields_where(condition: Callable[[Effect], bool]) -> tuple[str, ...]:
    """Return the paths of the fields whose effect meets a condition, in the table's order."""
    return tuple(path for path, effect in EFFECTS.items() if condition(effect))
