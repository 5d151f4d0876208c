"""Tensors in safetensors files: read and written block by block, sent in chunks.

The files are ordinary safetensors files. The `safetensors` package writes only whole tensors, but an aggregator's
memory must depend on neither the size of the model nor the number of sites.
"""

from __future__ import annotations

import hashlib
import json
import math
import os
import struct
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from itertools import accumulate
from pathlib import Path
from types import MappingProxyType
from typing import IO, Annotated, Literal, Protocol

import numpy as np
import zstandard
from numpy.typing import NDArray
from pydantic import BaseModel, ConfigDict, Field, TypeAdapter, ValidationError

from fedward_protocol.files import FileDigest, refusing_when_full, replacing
from fedward_protocol.plan import Encoding
from fedward_protocol.profiles import COVARIANCE_PROFILE_LENGTH, SCAN_PROFILE, SCAN_PROFILE_LENGTH
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb

BLOCK = 262_144
"""Elements in a block: 1 MiB of fp32, which stays in a core's cache."""

MAX_HEADER = 8 << 20
"""The largest accepted safetensors header in bytes, which is enough for some 60,000 tensors."""

LARGEST_COMPONENT_VOTES = "largest_component_votes"
"""The tensor in which sites vote, for each region, on keeping only the largest connected component of predictions."""
LEAST_MAJORITY = 1e-3
"""The sites' mean vote counts as a majority above this value. It is not 0, because a tie leaves rounding errors."""

Values = NDArray[np.float32]
Dtype = Literal["F32", "F16"]

_NUMPY_TYPES: Mapping[Dtype, np.dtype[np.floating]] = MappingProxyType({"F32": np.dtype("<f4"), "F16": np.dtype("<f2")})
_DTYPES: Mapping[Encoding, Dtype] = MappingProxyType({"fp32": "F32", "fp16": "F16"})


@dataclass(frozen=True, slots=True)
class TensorSpec:
    """A tensor's name, element type (as safetensors calls it) and shape."""

    name: str
    dtype: Dtype
    shape: tuple[int, ...]

    @property
    def size(self) -> int:
        """Number of elements."""
        return math.prod(self.shape)

    @property
    def nbytes(self) -> int:
        """Number of bytes."""
        return self.size * _NUMPY_TYPES[self.dtype].itemsize


class _Entry(BaseModel):
    """A tensor in the header's JSON."""

    model_config = ConfigDict(extra="forbid")

    dtype: Dtype
    shape: Annotated[tuple[Annotated[int, Field(ge=0, lt=2**48)], ...], Field(max_length=64)]
    data_offsets: tuple[int, int]


_HEADER = TypeAdapter(dict[str, _Entry | dict[str, str]])


