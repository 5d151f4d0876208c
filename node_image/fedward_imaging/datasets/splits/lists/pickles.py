"""Read the lists of names in a pickle, such as nnU-Net's splits_final.pkl, without running anything that it names."""

from __future__ import annotations

import io
import pickle
import pickletools
from collections.abc import Iterator
from typing import Any


def read_pickled_lists(content: bytes) -> Any:
    """Return a pickle's dictionaries, lists, texts and numbers. A NumPy array of texts or integers becomes a list.

    Raises:
        ValueError: the pickle is damaged, or holds anything else.
    """
    try:
        # The unpickler allocates memory up to the highest index that the file gives.
        if any("PUT" in code.name and int(index or 0) > len(content) for code, index, _ in pickletools.genops(content)):
            raise pickle.UnpicklingError
        return _plain(_RecordingUnpickler(io.BytesIO(content)).load(), iter(range(len(content))))
    except Exception as error:  # a damaged file makes the library raise anything
        raise ValueError("the pickle holds more than lists of names") from error


class _Call(dict[Any, Any]):
    """The record of a call that a pickle asks for, and that is never made."""

    name = ""
    state: Any = None

    def __init__(self, *arguments: Any) -> None:
        self.arguments = arguments

    def __setstate__(self, state: Any) -> None:
        self.state = state


class _RecordingUnpickler(pickle.Unpickler):
    def find_class(self, _module: str, name: str, /) -> type:
        """Return a stand-in for every class and function, so that nothing is ever imported."""
        return type("Call", (_Call,), {"name": name})


def _plain(value: Any, budget: Iterator[int]) -> Any:
    next(budget)  # shared references could make a small file expand without limit
    if isinstance(value, _Call) and value.name not in ("OrderedDict", "defaultdict"):
        return _plain(_result_of(value), budget)
    if isinstance(value, dict):
        return {str(_plain(key, budget)): _plain(each, budget) for key, each in value.items()}
    if isinstance(value, list | tuple | set):
        return [_plain(each, budget) for each in value]
    return value


def _result_of(call: _Call) -> Any:
    if call.name == "_reconstruct":
        _version, _shape, dtype, _order, content = call.state
        return _items(dtype, content)
    if call.name == "_frombuffer":
        content, dtype, *_ = call.arguments
        return _items(dtype, content)
    if call.name == "scalar":
        return _items(*call.arguments)[0]
    raise pickle.UnpicklingError


def _items(dtype: _Call, content: Any) -> list[Any]:
    import numpy as np  # layouts are imported without image libraries

    if isinstance(content, list):
        return content
    if isinstance(content, _Call):  # protocol 2 stores bytes as text
        content = content.arguments[0].encode("latin-1")
    byte_order = dtype.state[1]
    code = dtype.arguments[0]
    if code[0] not in "USiu" or not code[1:].isdecimal() or byte_order not in ("<", ">", "|"):
        raise pickle.UnpicklingError
    return list(np.frombuffer(content, byte_order + code).astype(str).tolist())
