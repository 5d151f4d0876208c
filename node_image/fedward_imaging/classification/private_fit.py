"""Fit a linear head with differential privacy for each patient, by gradient descent on all patients at once.

Each round releases one sum over patients. The first rounds find the centre of the features, and the others sum the
clipped gradients (Abadi et al., 2016). Nothing else in the model depends on training patients.

Images of one kind have much the same features, so the noise on their mean can exceed their distances from it. With
`centeringRounds`, the sites instead sum the directions from the present centre to their patients, and the centre moves
that way in shrinking steps. The noise shrinks with the steps.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

import numpy as np

from fedward_imaging.arrays import Floats
from fedward_imaging.classification import head
from fedward_imaging.classification.feature_rows import FeatureRows
from fedward_imaging.classification.logistic import Classes, residuals
from fedward_imaging.training.private_mean import Noise, private_mean
from fedward_protocol.linear_head import MEAN, Tensors
from fedward_protocol.plan import Plan

_MAX_MEAN_ROUNDS = 4
_BIAS_INPUT = 0.2
"""The bias's constant input, as a share of the length of the other inputs. An input of 1 would hardly move it."""


class PrivateFit:
    """Fits a classifier's linear head with differential privacy at one site.

    Each patient contributes the mean over their cases, so that all patients have the same weight.

    Args:
        features: the features of the training cases, (cases, features).
        classes: the class indices of the training cases, (cases, targets).
        patients: the patient of each training case.
        counts: the number of logits of each target.
        noise: the mechanism that adds noise to each released sum.
    """

    def __init__(
        self,
        features: Floats | FeatureRows,
        classes: Classes,
        patients: Sequence[str],
        counts: Sequence[int],
        noise: Noise,
    ) -> None:
        self._features = features
        self._classes = classes
        self._counts = counts
        self._noise = noise
        self._cases_of: dict[str, list[int]] = {}
        for case, patient in enumerate(patients):
            self._cases_of.setdefault(patient, []).append(case)

    @property
    def patients(self) -> int:
        return len(self._cases_of)

    def take_round(self, tensors: Tensors, round_number: int, plan: Plan) -> None:
        """Do the site's work of one round, changing the global model `tensors` in place.

        The first rounds update the noisy centre of the features. Each later round takes one noisy gradient step.
        """
        settings = plan.training.differential_privacy
        assert settings is not None
        length = math.sqrt(self._features.shape[1])
        steps = settings.centering_steps

        def direction(cases: list[int]) -> Floats:
            return np.asarray(head.inputs_of(self._features[cases], tensors)[:, :-1].mean(axis=0))

        if round_number <= len(steps):
            tensors[MEAN] += steps[round_number - 1] * self._release(direction, length, tensors)
            return
        if not steps and round_number <= min(_MAX_MEAN_ROUNDS, max(1, plan.rounds.count // 10)):
            mean = self._release(lambda cases: head.equal_length(self._features[cases]).mean(axis=0), length, tensors)
            tensors[MEAN] += (mean - tensors[MEAN]) / round_number
            return
        coefficients = head.coefficients_of(tensors).astype(np.float64)
        scales = np.append(np.ones(self._features.shape[1]), _BIAS_INPUT * length)

        def gradient(cases: list[int]) -> Floats:
            inputs = head.inputs_of(self._features[cases], tensors)
            errors = residuals(inputs @ coefficients.T, self._classes[cases], self._counts)
            return np.asarray(errors.T @ (inputs * scales) / len(cases))

        rate = plan.training.optimizer.rate(round_number, plan.rounds.count)
        step = rate * scales * self._release(gradient, settings.max_grad_norm, tensors)
        head.set_coefficients(tensors, coefficients - step)

    def _release(self, of_patient: Callable[[list[int]], Floats], bound: float, tensors: Tensors) -> Floats:
        """Compute a vector for each patient, clip it to the L2 norm `bound`, and return the mean with privacy noise.

        `of_patient` computes the vector from the indices of one patient's cases.
        """
        return private_mean(map(of_patient, self._cases_of.values()), bound, self._noise, tensors.values())
