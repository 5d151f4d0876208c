"""Compute how long to wait before retrying something that has failed."""

from __future__ import annotations

import random
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Backoff:
    """Exponential backoff with jitter: `first` seconds, doubled after each failure, up to `cap`."""

    first: float
    cap: float

    def after(self, failures: int) -> float:
        """Return the seconds to wait after this many failures in a row."""
        return min(self.cap, self.first * 2.0 ** min(failures - 1, 32)) * random.uniform(0.5, 1.0)  # noqa: S311
