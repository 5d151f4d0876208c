"""Packed files: a value for each element of a known model, where zeros and repeated blocks take no room.

The model's tensors are sorted by name and cut into blocks, which are numbered. A file has, in little-endian order:

    MAGIC, and the SHA-256 of the model's names and shapes
    records: the positions of a block's stored values, then these values; both padded to 8 bytes
    a table of four rows of uint64, with a column for each block that is not all zeros:
        the block's number (rising), its record's offset, the number of stored values, their precision
    the number of columns, uint64

A record that stores the whole block has no positions. Otherwise they are rising uint16 or a bitmap, whichever is
    shorter.
Equal blocks, such as those of tied tensors, share a record. The bytes depend on nothing but the values, so a file
reveals no more than they do.
"""

from __future__ import annotations

import functools
import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import IO

import numpy as np
from numpy.typing import NDArray

from fedward_protocol.encodings import numbers
from fedward_protocol.encodings.numbers import Bytes, Precision
from fedward_protocol.files import FileDigest
from fedward_protocol.normalisation import is_transferred_as_statistic
from fedward_protocol.plan import Encoding
from fedward_protocol.profiles import PROFILES
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import BlockSource, Layout, Values, blocks

MAGIC = b"FEDWARD1"
"""The first bytes of a packed file. No safetensors file begins so, because its header would be impossibly long."""

BLOCK = 1 << 16
"""The number of elements in a block. An index within a block then fits into 16 bits."""

_WORD = 8
_ROWS = 4
_PREFIX = len(MAGIC) + 32
_PRECISIONS = {"fp16": Precision.FP16, "bf16": Precision.BF16, "int8": Precision.INT8}


@dataclass(frozen=True, slots=True)
class _Grid:
    """The division of a model's tensors into numbered blocks, as packed files store them.

    `blocks` has each block's (tensor name, start, stop), and `first` the number of each tensor's first block. `prefix`
    has the bytes with which a packed file of this model begins.
    """

    blocks: tuple[tuple[str, int, int], ...]
    first: Mapping[str, int]
    prefix: bytes


@functools.lru_cache(maxsize=4)  # the updates of all sites share one
def _grid(model: Layout) -> _Grid:
    ordered = model.encoded("fp32")
    ranges = tuple(blocks(ordered, BLOCK))
    first = {name: number for number, (name, start, _) in enumerate(ranges) if start == 0}
    shapes = json.dumps([(spec.name, spec.shape) for spec in ordered.specs])
    return _Grid(ranges, first, MAGIC + hashlib.sha256(shapes.encode()).digest())


def precision_of(encoding: Encoding, name: str = "") -> Precision:
    """Return the precision in which an encoding stores a tensor."""
    if encoding in ("bf16", "int8") and is_transferred_as_statistic(name):  # rounding could make a variance negative
        return Precision.FP32
    if name in PROFILES:  # a variance is a small difference of their values
        return Precision.FP32
    return _PRECISIONS.get(encoding, Precision.FP32)


def record_nbytes(size: int, count: int, precision: Precision) -> int:
    """Return the bytes that a block of `size` values takes in a packed file, if `count` of them are stored."""
    return _padded(_places_nbytes(size, count)) + _padded(precision.nbytes(count))


