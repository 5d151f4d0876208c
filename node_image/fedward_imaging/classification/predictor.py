"""Apply a trained classifier to new scans, which need no labels."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TypeVar

import numpy as np
import torch

from fedward_imaging.arrays import Floats
from fedward_imaging.classification.head_check import check_of_head
from fedward_imaging.classification.heat_maps import HeatMap, class_direction, heat_map
from fedward_imaging.classification.inference import LinearClassifier, load_classifier
from fedward_imaging.classification.lesion_window import read_window
from fedward_imaging.classification.logistic import log_probabilities, patient_logits
from fedward_imaging.classification.pictures import crop_of_lesion, pictures_of_scan
from fedward_imaging.datasets import Case, wanted_channels
from fedward_imaging.datasets.checking import Images, Scan, read_images, read_lesion
from fedward_imaging.prediction_checks.scan_check import ScanCheck
from fedward_imaging.prediction_checks.suitability import judge_scan, separate_assumptions
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_imaging.training.plausibility import unlike_training
from fedward_imaging.training.prediction_device import PredictionDevice
from fedward_protocol import classifier
from fedward_protocol.decision import predicted_class
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Prediction:
    """For each target the predicted class, and the probability of each of its classes."""

    classes: list[str]
    probabilities: list[list[float]]
    warnings: list[str]
    scan: Scan | Images | None = field(default=None, compare=False, repr=False)
    logits: tuple[float, ...] = ()


class Predictor:
    """Classifies scans with a trained model, on a GPU if a working one is available.

    Args:
        plan: the job that trained the classifier.
        weights: a safetensors file. A linear head takes its backbone from there, or else from the pretrained weights.
        thresholds: the decision threshold by the key of a positive class; without one, the probabilities and the
            plan's `data.decisionWeights` decide.
        warn: receives the reason why a GPU is not used.

    Attributes:
        gaps: messages about the checks for unusual scans that this model lacks, or that are not calibrated.
        assumptions: what had to be assumed about the scans so far.

    Raises:
        RefusedError: NETWORK_INVALID if the weights are not those of this model, or the backbone is not available.
    """

    def __init__(
        self, plan: Plan, weights: Path, thresholds: Mapping[str, float], warn: Callable[[str], None] | None = None
    ) -> None:
        for path, text in classifier.conflicts(plan.model, plan.data, plan.training):
            raise RefusedError(Reason.NETWORK_INVALID, f"{path}: {text}")
        self._device = PredictionDevice(warn)
        reuse_freed_memory()
        self._plan = plan
        self.assumptions: list[str] = []
        self._counts = classifier.logit_counts(plan.data)
        self._thresholds = classifier.thresholds_by_target(plan.data, thresholds)
        self._weights = classifier.weights_by_target(plan.data)
        self._model = load_classifier(plan, weights)
        if isinstance(self._model, LinearClassifier):
            self._check = check_of_head(self._model.tensors, plan)
        else:
            self._check = ScanCheck.of_profiles(self._model.tensors, plan, weights, warn)
        self.gaps = self._check.gaps

    @property
    def device(self) -> torch.device:
        """The device of the next prediction."""
        return self._device.current

    def predict(self, case: Case) -> Prediction:
        """Classify one scan. For a classifier of lesions, the case must have its mask and `lesion`.

        Raises:
            RefusedError: it cannot be read, lacks a channel, or has other dimensions or intensities than the model.
        """
        scan, of_voxels = read_for_classifier(case, self._plan)
        pictures = pictures_of_scan(scan, self._plan)
        inputs = self._run(partial(self._model.inputs, pictures))
        notes = judge_scan(scan, self._plan, self._check, lambda: inputs, of_voxels)
        warnings = list(separate_assumptions(notes, self.assumptions))
        logits = self._run(partial(self._model.logits, inputs))
        if not np.isfinite(logits).all():
            raise RefusedError(Reason.NETWORK_INVALID, "the model's output is not finite; train it again")
        return replace(self._decide(logits), warnings=warnings, scan=scan)

    def predict_patient(self, logits: Sequence[Sequence[float]]) -> Prediction:
        """Classify a patient, given the `logits` of the prediction of each of their scans."""
        return self._decide(patient_logits(np.array(logits)))

    def _decide(self, logits: Floats) -> Prediction:
        probabilities = [np.exp(each[0]) for each in log_probabilities(logits[None], self._counts)]
        predicted = []
        for target, classes in enumerate(classifier.classes_of(self._plan.data)):
            threshold = self._thresholds.get(target)
            position = predicted_class(probabilities[target], threshold, self._weights.get(target))
            predicted.append(classes[position])
        return Prediction(
            predicted, [of_target.tolist() for of_target in probabilities], [], logits=tuple(logits.tolist())
        )

    def explain(self, scan: Scan | Images, target: int, position: int) -> HeatMap:
        """Return where a scan shows evidence for the class at `position` of the job's target number `target`."""
        direction = class_direction(self._counts, target, position)
        evidence = self._run(partial(self._model.evidence, pictures_of_scan(scan, self._plan), direction))
        return heat_map(scan, evidence, self._plan)

    def _run(self, compute: Callable[[], T]) -> T:
        return self._device.run(self._model, compute)


def read_for_classifier(case: Case, plan: Plan) -> tuple[Scan | Images, list[Finding] | None]:
    """Return a scan, or the part of it that the model needs, and the argument `of_voxels` of `judge_scan`.

    Raises:
        RefusedError: The scan cannot be read, or lacks the lesion that the model classifies.
    """
    channels = wanted_channels(plan.data)
    if plan.data.lesion is None:
        return read_images(case, channels), None
    if window := read_window(case, plan):
        return window
    if not (case.lesion and (case.label or case.masks)):
        raise RefusedError(Reason.LABEL_MISSING, "the scan has no mask", "add one that is named like the scan")
    scan = read_lesion(case, channels)
    if scan.lesion is None:
        raise RefusedError(Reason.LABEL_MISSING, "the mask marks no lesion", "if the scan shows one, draw it")
    return scan, unlike_training(scan.image, None, plan, crop_of_lesion(scan, plan))
