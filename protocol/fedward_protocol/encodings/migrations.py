"""Read updates in bf16, int8 and sparse as the first release stored them in an open round.

They are safetensors files. In int8, the model's tensor `w` is `value:w` and `scale:w`; in sparse, `value:w` and
`index:w`.
"""

from __future__ import annotations

import math
from pathlib import Path
from typing import Annotated, Any, Literal

import numpy as np
from numpy.typing import NDArray
from pydantic import BaseModel, Field, TypeAdapter, ValidationError

from fedward_protocol.encodings.numbers import from_bf16, from_int8
from fedward_protocol.plan import Encoding
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import BLOCK, Layout, TensorSpec, Values, header_nbytes

ENCODINGS: tuple[Encoding, ...] = ("bf16", "int8", "sparse")

_GROUP = 4096
_TYPES = {"BF16": "<u2", "I8": "i1", "U32": "<u4", "F32": "<f4"}

_Natural = Annotated[int, Field(ge=0, lt=2**48)]


class _Entry(BaseModel):
    dtype: Literal["BF16", "I8", "U32", "F32"]
    shape: Annotated[tuple[_Natural, ...], Field(max_length=64)]
    data_offsets: tuple[_Natural, _Natural]


_HEADER = TypeAdapter(dict[str, _Entry | dict[str, str]])


def has_encoding(path: Path, encoding: Encoding) -> bool:
    """Return whether a file is an update that Fedward's first release wrote in `encoding`: bf16, int8 or sparse."""
    beginning = f'{{"__metadata__":{{"fedward.encoding":"{encoding}"'.encode()
    with path.open("rb") as file:
        file.seek(8)
        return encoding in ENCODINGS and file.read(len(beginning)) == beginning


def largest_nbytes(model: Layout, encoding: Encoding) -> int:
    """Return an upper bound on the bytes of an update in the first release's format."""
    headers = 4 * len(model.header) + 64  # two longer entries for each tensor, and the encoding's name
    return headers + sum(spec.size for spec in model.specs) * (8 if encoding == "sparse" else 2)


class FirstReleaseUpdate:
    """Reads an update file in the bf16, int8 or sparse format of Fedward's first release, block by block.

    The file is memory-mapped. It is checked against the model's tensors, because its sender is not trusted.

    Raises:
        RefusedError: MALFORMED or WRONG_SHAPE.
    """

    def __init__(self, path: Path, model: Layout, encoding: Encoding) -> None:
        self._encoding = encoding
        self._arrays: dict[str, NDArray[Any]] = {}
        contents = np.asarray(np.memmap(path, np.uint8, "r"))
        border = header_nbytes(contents[:8].tobytes())
        try:
            header = _HEADER.validate_json(contents[8:border].tobytes())
        except ValidationError as error:
            raise RefusedError(Reason.MALFORMED, "the safetensors header cannot be read") from error
        self._entries = {name: entry for name, entry in header.items() if isinstance(entry, _Entry)}
        self._data = contents[border:]
        for spec in model.specs:
            self._take_tensor(spec)
        if self._entries:
            raise RefusedError(Reason.WRONG_SHAPE, f"at {min(self._entries)[:80]!r}")

    def _take_tensor(self, spec: TensorSpec) -> None:
        if self._encoding == "bf16":
            self._take(spec.name, "BF16", spec.shape)
        elif self._encoding == "int8":
            self._take(f"value:{spec.name}", "I8", spec.shape)
            self._take(f"scale:{spec.name}", "F32", (-(-spec.size // _GROUP),))
        else:
            places = self._take(f"index:{spec.name}", "U32", None)
            self._take(f"value:{spec.name}", "F32", places.shape)
            for start in range(0, places.size, BLOCK):
                part = places[start : start + BLOCK + 1]
                if (part[1:] <= part[:-1]).any() or int(part[-1]) >= spec.size:
                    raise RefusedError(Reason.MALFORMED, f"indices of {spec.name[:80]!r} do not rise, or lie outside")

    def _take(self, name: str, dtype: str, shape: tuple[int, ...] | None) -> NDArray[Any]:
        entry = self._entries.pop(name, None)
        if entry is None or entry.dtype != dtype or shape not in (None, entry.shape):
            raise RefusedError(Reason.WRONG_SHAPE, f"at {name[:80]!r}")
        data = self._data[slice(*entry.data_offsets)]
        if data.size != math.prod(entry.shape) * np.dtype(_TYPES[dtype]).itemsize:
            raise RefusedError(Reason.MALFORMED, f"tensor {name[:80]!r} has a wrong size")
        self._arrays[name] = data.view(_TYPES[dtype])
        return self._arrays[name]

    def read(self, name: str, start: int, stop: int) -> Values:
        """Return the flat elements start…stop of a tensor as fp32."""
        if self._encoding == "bf16":
            return from_bf16(self._arrays[name][start:stop])
        stored = self._arrays[f"value:{name}"]
        if self._encoding == "int8":
            return from_int8(stored, self._arrays[f"scale:{name}"], _GROUP, start, stop)
        places = self._arrays[f"index:{name}"]
        first, last = np.searchsorted(places, np.array([start, stop], np.uint32))  # another type would copy them all
        values = np.zeros(stop - start, np.float32)
        values[places[first:last] - np.uint32(start)] = stored[first:last]
        return values
