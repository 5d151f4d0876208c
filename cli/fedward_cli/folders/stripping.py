"""Remove from a model's weights what shows whose scans trained it, and what no prediction needs."""

from __future__ import annotations

from pathlib import Path

from fedward_imaging.doubts.profile import coarsened
from fedward_protocol.classifier import HEAD_TENSORS, SOLVER
from fedward_protocol.profiles import PROFILES, SCAN_PROFILE, VALIDATION_PROFILE
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import TensorFile, has_covariance, read_tensors, write_tensors


def carries_covariance(weights: Path) -> bool:
    """Return whether a file is a model with the scan profile of version 0.5."""
    try:
        model = TensorFile(weights)
    except (OSError, RefusedError):
        return False
    return model.layout.has_room_for_covariance and has_covariance(model.tensors())


def strip_weights(source: Path, target: Path) -> list[str]:
    """Write a copy that predicts the same, and return what it lacks.

    Raises:
        RefusedError: the source is no safetensors file of Fedward, or the disk is full.
    """
    tensors = read_tensors(source)
    removed = []
    if carries_covariance(source):
        tensors[SCAN_PROFILE] = coarsened(tensors[SCAN_PROFILE])
        if VALIDATION_PROFILE in tensors:
            tensors[VALIDATION_PROFILE][0] = 0  # these distances were measured with the covariance
        removed.append("the covariance of the training scans")
    is_linear_head = all(name.startswith((*HEAD_TENSORS, *PROFILES)) for name in tensors)
    if is_linear_head and any(name.startswith(SOLVER) for name in tensors):
        tensors = {name: values for name, values in tensors.items() if not name.startswith(SOLVER)}
        removed.append("the solver's gradients")
    write_tensors(target, tensors)
    return removed
