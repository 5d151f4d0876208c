"""Hold the features of a large site's cases in little memory: only once, and in half precision."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.classification.head import equal_length


def in_half_precision(features: NDArray[Any]) -> NDArray[Any]:
    """Return a case's features (features,) with half as many bytes."""
    if features.dtype == np.float16:
        return features
    # A head ignores their length. After this scaling, no feature can exceed the range of half precision.
    halved: NDArray[Any] = equal_length(features[None])[0].astype(np.float16)
    return halved


class FeatureRows:
    """A matrix (cases, features) that refers to each case's own array, and copies only the rows that are asked for."""

    def __init__(self, rows: Sequence[NDArray[Any]]) -> None:
        self._rows = rows
        self.shape = (len(rows), len(rows[0]))

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, cases: slice | list[int]) -> NDArray[Any]:
        if isinstance(cases, slice):
            return np.stack(self._rows[cases])
        return np.stack([self._rows[case] for case in cases])
