"""Recognise well-known metrics by their names."""

from __future__ import annotations

import re
from collections.abc import Iterable

_QUALITIES = ("dice", "auc", "auroc", "rocauc", "iou", "sensitivity", "specificity", "accuracy", "acc", "f1")
_ERRORS = ("hd95", "hausdorff", "mae", "mse", "rmse", "error", "loss")
_BOOKKEEPING = frozenset({"epoch", "step", "steps", "runtime", "second", "seconds", "time", "lr"})


def by_relevance(names: Iterable[str], chosen: str = "") -> list[str]:
    """Order metrics: the chosen one, measures of quality, errors, unknown ones, and last counters such as `epoch`."""
    known = _QUALITIES + _ERRORS

    def rank(name: str) -> tuple[bool, int, int, str]:
        words = _words(name)
        unknown = len(known) + bool(words & _BOOKKEEPING)
        # The last one counts: dice_loss is a loss.
        position = max((known.index(word) for word in words if word in known), default=unknown)
        return name != chosen, position, len(words), name

    return sorted(set(names), key=rank)


def is_quality(name: str) -> bool:
    """Return whether a name is that of a well-known metric of which more is better."""
    return not _words(name).isdisjoint(_QUALITIES) and not is_error(name)


def is_error(name: str) -> bool:
    """Return whether a name is that of a well-known metric of which less is better."""
    return not _words(name).isdisjoint(_ERRORS)


def _words(name: str) -> set[str]:
    return set(re.split(r"[^a-z0-9]+", re.sub(r"(?<=[a-z]{2})(?=[A-Z][a-z]|AU)", "_", name).lower()))
