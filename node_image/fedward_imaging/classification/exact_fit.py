"""Fit a linear head as if all sites' cases were pooled, with L-BFGS (Nocedal and Wright, 2006, algorithm 7.4).

A site contributes only its mean gradient, and in the first round the mean and mean square of its features. Averaged by
numbers of cases, these are the values of the pooled data. The solver's memory is part of the global model, so all sites
compute the same next point from it, also after a restart or a missed round.

The penalty falls in stages, each of which starts from the solution before. The hub evaluates the end of each stage on
the validation patients, and so chooses the penalty when it selects the model.

The solvers of SciPy and torch call the objective in a loop, but here each call is a round. Newton's method would need
fewer rounds, but a small site's Hessian discloses its features.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from fedward_imaging.arrays import Floats
from fedward_imaging.classification import head
from fedward_imaging.classification.feature_rows import FeatureRows
from fedward_imaging.classification.logistic import UNKNOWN, Classes, log_losses, residuals
from fedward_protocol.classifier import SOLVER_CHANGES, SOLVER_MEMORY, SOLVER_STEPS, history_row, rounds_per_penalty
from fedward_protocol.linear_head import (
    BIAS,
    GRADIENT,
    MEAN,
    SQUARES,
    UNFAMILIAR_DISTANCE,
    WEIGHT,
    Tensors,
    coarse_statistics,
    describes_scans,
    variances_of,
)

_ANCHOR = "solver.anchor"
"""The tensor with the head's coefficients after the last L-BFGS step that was accepted."""
_ANCHOR_GRADIENT = "solver.anchor_gradient"

_MAX_STEP_LENGTH = 0.5
"""The largest Euclidean length of a step. With a site of 0.12, a masked tensor of zeros may change by 1."""
_MIN_STEP_LENGTH = 1e-6
"""Shorter steps change the gradient by little more than its rounding errors."""
_OVERSHOOT = 0.9
"""A step has overshot, and is undone, if the loss rises at its end by more than this share of its initial descent."""


def first_tensors(features: int, logits: int) -> Tensors:
    """Return the initial tensors of the head and of the solver."""
    shape = (logits, features + 1)
    solver = {name: np.zeros(shape, np.float32) for name in (GRADIENT, _ANCHOR, _ANCHOR_GRADIENT)}
    memory = {name: np.zeros((SOLVER_MEMORY, *shape), np.float32) for name in (SOLVER_STEPS, SOLVER_CHANGES)}
    return head.first_head(features, logits) | {SQUARES: np.ones(features, np.float32)} | solver | memory


def penalty_in(round_number: int, rounds: int, penalties: Sequence[float]) -> float:
    """Return the weight penalty of a round; rounds count from 1.

    The rounds are divided equally among `penalties`, in order. The last penalty also gets the remaining rounds.
    """
    stage = (round_number - 1) // rounds_per_penalty(rounds, penalties)
    return penalties[min(stage, len(penalties) - 1)]


def can_change_statistics(round_number: int, rounds: int, penalties: Sequence[float]) -> bool:
    """Return whether enough rounds remain for the head to adapt to other feature statistics.

    They change every logit, and the solver needs about half of a penalty's rounds to recover from that.
    """
    remaining = rounds - round_number + 1
    return 2 * remaining >= rounds_per_penalty(rounds, penalties)


class ExactFit:
    """One site's part of the L-BFGS fit of a linear head.

    It minimises the mean cross-entropy plus penalty / 2 × the squared weights, without the bias.

    Args:
        features: the features of the training cases, (cases, features).
        classes: the class indices of the training cases, (cases, targets).
        counts: the number of logits of each target.
    """

    def __init__(self, features: Floats | FeatureRows, classes: Classes, counts: Sequence[int]) -> None:
        self._features = features
        self._classes = classes
        self._counts = counts

    def take_round(self, tensors: Tensors, round_number: int, penalty: float) -> float:
        """Do the site's work of one round, and return the mean loss of its cases.

        `tensors` is the global model and is changed in place. Round 1 stores the site's feature statistics in it. Later
        rounds store the site's gradient, from round 3 on after an L-BFGS step with the pooled gradient.
        """
        if round_number == 1:
            self._start(tensors)
        elif round_number > 2:
            _advance(tensors, penalty, slot=history_row(round_number), is_first=round_number == 3)
        coefficients = head.coefficients_of(tensors)
        gradient = np.zeros(coefficients.shape)
        loss = 0.0
        for rows in self._blocks():
            inputs = head.inputs_of(self._features[rows], tensors).astype(np.float64)
            logits = inputs @ coefficients.T
            gradient += residuals(logits, self._classes[rows], self._counts).T @ inputs
            loss += float(log_losses(logits, self._classes[rows], self._counts).sum())
        if round_number > 1:  # before that, the features are scaled by this site's statistics
            tensors[GRADIENT][...] = gradient / len(self._features)
        # A mean over all cases would show how many have no class: the first loss of each other one is known.
        return loss / max(1, int((self._classes != UNKNOWN).any(axis=1).sum()))

    def is_unfamiliar_to(self, tensors: Tensors) -> bool:
        """Return whether the head's feature statistics call this site's own training scans unfamiliar, on average.

        They can after an absence, because a round in which another site joins keeps only its own sites' statistics.
        The answer follows from the site's means and mean squares alone, so it shows no more than round 1 does.
        """
        if not describes_scans(tensors):
            return False
        mean = tensors[MEAN].astype(np.float64)
        squared_deviations = self._moment(2) - 2 * mean * self._moment(1) + np.square(mean)
        return bool(np.mean(squared_deviations / variances_of(tensors)) > UNFAMILIAR_DISTANCE)

    def add_late_statistics(self, tensors: Tensors) -> None:
        """Add the feature statistics of a site that the head's lack, after `take_round` of its first round back.

        The other sites submit the pooled statistics unchanged, so the average then describes this site too. The values
        are rounded, because they are the only change, which secure aggregation therefore cannot hide.
        """
        tensors[MEAN][...], tensors[SQUARES][...] = coarse_statistics(self._moment(1), self._moment(2))

    def _start(self, tensors: Tensors) -> None:
        """Write the mean and the mean square of the site's features into `tensors`, and clear the head and its history.

        Those of `model.initial` belong to other statistics and another penalty, and the solver's short steps could take
        several penalties to leave such weights behind.
        """
        for name in (WEIGHT, BIAS, SOLVER_STEPS, SOLVER_CHANGES):
            tensors[name][...] = 0
        tensors[MEAN][...] = self._moment(1)
        tensors[SQUARES][...] = self._moment(2)

    def _moment(self, power: int) -> Floats:
        """Return the mean of a power of each feature, over the site's cases."""
        powers = (head.equal_length(self._features[rows]) ** power for rows in self._blocks())
        return np.asarray(sum(block.sum(axis=0, dtype=np.float64) for block in powers) / len(self._features))

    def _blocks(self) -> Iterator[slice]:
        """Yield slices that divide the cases into blocks, so that memory use does not grow with their number."""
        return (slice(start, start + 256) for start in range(0, len(self._features), 256))