def largest_nbytes(model: Layout) -> int:
    """Return an upper bound on the bytes of a packed file of the model."""
    count = sum(-(-spec.size // BLOCK) for spec in model.specs)
    values = sum(_padded(4 * spec.size) for spec in model.specs)
    return _PREFIX + values + count * _ROWS * _WORD + _WORD


def _padded(nbytes: int) -> int:
    return nbytes + -nbytes % _WORD


def _has_bitmap(size: int, count: int) -> bool:
    return 16 * count > size


def _places_nbytes(size: int, count: int) -> int:
    if count == size:
        return 0
    return -(-size // 8) if _has_bitmap(size, count) else 2 * count


def is_packed(path: Path) -> bool:
    """Return whether a file begins as a packed one."""
    with path.open("rb") as file:
        return file.read(len(MAGIC)) == MAGIC


def write_packed(file: IO[bytes], source: BlockSource, model: Layout, encoding: Encoding) -> FileDigest:
    """Write a packed file. Blocks of `source` may be read twice; with fp32 every bit is kept, even of a NaN."""
    grid = _grid(model)
    output = _Output(file)
    output.write(np.frombuffer(grid.prefix, np.uint8))
    columns = []
    written: dict[int, tuple[int, int]] = {}  # a block's number and offset, by a hash of some of its values

    def read_bits(number: int) -> NDArray[np.uint32]:
        return np.ascontiguousarray(source.read(*grid.blocks[number]), np.float32).view(np.uint32)

    for number, (name, _, _) in enumerate(grid.blocks):
        bits = read_bits(number)
        if not bits.any():
            continue
        precision = precision_of(encoding, name)
        places, stored = _select(bits, precision)
        key = _sample_hash(stored, precision)
        twin, offset = written.get(key, (None, 0))
        if twin is None or not np.array_equal(bits, read_bits(twin)):
            offset = output.nbytes
            written[key] = (number, offset)
            output.write(places)
            output.write(numbers.encode(stored.view(np.float32), precision))
        columns.append((number, offset, stored.size, precision))
    output.write(np.array(columns, "<u8").T.ravel().view(np.uint8))
    output.write(np.array([len(columns)], "<u8").view(np.uint8))
    return FileDigest(output.sha256.digest(), output.nbytes)


def _select(bits: NDArray[np.uint32], precision: Precision) -> tuple[Bytes, NDArray[np.uint32]]:
    """Return the encoded indices and the values to store for a block. Zeros are left out if that saves bytes."""
    size = bits.size
    count = int(np.count_nonzero(bits))
    if record_nbytes(size, count, precision) >= record_nbytes(size, size, precision):
        return np.empty(0, np.uint8), bits
    is_stored = bits != 0
    if _has_bitmap(size, count):
        return np.packbits(is_stored), bits[is_stored]
    return np.flatnonzero(is_stored).astype("<u2").view(np.uint8), bits[is_stored]


def _sample_hash(stored: NDArray[np.uint32], precision: Precision) -> int:
    sample = stored[:: stored.size // 64 + 1].tobytes()
    return int.from_bytes(hashlib.sha256(bytes([precision]) + sample).digest())


class _Output:
    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self.sha256 = hashlib.sha256()
        self.nbytes = 0

    def write(self, data: Bytes) -> None:
        for part in (data.data, bytes(-data.size % _WORD)):
            self.sha256.update(part)
            self.nbytes += self._file.write(part)


@dataclass(frozen=True, slots=True)
class _Record:
    """One block of a packed file: `count` of its `size` values are stored in `data`, and the others are zero."""

    size: int
    count: int
    precision: Precision
    places: Bytes
    data: Bytes

    def has_valid_places(self) -> bool:
        if self.count == self.size:
            return True
        if _has_bitmap(self.size, self.count):
            return bool(np.count_nonzero(np.unpackbits(self.places, count=self.size)) == self.count)
        places = self.places.view("<u2")
        return bool((places[1:] > places[:-1]).all()) and int(places[-1]) < self.size

    def read(self, start: int, stop: int) -> Values:
        if self.count == self.size:
            return numbers.decode(self.data, self.precision, self.count, start, stop)
        if _has_bitmap(self.size, self.count):
            is_stored = np.unpackbits(self.places, count=stop).view(np.bool_)
            first = int(np.count_nonzero(is_stored[:start]))
            places = np.flatnonzero(is_stored[start:])
        else:
            listed = self.places.view("<u2").astype(np.intp)
            first, last = np.searchsorted(listed, (start, stop)).tolist()
            places = listed[first:last] - start
        values = np.zeros(stop - start, np.float32)
        values[places] = numbers.decode(self.data, self.precision, self.count, first, first + places.size)
        return values


class PackedFile:
    """A memory-mapped reader of a file in this module's sparse format. It checks the file, whose sender is untrusted.

    Raises:
        RefusedError: MALFORMED; WRONG_SHAPE, it belongs to another model.
        OSError: the file cannot be read.
    """

    def __init__(self, path: Path, model: Layout) -> None:
        self._grid = _grid(model)
        nbytes = path.stat().st_size
        if nbytes < _PREFIX + _WORD or nbytes % _WORD:
            raise _malformed("it is cut off")
        contents = np.asarray(np.memmap(path, np.uint8, "r"))
        if contents[:_PREFIX].tobytes() != self._grid.prefix:
            raise RefusedError(Reason.WRONG_SHAPE, "it was packed for a model with other names or shapes")
        columns = int(contents[-_WORD:].view("<u8")[0])
        table_offset = nbytes - _WORD - columns * _ROWS * _WORD
        if table_offset < _PREFIX or columns > len(self._grid.blocks):
            raise _malformed("its table is too long")
        self._records = contents[:table_offset]
        self._table = contents[table_offset:-_WORD].view("<u8").reshape(_ROWS, columns)
        self._check()

    def _check(self) -> None:
        listed = self._table[0]
        if (listed[1:] <= listed[:-1]).any() or (listed >= len(self._grid.blocks)).any():
            raise _malformed("its blocks are out of order, or not the model's")
        end = _PREFIX
        for column in range(listed.size):
            number, offset, count, precision = self._table[:, column].tolist()
            name, start, stop = self._grid.blocks[number]
            if precision >= len(Precision) or not 0 < count <= stop - start:
                raise _malformed(f"a block of {name[:80]!r} has an unknown precision or a wrong number of values")
            is_placed = _PREFIX <= offset <= end and offset % _WORD == 0
            end = max(end, offset + record_nbytes(stop - start, count, Precision(precision)))
            if not is_placed or end > self._records.size:
                raise _malformed(f"a block of {name[:80]!r} has a wrong offset")
            if not self._record(column).has_valid_places():
                raise _malformed(f"a block of {name[:80]!r} has wrong places")
        if end != self._records.size:
            raise _malformed("it has bytes that belong to no block")

    def _record(self, column: int) -> _Record:
        number, offset, count, code = self._table[:, column].tolist()
        _, start, stop = self._grid.blocks[number]
        precision = Precision(code)
        places = self._records[offset:][: _places_nbytes(stop - start, count)]
        data = self._records[offset + _padded(places.size) :][: precision.nbytes(count)]
        return _Record(stop - start, count, precision, places, data)

    def read(self, name: str, start: int, stop: int) -> Values:
        """Return the flat elements start…stop of a tensor as fp32, possibly as a read-only view."""
        if start == stop:
            return np.zeros(0, np.float32)
        parts = []
        for border in range(start - start % BLOCK, stop, BLOCK):
            number = self._grid.first[name] + border // BLOCK
            parts.append(self._read_block(number, max(start - border, 0), min(stop - border, BLOCK)))
        return parts[0] if len(parts) == 1 else np.concatenate(parts)

    def _read_block(self, number: int, start: int, stop: int) -> Values:
        listed = self._table[0]
        column = int(listed.searchsorted(np.uint64(number)))
        if column == listed.size or listed[column] != number:
            return np.zeros(stop - start, np.float32)
        return self._record(column).read(start, stop)


def _malformed(problem: str) -> RefusedError:
    return RefusedError(Reason.MALFORMED, f"the packed file cannot be read: {problem}")
