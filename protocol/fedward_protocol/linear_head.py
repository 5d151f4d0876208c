"""The tensors of a classifier's linear head, and their rounding for a model that is passed on.

The exact means and variances of the features show whose scans trained the head. The final model keeps rounded ones
of every fourth feature, with which prediction finds unfamiliar scans. Weights and bias absorb the difference, so the
logits stay. `python -m bench membership` measures what the rounded statistics still show.

Researcher and hospitals must get the same bytes on any machine, so rounding uses only arithmetic that IEEE 754
defines exactly: no logarithms, and no sums whose order a library chooses.

A model's bundle contains a copy of this file, so it imports only NumPy.
"""

from __future__ import annotations

import math
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray

Tensors: TypeAlias = dict[str, NDArray[np.float32]]
_Floats: TypeAlias = NDArray[np.floating[Any]]

WEIGHT = "head.weight"
BIAS = "head.bias"
MEAN = "features.running_mean"
SQUARES = "squares.running_mean"
"""The mean of the features' squares; unlike a variance, it can be averaged over sites."""
GRADIENT = "solver.gradient"
"""The tensor in which a site submits its gradient, and receives the mean gradient over all sites' cases."""

UNFAMILIAR_DISTANCE = 2.0
"""The distance above which a scan is unfamiliar, without calibration. The training scans' mean distance is 1."""

KEPT = slice(None, None, 4)
"""Selects every fourth feature, whose mean and variance the final model keeps in rounded form.

The other features get a mean of 0 and one common variance.
"""
_STEP = 2
"""The features' means are rounded to multiples of about this many standard deviations."""
_USUAL_LIMIT = 2.5
"""The mean squared z-score of a scan's features that rounding leaves unchanged.

Rounded means move all scans further from the mean, so the variances are enlarged to make up for it at this value.
"""
_MIN_VARIANCE = 1e-3
"""The floor of a feature's variance, so that a constant feature is not divided by its rounding errors."""


def variances_of(tensors: Tensors) -> NDArray[np.float32]:
    """Return the variances by which a linear head without differential privacy standardises its features."""
    return np.maximum(tensors[SQUARES] - np.square(tensors[MEAN]), _MIN_VARIANCE)


def describes_scans(tensors: Tensors) -> bool:
    """Return whether a linear head's stored feature means are those of real scans, exact or rounded.

    They are not before training, or if a privacy filter has distorted them.
    """
    # Each case's features have a mean square of 1, and so has any exact mean of them.
    is_mean = is_rounded(tensors) or math.isclose(_mean(tensors[SQUARES]), 1, abs_tol=1e-4)
    return is_mean and bool(tensors[MEAN].any())


def has_exact_statistics(tensors: Tensors) -> bool:
    """Return whether the tensors are a linear head whose feature means and variances are finite and not yet rounded."""
    if not tensors.keys() >= {WEIGHT, BIAS, MEAN, SQUARES}:
        return False
    logits, features = tensors[BIAS].size, tensors[MEAN].size
    shapes = [tensors[name].shape for name in (WEIGHT, BIAS, MEAN, SQUARES)]
    if shapes != [(logits, features), (logits,), (features,), (features,)]:
        return False
    return all(np.isfinite(tensors[name]).all() for name in (WEIGHT, MEAN, SQUARES)) and not is_rounded(tensors)


def is_rounded(tensors: Tensors) -> bool:
    """Return whether a linear head's feature statistics have been rounded, as in a final model.

    All features except every fourth then have a mean of 0 and one common variance.
    """
    means, squares = (np.delete(tensors[name], KEPT) for name in (MEAN, SQUARES))
    return not means.any() and len(np.unique(squares)) <= 1


def with_rounded_statistics(tensors: Tensors) -> Tensors:
    """Return a linear head's tensors with its exact feature means and variances replaced by coarse ones.

    The weights and the bias are adjusted so that the logits stay the same. The tensors of any other model are returned
    unchanged.
    """
    if not has_exact_statistics(tensors):
        return tensors
    mean = tensors[MEAN].astype(np.float64)
    variances = variances_of(tensors).astype(np.float64)
    new_mean = np.zeros(len(mean))
    # A variance near the true ones keeps the size of the weights, from which a later job may start.
    new_variances = np.full(len(mean), _nearest_power_of_two(_mean(variances)))
    if describes_scans(tensors):  # rounding must not make statistics look usable that a filter has destroyed
        new_mean[KEPT], new_variances[KEPT] = _rounded(mean[KEPT], variances[KEPT])
    new = {MEAN: new_mean.astype(np.float32), SQUARES: (np.square(new_mean) + new_variances).astype(np.float32)}
    folded = tensors[WEIGHT] / np.sqrt(variances)
    new[WEIGHT] = (folded * np.sqrt(variances_of(new).astype(np.float64))).astype(np.float32)
    shifts = [math.fsum(row) for row in folded * (new[MEAN] - mean)]
    new[BIAS] = (tensors[BIAS] + np.array(shifts)).astype(np.float32)
    return tensors | new


def coarse_statistics(mean: _Floats, squares: _Floats) -> tuple[_Floats, _Floats]:
    """Return the means and mean squares of all features, rounded as those that a final model keeps."""
    rounded, variances = _rounded(mean, np.maximum(squares - np.square(mean), _MIN_VARIANCE))
    rounded_squares = np.square(rounded) + variances
    # `describes_scans` expects a mean square of 1, which rounding has changed a little.
    scale = _mean(rounded_squares)
    return rounded / math.sqrt(scale), rounded_squares / scale


def _rounded(mean: _Floats, variances: _Floats) -> tuple[_Floats, _Floats]:
    coarse = _nearest_power_of_two(variances)
    step = _STEP * np.sqrt(coarse)
    rounded = step * np.round(mean / step).astype(int)  # a float would keep the sign of a mean that becomes 0
    growth = _mean((variances + np.square(rounded - mean) / _USUAL_LIMIT) / coarse)
    return rounded, round(growth, 2) * coarse


def _nearest_power_of_two(values: _Floats | float) -> _Floats:
    return np.asarray(np.ldexp(0.5, np.frexp(values * math.sqrt(2))[1]))


def _mean(values: _Floats) -> float:
    return math.fsum(values) / len(values)
