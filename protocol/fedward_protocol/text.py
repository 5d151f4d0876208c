"""Format lists of names and numbers for messages."""

from __future__ import annotations

from collections.abc import Iterable


def listed(names: Iterable[str], most: int = 5, separator: str = ", ") -> str:
    """Join the first `most` names, and end with "and 3 more" if there are others."""
    everything = list(names)
    shown = separator.join(everything[:most])
    return shown if len(everything) <= most else f"{shown} and {len(everything) - most} more"


def any_of(statements: Iterable[str]) -> str:
    """Join the distinct statements in alphabetical order with ", or ", for a message in which at least one is true."""
    return listed(sorted(set(statements)), separator=", or ")


def per_axis(numbers: Iterable[float]) -> str:
    """Format a spacing or size: 0.7 × 0.7 × 5."""
    return " × ".join(f"{number:g}" for number in numbers)
