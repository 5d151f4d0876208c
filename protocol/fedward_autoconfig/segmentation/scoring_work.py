"""Count the work of predicting and scoring one case, for the schedule and for the job's estimate."""

from __future__ import annotations

from collections.abc import Sequence

from fedward_protocol.window_sizes import FITTED_OVERLAP, OVERLAP, fitted_size, window_count

PREDICTION_SHARE = 1 / 3
"""Predicting a crop costs this share of training on it."""
WORK_PER_CASE = 2e8
"""The fixed cost of evaluating a case: single windows use a CPU poorly, and distances between surfaces take time."""
_METRICS_WORK = 20.0


def predicted_crops(shape: Sequence[int], patch: Sequence[int], *, is_fitted: bool) -> float:
    """Return the size of all sliding windows over a preprocessed scan together, in crops."""
    overlap = FITTED_OVERLAP if is_fitted else OVERLAP
    crops = 1.0
    for length, crop in zip(shape, patch, strict=True):
        size = fitted_size(length, crop) if is_fitted else crop
        crops *= window_count(length, size, overlap) * size / crop
    return crops


def metrics_work(outputs: int, voxels: int) -> float:
    """Return the cost of resampling a prediction to a scan's voxels and scoring it, in the unit of `Topology.work`."""
    return _METRICS_WORK * outputs * voxels
