"""Write and apply deltas, the files that turn one global model into the next, bit for bit.

The names in the code call a delta a "patch".

A lossless delta holds the XOR of the two models. In a job with the encoding bf16 or int8, a delta holds their rounded
difference, and the next model is defined as the result of applying it, at the hub as at the sites.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from fedward_protocol.encodings.packed import BLOCK, PackedFile, write_packed
from fedward_protocol.encodings.updates import Difference
from fedward_protocol.files import FileDigest, refusing_when_full, replacing
from fedward_protocol.plan import Encoding
from fedward_protocol.plan.transport import is_rounded
from fedward_protocol.tensors import TensorFile, Values, blocks, writing

MOST_CHANGED = 0.8
"""If a larger share of the model's values has changed, sites download the whole model instead of a lossless delta."""

_SAMPLE = 251
"""The number of values that are sampled from each tensor to estimate the size of a delta."""


def _xor(first: Values, second: Values) -> Values:
    return (first.view(np.uint32) ^ second.view(np.uint32)).view(np.float32)


@dataclass(frozen=True, slots=True)
class _ChangedBits:
    after: TensorFile
    before: TensorFile

    def read(self, name: str, start: int, stop: int) -> Values:
        return _xor(self.after.read(name, start, stop), self.before.read(name, start, stop))


def changed_share(before: TensorFile, after: TensorFile) -> float:
    """Estimate from a sample the share of values that differ between two models. Tied tensors count once."""
    changed = {}
    for spec in before.layout.specs:
        stride = spec.size // _SAMPLE | 1  # odd, so that it does not stay in one column
        sample = _xor(after.read(spec.name)[::stride], before.read(spec.name)[::stride]).view(np.uint32)
        changed[spec.size, sample.tobytes()] = spec.nbytes * np.count_nonzero(sample) / max(sample.size, 1)
    return float(sum(changed.values())) / max(sum(spec.nbytes for spec in before.layout.specs), 1)


def write_patch(path: Path, before: TensorFile, after: TensorFile, encoding: Encoding) -> FileDigest:
    """Write the delta from the model `before` to `after` durably to a file, and return the file's digest.

    The delta is the rounded difference if `encoding` is bf16 or int8, and otherwise the lossless XOR.

    Raises:
        RefusedError: STORAGE_FULL.
    """
    with refusing_when_full(), replacing(path) as file:
        if is_rounded(encoding):
            return write_packed(file, Difference(after, before), before.layout, encoding)
        return write_packed(file, _ChangedBits(after, before), before.layout, "fp32")


def apply_patches(base: Path, patches: Sequence[Path], out: Path, encoding: Encoding) -> FileDigest:
    """Apply the deltas of successive rounds to the model `base` in one pass, and write the result to `out`.

    Return the digest of `out`, which the caller must compare with that of the expected model.

    Raises:
        RefusedError: MALFORMED, WRONG_SHAPE or STORAGE_FULL.
        OSError: a file cannot be read.
    """
    model = TensorFile(base)
    opened = [PackedFile(path, model.layout) for path in patches]
    with writing(out, model.layout) as writer, np.errstate(all="ignore"):
        for block in blocks(model.layout, BLOCK):
            values = model.read(*block)
            for patch in opened:
                change = patch.read(*block)
                values = values + change if is_rounded(encoding) else _xor(values, change)
            writer.write(values)
    return writer.digest()