def _advance(tensors: Tensors, penalty: float, slot: int, *, is_first: bool) -> None:
    """Take one L-BFGS step: update the history with the pooled gradient, and move the head's coefficients in place.

    `slot` is the position in the history's ring buffer that this step overwrites.
    """
    point = head.coefficients_of(tensors).astype(np.float64)
    gradient = tensors[GRADIENT].astype(np.float64)
    anchor = tensors[_ANCHOR].astype(np.float64)
    anchor_gradient = tensors[_ANCHOR_GRADIENT].astype(np.float64)
    penalties = np.append(np.full(point.shape[1] - 1, penalty), 0.0)

    step = point - anchor
    change = gradient - anchor_gradient
    is_informative = not is_first and _is_possible(step, change)
    tensors[SOLVER_STEPS][slot] = step if is_informative else 0
    tensors[SOLVER_CHANGES][slot] = change if is_informative else 0
    descent = -np.vdot(anchor_gradient + penalties * anchor, step)
    has_overshot = is_informative and np.vdot(gradient + penalties * point, step) > _OVERSHOOT * abs(descent)
    if not has_overshot:
        anchor = point
        anchor_gradient = gradient
    tensors[_ANCHOR][...] = anchor
    tensors[_ANCHOR_GRADIENT][...] = anchor_gradient

    newest_first = [(slot - age) % SOLVER_MEMORY for age in range(SOLVER_MEMORY)]
    pairs = [(tensors[SOLVER_STEPS][each].astype(np.float64), tensors[SOLVER_CHANGES][each]) for each in newest_first]
    penalised = [(step, change + penalties * step) for step, change in pairs if _is_possible(step, change)]
    direction = _newton_direction(anchor_gradient + penalties * anchor, penalised, penalty)
    shortening = _MAX_STEP_LENGTH / max(float(np.linalg.norm(direction)), _MAX_STEP_LENGTH)
    head.set_coefficients(tensors, anchor + shortening * direction)


def _largest_curvature(point: Floats) -> float:
    """Return an upper bound of the curvature of the logistic loss, which is half the inputs' mean squared length.

    The inputs are standardised, so their mean squared length equals their number. `point` is an array shaped like the
    head's coefficients, with one column for each input.
    """
    return float(point.shape[1] / 2)


def _is_possible(step: Floats, change: Floats) -> bool:
    """Return whether a step and the resulting change of the gradient are consistent with a convex loss.

    They may not be if a site has missed a round, or if noise was added.
    """
    curvature = float(np.vdot(step, change))
    is_measurable = np.linalg.norm(step) > _MIN_STEP_LENGTH and curvature > 0
    return bool(is_measurable and np.vdot(change, change) <= _largest_curvature(step) * curvature)


def _newton_direction(gradient: Floats, pairs: Sequence[tuple[Floats, Floats]], penalty: float) -> Floats:
    """Return the L-BFGS search direction for `gradient`, computed with the two-loop recursion.

    `pairs` has the earlier steps, each with the change of the gradient that it caused, the newest first.
    """
    direction = -gradient
    if not pairs:
        return direction / (_largest_curvature(gradient) + penalty)
    shares = []
    for step, change in pairs:
        shares.append(np.vdot(step, direction) / np.vdot(step, change))
        direction = direction - shares[-1] * change
    step, change = pairs[0]
    direction = direction * np.vdot(step, change) / np.vdot(change, change)
    for (step, change), share in zip(reversed(pairs), reversed(shares), strict=True):
        direction = direction + (share - np.vdot(change, direction) / np.vdot(step, change)) * step
    return np.asarray(direction)
