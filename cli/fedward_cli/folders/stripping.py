"""Remove the statistics that reveal a model's training scans from its weights. Prediction does not need them."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from pathlib import Path

from fedward_imaging.classification.head import GRADIENT
from fedward_imaging.doubts.profile import coarsened
from fedward_protocol.classifier import HEAD_TENSORS, SOLVER
from fedward_protocol.files import digest_file
from fedward_protocol.prediction_checks import COVARIANCE_WARNING
from fedward_protocol.profiles import PROFILES, SCAN_PROFILE, VALIDATION_PROFILE
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import Layout, TensorFile, Values, has_covariance, read_tensors, write_tensors

_ORIGINAL = "fedward.original_sha256"
_CHECKSUM = "fedward.tensors_sha256"
_SOLVER_WARNING = (
    "outside its bundle, model.safetensors has the solver's gradients, with which anyone who has a scan can tell "
    "whether it was used for training; pass on only the bundle, or the copy of `fedward models strip MODEL --out COPY`"
)


def carries_covariance(weights: Path) -> bool:
    """Return whether a file is a model with the scan profile of version 0.5."""
    try:
        model = TensorFile(weights)
    except (OSError, RefusedError):
        return False
    return model.layout.has_room_for_covariance and has_covariance(model.tensors())


def disclosure_warning(weights: Path) -> str | None:
    """Return a warning if a file has anything that `strip_weights` removes."""
    if carries_covariance(weights):
        return COVARIANCE_WARNING
    try:
        return _SOLVER_WARNING if _has_solver(Layout.read(weights).offsets) else None
    except (OSError, RefusedError):
        return None


def strip_weights(source: Path, target: Path) -> list[str]:
    """Copy weights without the scan covariance and the solver's gradients, and describe what was removed.

    The copy makes the same predictions. Its header names the SHA-256 of the original, which the audit logs have.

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
    if _has_solver(tensors):
        tensors = {name: values for name, values in tensors.items() if not name.startswith(SOLVER)}
        removed.append("the solver's gradients")
    metadata = Layout.read(source).metadata
    if removed:
        metadata = {_ORIGINAL: digest_file(source).digest.hex(), _CHECKSUM: _checksum(tensors)}
    write_tensors(target, tensors, metadata)
    return removed


def original_digest(weights: Path) -> str | None:
    """Return the SHA-256 of the original that a stripped copy names; None for any other file, or a damaged one.

    This detects damage and a mix-up. It cannot detect a forgery, because whoever writes a file writes its header.
    """
    try:
        model = TensorFile(weights)
    except (OSError, RefusedError):
        return None
    metadata = model.layout.metadata
    return metadata.get(_ORIGINAL) if metadata.get(_CHECKSUM) == _checksum(model.tensors()) else None


def _checksum(tensors: Mapping[str, Values]) -> str:
    hashed = hashlib.sha256()
    for name in sorted(tensors):
        hashed.update(name.encode() + tensors[name].tobytes())
    return hashed.hexdigest()


def _has_solver(names: Collection[str]) -> bool:
    is_linear_head = all(name.startswith((*HEAD_TENSORS, *PROFILES)) for name in names)
    return is_linear_head and GRADIENT in names
