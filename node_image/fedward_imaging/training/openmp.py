"""Keep torch's threads from spinning while other programs need their cores. This module needs no torch."""

from __future__ import annotations

import os

_SPINS = "3000"
"""How often an idle OpenMP thread spins before it sleeps.

With libgomp's 300,000, a step on two threads takes six times as long as soon as one core is busy.
"""


def limit_spinning() -> None:
    """Set GOMP_SPINCOUNT for this process and its children, unless the user has a setting. Call before torch loads."""
    if "OMP_WAIT_POLICY" not in os.environ:
        os.environ.setdefault("GOMP_SPINCOUNT", _SPINS)
