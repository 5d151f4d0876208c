"""Keep torch's threads from spinning while other programs need their cores. This module needs no torch."""

from __future__ import annotations

import os

_SPINS = "3000"
"""How often an idle OpenMP thread spins before it sleeps.

With libgomp's 300,000, a step on two threads takes six times as long as soon as one core is busy.
"""


def limit_spinning() -> None:
    """Limit how long idle OpenMP threads busy-wait, by setting GOMP_SPINCOUNT for this process and its children.

    Nothing changes if the user has set that variable or OMP_WAIT_POLICY. Call this before torch is imported.
    """
    if "OMP_WAIT_POLICY" not in os.environ:
        os.environ.setdefault("GOMP_SPINCOUNT", _SPINS)
