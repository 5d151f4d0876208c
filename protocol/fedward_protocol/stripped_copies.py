"""Strip a model of the statistics that reveal who trained it, and link the stripped copy to its original.

Job status, audit logs and cohorts have the SHA-256 of the original, and people hold the copy. So the copy's header
names its original, and a site computes the copy's SHA-256 from the original that it keeps.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from fedward_protocol.classifier import HEAD_TENSORS, SOLVER
from fedward_protocol.kept_models import MODEL, list_models
from fedward_protocol.linear_head import GRADIENT, Tensors, with_rounded_statistics
from fedward_protocol.profiles import PROFILES
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import TensorFile, digest_tensors

_ORIGINAL = "fedward.original_sha256"
_CHECKSUM = "fedward.tensors_sha256"


def has_solver(names: Collection[str]) -> bool:
    """Return whether these tensor names are those of a linear head that still has the state of its L-BFGS solver."""
    return GRADIENT in names and all(name.startswith((*HEAD_TENSORS, *PROFILES)) for name in names)


def stripped_head(tensors: Tensors) -> Tensors:
    """Remove the patient statistics from a linear classifier: drop its L-BFGS state, and round its feature statistics.

    The tensors of any other model are returned unchanged.
    """
    if has_solver(tensors):
        tensors = {name: values for name, values in tensors.items() if not name.startswith(SOLVER)}
    return with_rounded_statistics(tensors)


def header_of_copy(tensors: Tensors, original: str) -> dict[str, str]:
    """Return the safetensors metadata for a model without its patient statistics: its checksum and `original`.

    `original` is the SHA-256 of the model from which the statistics were removed.
    """
    return {_ORIGINAL: original, _CHECKSUM: digest_tensors(tensors)}


def original_digest(weights: Path) -> str | None:
    """Return the SHA-256 of the model from which a weights file was made by removing its patient statistics.

    Return None for any other file, or a damaged one. This detects damage and a mix-up. It cannot detect a forgery,
    because whoever writes a file writes its header.
    """
    try:
        model = TensorFile(weights)
    except (OSError, RefusedError):
        return None
    metadata = model.layout.metadata
    is_intact = _CHECKSUM in metadata and metadata[_CHECKSUM] == digest_tensors(model.tensors())
    return metadata.get(_ORIGINAL) if is_intact else None


def digests_of_copies(store: Path) -> dict[str, str]:
    """Map the SHA-256 of each linear head in a site's model store to that of its version without patient statistics."""
    found = {}
    for receipt in list_models(store).models:
        with suppress(OSError, RefusedError):
            model = TensorFile(store / receipt.plan_digest / MODEL)
            if has_solver(model.layout.offsets):
                copy = stripped_head(model.tensors())
                found[receipt.model.sha256] = digest_tensors(copy, header_of_copy(copy, receipt.model.sha256))
    return found
