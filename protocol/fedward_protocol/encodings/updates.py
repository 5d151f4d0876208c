"""Compute, write, open and check the files in which sites send their updates.

A file has either Fedward's compact format, which omits zeros, or is a safetensors file.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import IO

import numpy as np

from fedward_protocol import tensors
from fedward_protocol.encodings import migrations, packed
from fedward_protocol.files import FileDigest
from fedward_protocol.plan import Encoding, Model
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import BlockSource, Layout, Values


@dataclass(frozen=True, slots=True)
class Difference:
    """The element-wise difference `after` - `before` of two models, computed block by block as it is read."""

    after: BlockSource
    before: BlockSource

    def read(self, name: str, start: int, stop: int) -> Values:
        """Return `after` minus `before` for the flattened elements from `start` to `stop` of the tensor `name`."""
        return self.after.read(name, start, stop) - self.before.read(name, start, stop)


@dataclass(frozen=True, slots=True)
class Without:
    """A view of an update in which the tensors in `names` are zeros. They are never read from `source`."""

    source: BlockSource
    names: Collection[str]

    def read(self, name: str, start: int, stop: int) -> Values:
        """Return the flattened elements from `start` to `stop` of the tensor `name`; zeros if it is in `names`."""
        return np.zeros(stop - start, np.float32) if name in self.names else self.source.read(name, start, stop)


def frozen_tensors(model: Layout, settings: Model) -> frozenset[str]:
    """Return the tensors that the plan's `model.trainable` leaves out."""
    if settings.trainable is None:
        return frozenset()
    return frozenset(model.offsets) - _matching(model, settings.trainable)


def unshared_tensors(model: Layout, settings: Model) -> frozenset[str]:
    """Return the names of the tensors that sites do not send: the frozen ones, and those that `model.local` keeps.

    They follow from the plan, so leaving them out reveals nothing.
    """
    return frozen_tensors(model, settings) | _matching(model, settings.local)


def _matching(model: Layout, patterns: Sequence[str]) -> frozenset[str]:
    return frozenset(spec.name for spec in model.specs if any(fnmatchcase(spec.name, each) for each in patterns))


def write_update(file: IO[bytes], source: BlockSource, model: Layout, encoding: Encoding, *, packs: bool) -> FileDigest:
    """Write an update to `file`, and return its digest.

    With `packs` it has the compact format that omits zeros. Otherwise it is a safetensors file in fp16 or fp32, for a
    receiver that cannot read the compact format.
    """
    if packs:
        return packed.write_packed(file, source, model, encoding)
    return tensors.write_update(file, source, model, "fp16" if encoding == "fp16" else "fp32")


def largest_update_nbytes(model: Layout, encoding: Encoding) -> int:
    """Return an upper bound on the bytes of an update in a job with this encoding."""
    earlier = migrations.largest_nbytes(model, encoding) if encoding in migrations.ENCODINGS else 0
    return max(tensors.largest_update_nbytes(model), packed.largest_nbytes(model), earlier)


def open_update(path: Path, model: Layout, encoding: Encoding) -> BlockSource:
    """Open an update from an untrusted sender in a job with this encoding, and check that it fits the model.

    Raises:
        RefusedError: TOO_LARGE, MALFORMED or WRONG_SHAPE.
        OSError: the file cannot be read.
    """
    if packed.is_packed(path):
        return packed.PackedFile(path, model)
    if migrations.has_encoding(path, encoding):
        return migrations.FirstReleaseUpdate(path, model, encoding)
    return tensors.open_update(path, model)


def check_finite(update: BlockSource, model: Layout) -> None:
    """Refuse an update that contains NaN or infinity.

    Raises:
        RefusedError: NOT_FINITE.
    """
    for name, start, stop in tensors.blocks(model, packed.BLOCK):
        if not np.isfinite(update.read(name, start, stop)).all():
            raise RefusedError(Reason.NOT_FINITE, f"in tensor {name[:80]!r}")
