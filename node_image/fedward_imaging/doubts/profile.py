"""The profile of the training scans: mean and covariance of their features (Lee et al., 2018, arXiv:1807.03888)."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.doubts.pooling import Floats, read_row, row_length, write_row

FEATURES = 232
"""The channels of the last three stages of the encoder in `features`."""
LENGTH = row_length(FEATURES + FEATURES * (FEATURES + 1) // 2)
"""The length of the tensor `SCAN_PROFILE`."""

_FEWEST_FOR_CORRELATIONS = 50
"""A site with fewer scans submits only variances. Its correlations would nearly disclose each scan's features."""
_SHRINKAGE = 0.6
"""The correlations are reduced by this share, because most studies have fewer scans than features."""
_LEAST_VARIANCE = 1e-5
"""It is added, so that a constant feature is not divided by its rounding errors."""


def site_profile(features: Floats) -> NDArray[np.float32]:
    """Return what a site submits of its features (scans, `FEATURES`). Unlike covariances, products can be averaged."""
    mean = features.mean(axis=0)
    if len(features) >= _FEWEST_FOR_CORRELATIONS:
        products = features.T @ features / len(features)
    else:
        products = np.outer(mean, mean) + np.diag(features.var(axis=0))
    return write_row(np.append(mean, products[np.triu_indices(FEATURES)]))


@dataclass(frozen=True, slots=True)
class Profile:
    """The mean of the features, and the inverse of their covariance."""

    mean: Floats
    precision: Floats

    @classmethod
    def read(cls, tensor: Floats | None) -> Profile | None:
        """Return the profile in a model's tensor, if it has a usable one."""
        means = None if tensor is None else read_row(tensor)
        if means is None:
            return None
        mean = means[:FEATURES]
        products = np.zeros((FEATURES, FEATURES))
        products[np.triu_indices(FEATURES)] = means[FEATURES:]
        covariance = products + np.triu(products, 1).T - np.outer(mean, mean)
        shrunk = (1 - _SHRINKAGE) * covariance + _SHRINKAGE * np.diag(np.diag(covariance))
        variances, directions = np.linalg.eigh(shrunk)
        return cls(mean, directions / (variances.clip(min=0) + _LEAST_VARIANCE) @ directions.T)

    def distances(self, features: Floats) -> Floats:
        """Return the squared Mahalanobis distance of each row of features, divided by their number."""
        centred = features - self.mean
        return np.asarray((centred @ self.precision * centred).mean(axis=1))
