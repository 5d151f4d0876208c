"""The linear head on a frozen backbone's features, as tensors that a federation exchanges.

A model's bundle contains a copy of this file, so it imports only NumPy, `logistic` and `linear_head`.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.arrays import Floats
from fedward_protocol.linear_head import BIAS, MEAN, SQUARES, WEIGHT, Tensors, variances_of


def first_head(features: int, logits: int) -> Tensors:
    """Return the initial tensors of a linear head. They are all zero, so all classes are equally likely."""
    return {
        WEIGHT: np.zeros((logits, features), np.float32),
        BIAS: np.zeros(logits, np.float32),
        MEAN: np.zeros(features, np.float32),
    }


def pooled(slices: NDArray[np.float32], *, is_volume: bool) -> NDArray[np.float32]:
    """Combine the feature vectors of a case's slices (slices, features) into one vector for the case.

    For a volume, the mean and the maximum over the slices are concatenated; the maximum keeps a finding that only one
    slice shows. A 2D image has one slice, whose vector is returned.
    """
    return np.concatenate([slices.mean(axis=0), slices.max(axis=0)]) if is_volume else slices[0].copy()


def equal_length(features: Floats) -> Floats:
    """Scale each case's feature vector, a row of `features`, to a mean square of 1.

    This limits how much one case can change the mean over all cases.
    """
    if features.dtype == np.float16:
        # A large site holds its features in half precision, which is too coarse to compute in.
        features = features.astype(np.float32)
    lengths = np.sqrt(np.mean(np.square(features), axis=1, keepdims=True))
    return np.asarray(features / np.maximum(lengths, 1e-12))


def inputs_of(features: Floats, tensors: Tensors) -> Floats:
    """Standardise features (cases, features) for the linear head, and append a column of ones for the bias.

    A head that is trained with differential privacy stores no variances, because estimating them would use up too much
    of the privacy budget. Each case's centred features are then scaled to a fixed length instead.
    """
    centred = equal_length(features) - tensors[MEAN]
    scaled: Floats = centred / np.sqrt(variances_of(tensors)) if SQUARES in tensors else equal_length(centred)
    return np.hstack([scaled, np.ones((len(features), 1), scaled.dtype)])


def coefficients_of(tensors: Tensors) -> NDArray[np.float32]:
    """Return a linear head's weights as one matrix (logits, features + 1), with the bias as the last column."""
    return np.hstack([tensors[WEIGHT], tensors[BIAS][:, None]])


def set_coefficients(tensors: Tensors, coefficients: Floats) -> None:
    """Write a matrix (logits, features + 1) into a linear head's weight and bias tensors.

    Its last column is the bias.
    """
    tensors[WEIGHT][...] = coefficients[:, :-1]
    tensors[BIAS][...] = coefficients[:, -1]


def logits_of(features: Floats, tensors: Tensors) -> Floats:
    """Return the logits (cases, logits) of features (cases, features)."""
    return inputs_of(features, tensors) @ coefficients_of(tensors).T
