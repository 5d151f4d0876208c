"""Choose the precision of a built-in task's training steps. `fedward run` announces it without importing torch."""

from __future__ import annotations

from fedward_imaging.cpu import cpu_has_bfloat16
from fedward_protocol.plan import Training

SINGLE = "float32"


def training_format(training: Training, of_card: str | None) -> str:
    """Return "float32", or the name of the type for mixed precision.

    Args:
        training: The job's settings.
        of_card: The GPU's type for mixed precision, "float16" or "bfloat16"; None on a CPU.
    """
    if not training.amp:
        return SINGLE
    if of_card is None:
        return "bfloat16" if training.cpu_amp and cpu_has_bfloat16() else SINGLE
    if training.differential_privacy and of_card == "float16":
        return SINGLE  # its gradients need scaling, which would defeat their clipping
    return of_card
