"""Settings for a process that runs nothing but Fedward. The Python API must not apply them to its caller."""

from __future__ import annotations

import atexit
import gc

from fedward_imaging.training.openmp import limit_spinning


def speed_up_process() -> None:
    """Spare garbage collections and busy threads. Call this before torch is imported."""
    gc.set_threshold(50_000)  # collections during imports find almost nothing
    atexit.register(gc.freeze)  # spares the last collection
    limit_spinning()
