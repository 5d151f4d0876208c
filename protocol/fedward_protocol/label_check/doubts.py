"""Decide when a model disagrees with the class of a single case."""

from __future__ import annotations

from collections.abc import Mapping

_MAJORITY = 0.5


def class_note(given: str, probabilities: Mapping[str, float]) -> str:
    """Return how a model disagrees with a case's class, or an empty text if it does not.

    It disagrees if another class of the target is likelier than all the rest together. Otherwise it is merely unsure.
    """
    likeliest = max(probabilities, key=probabilities.__getitem__)
    if likeliest == given or probabilities[likeliest] <= _MAJORITY:
        return ""
    return f"The label is {given}, but the model gives {likeliest} {probabilities[likeliest]:.0%}."
