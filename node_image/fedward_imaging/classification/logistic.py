"""Logistic regression for several targets at once. An unknown class adds nothing to the loss.

A model's bundle contains a copy of this file, so it imports only NumPy and `arrays`.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate
from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.arrays import Floats

UNKNOWN = -1

Classes: TypeAlias = NDArray[np.int64]
"""(cases, targets): the position of each case's class in its target, or `UNKNOWN`."""


def log_probabilities(logits: Floats, counts: Sequence[int]) -> list[Floats]:
    """Return each target's log probabilities (cases, classes). `counts` has each target's number of logits."""
    found: list[Floats] = []
    for own in np.split(logits.astype(np.float64), list(accumulate(counts))[:-1], axis=1):
        whole = np.hstack([np.zeros_like(own), own]) if own.shape[1] == 1 else own
        found.append(whole - np.logaddexp.reduce(whole, axis=1, keepdims=True))
    return found


def patient_logits(of_scans: Floats) -> Floats:
    """Return a patient's logits, which are the mean of their scans' logits (scans, logits).

    A maximum would grow with the number of scans. Attention and weights were not clearly better than the mean.
    """
    return np.asarray(np.mean(of_scans, axis=0, dtype=np.float64))


def log_losses(logits: Floats, classes: Classes, counts: Sequence[int]) -> Floats:
    """Return each case's cross-entropy, summed over its known targets."""
    losses = np.zeros(len(logits))
    for logarithms, own in zip(log_probabilities(logits, counts), classes.T, strict=True):
        known = np.flatnonzero(own != UNKNOWN)
        losses[known] -= logarithms[known, own[known]]
    return losses


def residuals(logits: Floats, classes: Classes, counts: Sequence[int]) -> Floats:
    """Return the derivatives of `log_losses` by the logits, (cases, logits)."""
    columns = []
    for logarithms, own, count in zip(log_probabilities(logits, counts), classes.T, counts, strict=True):
        difference = np.exp(logarithms) - (own[:, None] == np.arange(logarithms.shape[1]))
        columns.append(difference[:, -count:] * (own != UNKNOWN)[:, None])
    return np.hstack(columns)