@dataclass(frozen=True)
class Layout:
    """A safetensors header.

    Attributes:
        specs: the tensors, in the file's order.
        header: all bytes before the first tensor's.
    """

    specs: tuple[TensorSpec, ...]
    header: bytes

    @classmethod
    def of(cls, specs: Iterable[TensorSpec], metadata: Mapping[str, str] | None = None) -> Layout:
        """Lay tensors out as the safetensors package does; the same tensors always give the same bytes."""
        ordered = sorted(specs, key=lambda spec: (spec.dtype == "F16", spec.name))
        ends = list(accumulate((spec.nbytes for spec in ordered), initial=0))
        document: dict[str, object] = {"__metadata__": dict(metadata)} if metadata else {}
        document |= {
            spec.name: {"dtype": spec.dtype, "shape": spec.shape, "data_offsets": (start, start + spec.nbytes)}
            for spec, start in zip(ordered, ends, strict=False)
        }
        text = json.dumps(document, separators=(",", ":"), ensure_ascii=False).encode()
        text += b" " * (-len(text) % 8)
        return cls(tuple(ordered), struct.pack("<Q", len(text)) + text)

    @classmethod
    def parse(cls, prefix: bytes) -> Layout:
        """Read the header at the beginning of `prefix`.

        Raises:
            RefusedError: MALFORMED.
        """
        header = prefix[: header_nbytes(prefix)]
        if len(header) < header_nbytes(prefix):
            raise RefusedError(Reason.MALFORMED, "the safetensors header is cut off")
        try:
            document = _HEADER.validate_json(header[8:])
        except ValidationError as error:
            first = error.errors()[0]
            detail = f"{'.'.join(map(str, first['loc']))[:80]!r}: {first['msg']}"
            raise RefusedError(Reason.MALFORMED, f"the safetensors header cannot be read: {detail}") from error
        found = [(name, entry) for name, entry in document.items() if isinstance(entry, _Entry)]
        entries = sorted(found, key=lambda each: each[1].data_offsets)
        end = 0
        specs = tuple(TensorSpec(name, entry.dtype, entry.shape) for name, entry in entries)
        for spec, (_, entry) in zip(specs, entries, strict=True):
            if entry.data_offsets != (end, end + spec.nbytes):
                raise RefusedError(Reason.MALFORMED, f"tensor {spec.name[:80]!r} overlaps another or has a wrong size")
            if math.prod(filter(None, spec.shape)) >= 2**60:  # NumPy refuses this even for an empty tensor
                raise RefusedError(Reason.MALFORMED, f"tensor {spec.name[:80]!r} has an impossible shape")
            end += spec.nbytes
        return cls(specs, header)

    @classmethod
    def read(cls, path: Path) -> Layout:
        """Read the header of a file, whose length must fit.

        Raises:
            RefusedError: MALFORMED.
            OSError: the file cannot be read.
        """
        with path.open("rb") as file:
            prefix = file.read(8)
            layout = cls.parse(prefix + file.read(header_nbytes(prefix) - 8))
            if file.seek(0, os.SEEK_END) != layout.nbytes:
                raise RefusedError(
                    Reason.MALFORMED, f"the file holds {file.tell()} bytes, its header describes {layout.nbytes}"
                )
        return layout

    @cached_property
    def offsets(self) -> Mapping[str, int]:
        """Where in the file each tensor begins."""
        starts = accumulate((spec.nbytes for spec in self.specs), initial=len(self.header))
        return dict(zip((spec.name for spec in self.specs), starts, strict=False))

    @cached_property
    def nbytes(self) -> int:
        """Length of the whole file."""
        return len(self.header) + sum(spec.nbytes for spec in self.specs)

    @cached_property
    def _by_name(self) -> Mapping[str, TensorSpec]:
        return {spec.name: spec for spec in self.specs}

    @cached_property
    def update_layouts(self) -> tuple[Layout, ...]:
        """The safetensors headers that a valid update of this model may have, in fp32 and in fp16."""
        return tuple(lay_out(self, each) for lay_out in (Layout.encoded, _with_named_encoding) for each in _DTYPES)

    @property
    def metadata(self) -> Mapping[str, str]:
        """The header's free text by key."""
        found = _HEADER.validate_json(self.header[8:]).get("__metadata__")
        return found if isinstance(found, dict) else {}

    @property
    def has_room_for_covariance(self) -> bool:
        """Whether the model has a tensor sized for a covariance matrix of its training scans, as in version 0.5."""
        return SCAN_PROFILE in self.offsets and self.spec(SCAN_PROFILE).size == COVARIANCE_PROFILE_LENGTH

    def spec(self, name: str) -> TensorSpec:
        """Return the tensor of that name; KeyError when there is none."""
        return self._by_name[name]

    def encoded(self, encoding: Encoding) -> Layout:
        """Return the layout of an update of this model: a safetensors file with the same tensors in fp32 or fp16."""
        return Layout.of(TensorSpec(spec.name, _DTYPES[encoding], spec.shape) for spec in self.specs)


def header_nbytes(prefix: bytes) -> int:
    """Return the length of a header, given the first 8 bytes of a file.

    Raises:
        RefusedError: MALFORMED.
    """
    length = struct.unpack_from("<Q", prefix)[0] if len(prefix) >= 8 else MAX_HEADER + 1
    if length > MAX_HEADER:
        raise RefusedError(Reason.MALFORMED, "it does not begin with a safetensors header")
    return 8 + int(length)


def blocks(layout: Layout, size: int = BLOCK) -> Iterator[tuple[str, int, int]]:
    """Yield (name, start, stop) over all elements, at most `size` at a time, in the file's order."""
    for spec in layout.specs:
        for start in range(0, spec.size, size):
            yield spec.name, start, min(start + size, spec.size)


class BlockSource(Protocol):
    """An object from which any range of a tensor's elements can be read, without loading the whole tensor."""

    def read(self, name: str, start: int, stop: int) -> Values:
        """Return the flat elements start…stop of the tensor `name`, as fp32."""
        ...


