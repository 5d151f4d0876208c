"""Calibration intercept and slope of all sites' cases together, from the sites' histograms (Cox, 1958).

Both come from a logistic regression of the label on the logit. For the intercept, the slope is fixed at 1.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from fedward_protocol.scores.estimates.histograms import (
    LAST_BIN,
    SATURATED_BINS,
    Group,
    Histogram,
    RangedGroup,
    logit_at,
)
from fedward_protocol.scores.estimates.intervals import Estimate, Z
from fedward_protocol.scores.estimates.predictions import Floats
from fedward_protocol.scores.estimates.roc import SpreadCells, crowding, effective_cases, pooled_auc, spread

_MIN_CASES = 10
"""The fewest positive cases, and the fewest negative ones, from which calibration is estimated."""
_ADDED_VARIANCE = 2 / 12
"""What a range of one logit adds to a logit's variance: once by rounding it, and once by spreading it again."""
_MAX_FLATTENING = 0.15
_MAX_OTHERS = 1000
_MAX_STEPS = 100
_MAX_STEP_LENGTH = 1.0
"""The largest change of a coefficient in one step, because Newton's method overshoots far from the optimum."""


@dataclass(frozen=True, slots=True)
class Coefficient:
    """A classifier's calibration slope or intercept, with its Wald confidence interval.

    `binning_error` estimates the error that comes from fitting to coarse histograms instead of exact scores.
    """

    estimate: Estimate
    binning_error: float


def calibration_coefficient(sites: Sequence[Histogram], *, is_slope: bool) -> Coefficient | None:
    """Return the calibration slope of all sites' cases together, or without `is_slope` the intercept.

    Return None if there are too few cases, a predicted probability is exactly 0 or 1, or the fit does not converge.
    A total gives no slope if its ranges are too wide for the model's logits.
    """
    groups = {1: [site.positive for site in sites], 0: [site.negative for site in sites]}
    if min(sum(group.cases for group in side) for side in groups.values()) < _MIN_CASES:
        return None
    positives, negatives = (np.sum([spread(group) for group in side], axis=0) for side in groups.values())
    occupied = np.flatnonzero(positives + negatives)
    bins = (occupied - LAST_BIN).astype(np.float64)
    if bins[0] <= SATURATED_BINS[0] or bins[-1] >= SATURATED_BINS[1]:
        return None
    if is_slope and (len(bins) == 1 or pooled_auc({"": site} for site in sites) in (0, 1)):
        return None
    everyone = [*groups[1], *groups[0]]
    flattening = _flattening(everyone) if is_slope else 0.0
    if flattening > _MAX_FLATTENING:
        return None
    regression = _Regression(is_slope=is_slope)
    if not regression.fit(bins, positives[occupied], negatives[occupied]):
        return None

    design_effect = sum(group.cases for group in everyone) / effective_cases(everyone)
    value = float(regression.coefficients[-1]) / (1 - flattening)
    radius = Z * math.sqrt(regression.covariance[-1, -1] * design_effect) / (1 - flattening)
    shifts = (regression.largest_shift(each, label) for label, side in groups.items() for each in side)
    return Coefficient(Estimate(value, value - radius, value + radius), sum(shifts))


def _flattening(groups: Sequence[Group]) -> float:
    """Return the share of the slope that is lost because a total's cases are spread evenly over its ranges.

    That adds to the variance of the logits within the classes, and a slope is inversely proportional to it.
    """
    ranged = sum(group.cases for group in groups if isinstance(group, RangedGroup))
    if not ranged:
        return 0.0
    logits = logit_at(np.arange(-LAST_BIN, LAST_BIN + 1, dtype=np.float64))
    squares = sum(group.cases * np.cov(logits, aweights=spread(group), ddof=0) for group in groups if group.cells)
    return float(ranged * _ADDED_VARIANCE / squares)


class _Regression:
    """A logistic regression of the true class on the classifier's logit, which measures calibration.

    Its last coefficient is the calibration slope if `is_slope`, and otherwise the calibration intercept.
    """

    def __init__(self, *, is_slope: bool) -> None:
        self._is_slope = is_slope
        self.coefficients = np.zeros(2 if is_slope else 1)
        self.covariance: Floats = np.eye(len(self.coefficients))

    def fit(self, bins: Floats, positives: Floats, negatives: Floats) -> bool:
        """Maximise the likelihood, and return whether that has converged."""
        cases = positives + negatives
        for _ in range(_MAX_STEPS):
            inputs, fitted = self._predict(bins)
            information = inputs.T * (cases * fitted * (1 - fitted)) @ inputs
            try:
                self.covariance = np.asarray(np.linalg.inv(information), np.float64)
            except np.linalg.LinAlgError:
                return False
            step = self.covariance @ inputs.T @ (positives - cases * fitted)
            length = float(np.abs(step).max())
            if length < 1e-8:
                return bool(self.covariance[-1, -1] > 0)
            self.coefficients += step * min(1.0, _MAX_STEP_LENGTH / length)
        return False

    def largest_shift(self, group: Group, label: int) -> float:
        """Estimate, to first order, how much the exact scores in a histogram's cells could change the last coefficient.

        The fit assumes that each cell's cases are spread evenly. This is compared with three extreme distributions that
        have the same mean and variance: one case far above the rest, one case far below the rest, and two equal halves.
        In a total's range the mean is unknown too, so it moves by chance, and further if the range is crowded.
        """
        cells = SpreadCells(group.cells)

        def influence(bins: Floats) -> Floats:
            inputs, fitted = self._predict(np.clip(bins, -LAST_BIN, LAST_BIN))
            return np.asarray((inputs @ self.covariance[-1]) * (label - fitted))

        def lopsided(deviations: Floats, others: Floats) -> Floats:
            """Return each cell's mean influence if one case lies apart for every `others` that lie together."""
            apart = influence(cells.means + deviations * np.sqrt(others))
            together = influence(cells.means - deviations / np.sqrt(others))
            return (apart + others * together) / (1 + others)

        deviations = np.sqrt(cells.variances)
        if isinstance(group, RangedGroup):
            moves = np.abs(influence(cells.means + deviations) - influence(cells.means - deviations)) / 2
            by_chance = Z * math.sqrt(cells.cases @ moves**2)
            return by_chance + float(cells.cases @ (moves * crowding(cells.cases / max(group.cases, 1))))
        others = np.clip(cells.cases - 1, 1, _MAX_OTHERS)
        extremes = [lopsided(deviations, others), lopsided(-deviations, others), lopsided(deviations, np.ones(1))]
        assumed = cells.mean_by_cell(influence((cells.bins - LAST_BIN).astype(np.float64)))
        shifts = np.abs(np.array(extremes) - assumed).max(axis=0)
        return float(cells.cases @ np.where(deviations == 0, 0.0, shifts))

    def _predict(self, bins: Floats) -> tuple[Floats, Floats]:
        """Return the design matrix (bins, coefficients), and the fitted probability for each histogram bin."""
        logits = logit_at(bins)
        inputs = np.column_stack([np.ones(len(bins)), logits])[:, : len(self.coefficients)]
        fitted = inputs @ self.coefficients + (0 if self._is_slope else logits)
        return inputs, np.exp(-np.logaddexp(0, -fitted))
