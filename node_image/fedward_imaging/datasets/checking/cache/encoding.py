"""Convert recorded values to JSON and back. Unlike a pickle, a record cannot make its reader run code."""

from __future__ import annotations

import base64
from functools import cache
from typing import Annotated, Any, TypeAlias

import numpy as np
from numpy.typing import NDArray
from pydantic import ConfigDict, GetPydanticSchema, TypeAdapter
from pydantic_core import core_schema

_EXACT = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64", ser_json_inf_nan="constants")


def _from_array(array: NDArray[Any]) -> tuple[str, tuple[int, ...], str]:
    return array.dtype.str, array.shape, base64.b64encode(array.tobytes()).decode()


def _to_array(stored: tuple[str, list[int], str]) -> NDArray[Any]:
    dtype, shape, values = stored
    return np.frombuffer(base64.b64decode(values), dtype).reshape(shape).copy()


def _array_schema(*_: object) -> core_schema.CoreSchema:
    serialization = core_schema.plain_serializer_function_ser_schema(_from_array)
    return core_schema.no_info_plain_validator_function(_to_array, serialization=serialization)


FloatArray: TypeAlias = Annotated[NDArray[np.float32], GetPydanticSchema(_array_schema)]
ByteArray: TypeAlias = Annotated[NDArray[np.uint8], GetPydanticSchema(_array_schema)]
"""The types of the arrays in a value that is recorded."""


def encode(kind: Any, value: object) -> bytes:
    """Return a value of the type `kind` as JSON."""
    return _adapter(kind).dump_json([value])


def decode(kind: Any, stored: bytes | str) -> Any:
    """Return the value that `encode` was given."""
    return _adapter(kind).validate_json(stored)[0]


@cache
def _adapter(kind: Any) -> TypeAdapter[list[Any]]:
    return TypeAdapter(list[kind], config=_EXACT)  # pydantic takes no settings for a bare dataclass