class TensorFile:
    """A safetensors file, memory-mapped and read-only; arrays that were read stay valid.

    Raises:
        RefusedError: MALFORMED.
        OSError: the file cannot be read.
    """

    def __init__(self, path: Path) -> None:
        self.layout = Layout.read(path)
        self._contents = np.asarray(np.memmap(path, np.uint8, "r"))

    def read(self, name: str, start: int = 0, stop: int | None = None) -> Values:
        """Return the flat elements start…stop as fp32: a read-only view where they are stored as fp32."""
        spec, offset = self.layout.spec(name), self.layout.offsets[name]
        stored = self._contents[offset : offset + spec.nbytes].view(_NUMPY_TYPES[spec.dtype])
        return stored[start:stop].astype(np.float32, copy=False)

    def tensors(self) -> dict[str, Values]:
        """Return all tensors by name, as fp32 in their own shapes. Those stored as fp32 are read-only views."""
        return {spec.name: self.read(spec.name).reshape(spec.shape) for spec in self.layout.specs}


class TensorWriter:
    """Writes a safetensors file piece by piece, in the order of its header. `writing` creates one."""

    def __init__(self, file: IO[bytes], layout: Layout) -> None:
        self._file, self._layout, self._hash = file, layout, hashlib.sha256(layout.header)
        self._types = {_NUMPY_TYPES[spec.dtype] for spec in layout.specs}
        self._nbytes = file.write(layout.header)

    def write(self, values: Values) -> None:
        """Write the next elements. What does not fit into fp16 becomes infinity, which every receiver refuses."""
        (dtype,) = self._types
        with np.errstate(over="ignore", under="ignore"):
            data = np.ascontiguousarray(values.reshape(-1), dtype).view(np.uint8).data
        self._hash.update(data)
        self._nbytes += self._file.write(data)

    def digest(self) -> FileDigest:
        """Return the digest of the whole file."""
        if self._nbytes != self._layout.nbytes:
            raise ValueError(f"{self._nbytes} of {self._layout.nbytes} bytes were written")
        return FileDigest(self._hash.digest(), self._nbytes)


@contextmanager
def writing(path: Path, layout: Layout) -> Iterator[TensorWriter]:
    """Write a safetensors file of one element type, which replaces `path` at the end of the block.

    Raises:
        RefusedError: STORAGE_FULL; nothing has changed then.
    """
    with refusing_when_full(), replacing(path) as file:
        writer = TensorWriter(file, layout)
        yield writer
        writer.digest()  # refuses an incomplete file


def write_tensors(path: Path, tensors: Mapping[str, Values], metadata: Mapping[str, str] | None = None) -> FileDigest:
    """Write whole fp32 tensors.

    Raises:
        RefusedError: STORAGE_FULL.
    """
    layout = _layout_of(tensors, metadata)
    with writing(path, layout) as writer:
        for spec in layout.specs:
            writer.write(np.asarray(tensors[spec.name]))
    return writer.digest()


def digest_tensors(tensors: Mapping[str, Values], metadata: Mapping[str, str] | None = None) -> str:
    """Return the hexadecimal SHA-256 of the file that `write_tensors` would write."""
    layout = _layout_of(tensors, metadata)
    hashed = hashlib.sha256(layout.header)
    for spec in layout.specs:
        hashed.update(np.asarray(tensors[spec.name], _NUMPY_TYPES["F32"]).tobytes())
    return hashed.hexdigest()


def _layout_of(tensors: Mapping[str, Values], metadata: Mapping[str, str] | None) -> Layout:
    return Layout.of((TensorSpec(name, "F32", np.shape(values)) for name, values in tensors.items()), metadata)


def read_tensors(path: Path) -> dict[str, Values]:
    """Read whole tensors as fp32 copies.

    Raises:
        RefusedError: MALFORMED.
    """
    return {name: values.copy() for name, values in TensorFile(path).tensors().items()}


def has_covariance(tensors: Mapping[str, NDArray[np.floating]]) -> bool:
    """Return whether a model holds a covariance matrix of its training scans, which reveals whose scans they were."""
    return SCAN_PROFILE in tensors and bool(tensors[SCAN_PROFILE][SCAN_PROFILE_LENGTH:].any())


def write_update(file: IO[bytes], source: BlockSource, model: Layout, encoding: Encoding) -> FileDigest:
    """Write an update of `model`; each block of `source` is read once, and the same values give the same bytes."""
    layout = model.encoded(encoding)
    writer = TensorWriter(file, layout)
    for name, start, stop in blocks(layout):
        writer.write(source.read(name, start, stop))
    return writer.digest()


