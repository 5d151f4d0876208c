"""Ratios of short measurements, on machines whose speed drifts within seconds."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterator

from bench import Row

PAIRS = 7


def paired(
    title: str, measure: Callable[[], float], baseline: Callable[[], float], target: float | None, pairs: int = PAIRS
) -> Iterator[Row]:
    """Measure both in turn, and yield the median of their ratios and its extremes."""
    ratios = [measure() / baseline() for _ in range(pairs)]
    yield Row(title, statistics.median(ratios), "x", target)
    yield Row(f"  lowest of {pairs} pairs", min(ratios), "x")
    yield Row("  highest", max(ratios), "x")
