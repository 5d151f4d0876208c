"""Keep torch's threads from spinning while other programs need their cores. This module needs no torch."""

from __future__ import annotations

import os

_SPINS = "3000"
"""With libgomp's 300,000, a step on two threads takes six times as long as soon as one core is busy."""


def limit_spinning() -> None:
    """Set the limit for this process and those that it starts, unless the user has one. Call it before torch loads."""
    if "OMP_WAIT_POLICY" not in os.environ:
        os.environ.setdefault("GOMP_SPINCOUNT", _SPINS)