def largest_update_nbytes(model: Layout) -> int:
    """Return an upper bound on the bytes of an update of `model` as a safetensors file."""
    return max(layout.nbytes for layout in model.update_layouts)


def _with_named_encoding(model: Layout, encoding: Encoding) -> Layout:
    """Return the layout of an update whose header names its encoding, as sites of the first release send it."""
    specs = (TensorSpec(spec.name, _DTYPES[encoding], spec.shape) for spec in model.specs)
    return Layout.of(specs, {"fedward.encoding": encoding})


def open_update(path: Path, model: Layout) -> TensorFile:
    """Open an update from an untrusted sender, and check that it fits the model.

    Raises:
        RefusedError: TOO_LARGE, MALFORMED or WRONG_SHAPE: names, shapes or types are not the model's.
        OSError: the file cannot be read.
    """
    if path.stat().st_size > largest_update_nbytes(model):
        raise RefusedError(Reason.TOO_LARGE)
    update = TensorFile(path)
    if all(update.layout.header != layout.header for layout in model.update_layouts):
        shapes = {(spec.name, spec.shape) for spec in update.layout.specs}
        odd = min(shapes ^ {(spec.name, spec.shape) for spec in model.specs}, default=("the header", ()))
        raise RefusedError(Reason.WRONG_SHAPE, f"at {odd[0][:80]!r}")
    return update


def check_finite(update: TensorFile) -> None:
    """Refuse an update that contains NaN or infinity.

    Raises:
        RefusedError: NOT_FINITE.
    """
    for name, start, stop in blocks(update.layout):
        if not np.isfinite(update.read(name, start, stop)).all():
            raise RefusedError(Reason.NOT_FINITE, f"in tensor {name[:80]!r}")


CHUNK = 1 << 20
"""The number of a file's bytes in each chunk of a transfer. The last chunk may be shorter."""

Compression = Literal["none", "zstd"]


def read_chunks(file: IO[bytes], offset: int, compression: Compression) -> Iterator[bytes]:
    """Yield the rest of a file from `offset` on as serialised `Chunk` messages."""
    file.seek(offset)
    while data := file.read(CHUNK):
        yield pack_chunk(offset, data, compression)
        offset += len(data)


def pack_chunk(offset: int, data: bytes, compression: Compression) -> bytes:
    """Serialise a `Chunk`; with zstd it is compressed where that makes it smaller."""
    # Level 1: weights hardly shrink further, and the processor is the bottleneck.
    packed = zstandard.compress(data, 1) if compression == "zstd" else data
    if len(packed) < len(data):
        return _append(pb.Chunk(offset=offset, compression="zstd").SerializeToString(), packed)
    return _append(pb.Chunk(offset=offset).SerializeToString(), data)


def update_part(chunk: bytes) -> bytes:
    """Serialise an `UpdatePart` that contains a serialised `Chunk`."""
    return _append(b"", chunk)


def _append(message: bytes, data: bytes) -> bytes:
    """Append `data` to a serialised message as its protobuf field 2, which is `Chunk.data` or `UpdatePart.chunk`.

    For a whole chunk, this is ten times as fast as the protobuf library.
    """
    length = len(data)
    return b"".join((message, b"\x12", bytes((length & 127 | 128, length >> 7 & 127 | 128, length >> 14)), data))


def chunk_data(chunk: pb.Chunk) -> bytes:
    """Return the part of a file that a chunk carries, decompressed and at most `CHUNK` bytes long.

    Raises:
        RefusedError: MALFORMED.
    """
    data = chunk.data
    try:
        if chunk.compression == "zstd":
            # Checked first, because the library trusts the length that a frame claims.
            if zstandard.frame_content_size(data) > CHUNK:
                raise RefusedError(Reason.MALFORMED, f"a chunk holds more than {CHUNK} bytes")
            data = zstandard.ZstdDecompressor().decompress(data, max_output_size=CHUNK, allow_extra_data=False)
        elif chunk.compression:
            raise RefusedError(Reason.MALFORMED, f"unknown compression {chunk.compression[:40]!r}")
    except zstandard.ZstdError as error:
        raise RefusedError(Reason.MALFORMED, "a chunk cannot be decompressed") from error
    if len(data) > CHUNK:
        raise RefusedError(Reason.MALFORMED, f"a chunk holds more than {CHUNK} bytes")
    return data
