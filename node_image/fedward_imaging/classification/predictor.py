"""Apply a trained classifier to new scans, which need no labels."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import torch

from fedward_imaging.classification import head
from fedward_imaging.classification.backbone import is_published
from fedward_imaging.classification.head_check import check_of_head
from fedward_imaging.classification.inference import FrozenFeatures, network_logits
from fedward_imaging.classification.logistic import Floats, log_probabilities
from fedward_imaging.classification.network import Network
from fedward_imaging.classification.pictures import pictures_of_scan
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.names import wanted_channels
from fedward_imaging.datasets.voxels.findings import FINDINGS
from fedward_imaging.datasets.voxels.scans import read_images
from fedward_imaging.doubts.limits import first_rows
from fedward_imaging.doubts.scan_check import ScanCheck
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_imaging.training.plausibility import unlike_training
from fedward_imaging.training.prediction_device import PredictionDevice
from fedward_imaging.training.pretrained import find_weights
from fedward_protocol import classifier
from fedward_protocol.plan import Plan
from fedward_protocol.pretrained import DINOV2_SMALL
from fedward_protocol.profiles import VALIDATION_PROFILE
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import read_tensors


@dataclass(frozen=True, slots=True)
class Prediction:
    """For each target the predicted class, and the probability of each of its classes."""

    classes: list[str]
    probabilities: list[list[float]]
    warnings: list[str]


class Predictor:
    """Classifies scans with a trained model, on a GPU if a working one is available.

    Args:
        plan: the job that trained the classifier.
        weights: a safetensors file. A linear head takes its backbone from there, or else from the pretrained weights.
        thresholds: the decision threshold by the key of a positive class; without one, the most probable class is
            predicted.
        warn: receives the reason why a GPU is not used.

    Attributes:
        gaps: messages about the checks for unusual scans that this model lacks, or that are not calibrated.

    Raises:
        RefusedError: NETWORK_INVALID if the weights are not those of this model, or the backbone is not available.
    """

    def __init__(
        self, plan: Plan, weights: Path, thresholds: Mapping[str, float], warn: Callable[[str], None] | None = None
    ) -> None:
        for field, text in classifier.conflicts(plan.model, plan.data, plan.training):
            raise RefusedError(Reason.NETWORK_INVALID, f"{field}: {text}")
        self._device = PredictionDevice(warn)
        reuse_freed_memory()
        self._plan = plan
        self._counts = classifier.logit_counts(plan.data)
        self._thresholds = classifier.thresholds_by_target(plan.data, thresholds)
        self._features: Callable[[torch.Tensor], Floats] | None = None
        self._logits: Callable[[Any], Floats]
        tensors = read_tensors(weights)
        if classifier.architecture_of(plan.model).is_frozen:
            expected = head.first_head(classifier.case_features(plan.data, plan.training), sum(self._counts))
            if plan.training.differential_privacy is None:
                expected[head.SQUARES] = expected[head.MEAN]
            if plan.training.prediction_checks:
                expected[VALIDATION_PROFILE] = first_rows(regions=0)
            own = _fitting(tensors, {name: each.shape for name, each in expected.items()})
            published = weights if is_published(tensors) else find_weights(DINOV2_SMALL)
            frozen = FrozenFeatures(plan, published, torch.device("cpu"))
            self._features = lambda pictures: self._device.run(frozen.backbone, partial(frozen, pictures))
            self._logits = lambda features: head.logits_of(features[None], own)[0]
            self._check = check_of_head(own, plan)
        else:
            network = Network(plan)
            own = _fitting(tensors, {name: tuple(each.shape) for name, each in network.state_dict().items()})
            network.load_state_dict({name: torch.from_numpy(values) for name, values in own.items()})
            self._logits = lambda pictures: self._device.run(network, partial(network_logits, network, pictures))
            self._check = ScanCheck.of_profiles(own, plan, weights, warn)
        self.gaps = self._check.gaps

    @property
    def device(self) -> torch.device:
        """The device of the next prediction."""
        return self._device.current

    def predict(self, case: Case) -> Prediction:
        """Classify one scan.

        Raises:
            RefusedError: it cannot be read, lacks a channel, or has other dimensions or intensities than the model.
        """
        scan = read_images(case, wanted_channels(self._plan.data))
        warnings = unlike_training(scan.image, None, self._plan)
        warnings += [FINDINGS[code][0] for code in sorted(scan.findings)]
        pictures = pictures_of_scan(scan, self._plan)
        inputs = self._features(pictures) if self._features else pictures
        warnings += self._check.notes(inputs)
        logits = self._logits(inputs)
        if not np.isfinite(logits).all():
            raise RefusedError(Reason.NETWORK_INVALID, "the model's output is not finite; train it again")
        probabilities = [np.exp(each[0]) for each in log_probabilities(logits[None], self._counts)]
        predicted = []
        for target, classes in enumerate(classifier.classes_of(self._plan.data)):
            predicted.append(classes[classifier.predicted_class(probabilities[target], self._thresholds.get(target))])
        return Prediction(predicted, [each.tolist() for each in probabilities], warnings)


def _fitting(tensors: head.Tensors, shapes: Mapping[str, tuple[int, ...]]) -> head.Tensors:
    for name, shape in shapes.items():
        if name not in tensors or tensors[name].shape != shape:
            detail = f"the weights do not fit the plan's network at {name}; use model and plan of the same job"
            raise RefusedError(Reason.NETWORK_INVALID, detail)
    return {name: tensors[name] for name in shapes}
