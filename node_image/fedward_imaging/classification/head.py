"""The linear head on a frozen backbone's features, as tensors that a federation exchanges.

A delivered bundle contains a copy of this file, so it imports only NumPy, `logistic` and `linear_head`.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.classification.logistic import Floats
from fedward_protocol.linear_head import BIAS as BIAS
from fedward_protocol.linear_head import GRADIENT as GRADIENT
from fedward_protocol.linear_head import MEAN as MEAN
from fedward_protocol.linear_head import SQUARES as SQUARES
from fedward_protocol.linear_head import WEIGHT as WEIGHT
from fedward_protocol.linear_head import Tensors as Tensors
from fedward_protocol.linear_head import variances_of


def first_head(features: int, logits: int) -> Tensors:
    """Return a head for which all classes are equally likely."""
    return {
        WEIGHT: np.zeros((logits, features), np.float32),
        BIAS: np.zeros(logits, np.float32),
        MEAN: np.zeros(features, np.float32),
    }


def pooled(slices: NDArray[np.float32], *, is_volume: bool) -> NDArray[np.float32]:
    """Return a case's features (features,). The maximum over slices keeps a finding that only one of them shows."""
    return np.concatenate([slices.mean(axis=0), slices.max(axis=0)]) if is_volume else slices[0].copy()


def equal_length(features: Floats) -> Floats:
    """Scale each row to a mean square of 1, which bounds the influence of a case on their mean."""
    lengths = np.sqrt(np.mean(np.square(features), axis=1, keepdims=True))
    return np.asarray(features / np.maximum(lengths, 1e-12))


def inputs_of(features: Floats, tensors: Tensors) -> Floats:
    """Standardise features (cases, features), and append a column of ones for the bias.

    A private head has no variances, which would cost more of the budget than they gain. It scales each case instead.
    """
    centred = equal_length(features) - tensors[MEAN]
    scaled: Floats = centred / np.sqrt(variances_of(tensors)) if SQUARES in tensors else equal_length(centred)
    return np.hstack([scaled, np.ones((len(features), 1), scaled.dtype)])


def coefficients_of(tensors: Tensors) -> NDArray[np.float32]:
    """Return weights and bias as (logits, features + 1)."""
    return np.hstack([tensors[WEIGHT], tensors[BIAS][:, None]])


def set_coefficients(tensors: Tensors, coefficients: Floats) -> None:
    """Undo `coefficients_of`."""
    tensors[WEIGHT][...] = coefficients[:, :-1]
    tensors[BIAS][...] = coefficients[:, -1]


def logits_of(features: Floats, tensors: Tensors) -> Floats:
    """Return the logits (cases, logits) of features (cases, features)."""
    return inputs_of(features, tensors) @ coefficients_of(tensors).T
