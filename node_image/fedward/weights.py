"""Read pretrained weights, which have more element types than the files that a federation exchanges."""

from __future__ import annotations

import pickle
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward.models import as_integers
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import Layout, Values, read_tensors

_FLOATS = {"F16": "<f2", "F32": "<f4", "F64": "<f8"}
_INTEGERS = {"BOOL": "?", "I8": "i1", "I16": "<i2", "I32": "<i4", "I64": "<i8"}
_INTEGERS |= {"U8": "u1", "U16": "<u2", "U32": "<u4", "U64": "<u8"}
_SAVE_AGAIN = "write it with torch.save(model.state_dict(), FILE) or safetensors.torch.save_file"
_STATE_KEYS = ("state_dict", "model_state_dict", "model", "network_weights", "network", "net")
"""Where checkpoints of Lightning, MONAI, nnU-Net and PyTorch's tutorials have the weights."""
_NUMPY_GLOBALS = (
    "numpy.dtype",
    "numpy.ndarray",
    "numpy._core.multiarray.scalar",
    "numpy._core.multiarray._reconstruct",
    "numpy.core.multiarray.scalar",
    "numpy.core.multiarray._reconstruct",
)
"""What a pickle names for NumPy's numbers and arrays, in NumPy 2 and in NumPy 1."""


def read_weights(path: Path) -> dict[str, Values]:
    """Read the floating-point tensors of a safetensors or PyTorch file as float32; skip integer and boolean ones.

    Raises:
        RefusedError: MALFORMED if the file cannot be read as weights.
    """
    if _is_pytorch(path):
        return _read_pytorch(path)
    with suppress(RefusedError):
        return read_tensors(path)
    return {
        name: _as_float32(name, tensor["dtype"], tensor["data"]).reshape(tensor["shape"])
        for name, tensor in _load_safetensors(path)
        if tensor["dtype"] not in _INTEGERS
    }


def read_integers(path: Path) -> dict[str, NDArray[Any]]:
    """Read the integer and boolean tensors, which `read_weights` skips.

    Raises:
        RefusedError: MALFORMED if the file cannot be read as weights.
    """
    if _is_pytorch(path):
        tensors = _load_pytorch(path)
        return {name: as_integers(tensor) for name, tensor in tensors.items() if not tensor.is_floating_point()}
    with suppress(RefusedError):
        Layout.read(path)  # it accepts only floating-point tensors
        return {}
    return {
        name: np.frombuffer(tensor["data"], _INTEGERS[tensor["dtype"]]).reshape(tensor["shape"])
        for name, tensor in _load_safetensors(path)
        if tensor["dtype"] in _INTEGERS
    }


def read_nnunet_description(path: Path) -> Mapping[str, Any]:
    """Return the dataset.json with which nnU-Net has trained a checkpoint; it is empty for any other file."""
    if not _is_pytorch(path):
        return {}
    found = _load_checkpoint(path)
    for key in ("init_args", "dataset_json"):
        found = found.get(key) if isinstance(found, Mapping) else None
    return found if isinstance(found, Mapping) else {}


def _load_safetensors(path: Path) -> list[tuple[str, dict[str, Any]]]:
    import safetensors  # a researcher's own image needs it only for other element types

    try:
        tensors = safetensors.deserialize(path.read_bytes())  # type: ignore[no-untyped-call]
    except safetensors.SafetensorError as error:
        detail = f"model.initial is neither a safetensors file ({error}) nor a PyTorch checkpoint; {_SAVE_AGAIN}"
        raise RefusedError(Reason.MALFORMED, detail) from error
    return list(tensors)


def _as_float32(name: str, dtype: str, data: bytes) -> Values:
    if dtype == "BF16":  # the upper half of a float32; NumPy has no such type
        return (np.frombuffer(data, "<u2").astype(np.uint32) << 16).view(np.float32)
    if dtype not in _FLOATS:
        raise RefusedError(Reason.MALFORMED, f"{name} in model.initial is {dtype}; save the weights as float32")
    return np.frombuffer(data, _FLOATS[dtype]).astype(np.float32)


def without_wrapper(weights: dict[str, Values], names: Collection[str]) -> dict[str, Values]:
    """Strip a common prefix, such as DataParallel's `module.`, from the tensor names in `weights`.

    The weights are returned unchanged unless the stripped names are exactly the model's tensor names, `names`.
    """
    stripped = weights
    while stripped.keys() != set(names):
        prefixes = {name.partition(".")[0] for name in stripped}
        if len(prefixes) != 1 or not all("." in name for name in stripped):
            return weights
        stripped = {name.partition(".")[2]: values for name, values in stripped.items()}
    return stripped


def _is_pytorch(path: Path) -> bool:
    """Return whether a file begins like a PyTorch checkpoint, which is a zip archive or a pickle.

    The content must decide, because the file no longer has its original name.
    """
    with path.open("rb") as file:
        start = file.read(9)
    is_safetensors = start[8:] == b"{"
    return start.startswith((b"PK\x03\x04", b"\x80")) and not is_safetensors


def _read_pytorch(path: Path) -> dict[str, Values]:
    tensors = _load_pytorch(path)
    weights = {name: tensor.detach().float().numpy() for name, tensor in tensors.items() if tensor.is_floating_point()}
    if not weights:
        detail = f"model.initial has no weights, at its top or under one of {', '.join(_STATE_KEYS)}; {_SAVE_AGAIN}"
        raise RefusedError(Reason.MALFORMED, detail)
    return weights


def _load_pytorch(path: Path) -> dict[str, Any]:
    import torch

    return {str(name): value for name, value in _state_dict(_load_checkpoint(path)).items() if torch.is_tensor(value)}


def _load_checkpoint(path: Path) -> object:
    try:
        return _unpickle(path)
    except Exception as error:  # a damaged pickle raises almost any type
        detail = f"model.initial is damaged, or contains objects that could run code when loaded; {_SAVE_AGAIN}"
        raise RefusedError(Reason.MALFORMED, detail) from error


def _unpickle(path: Path) -> object:
    import torch

    with suppress(pickle.UnpicklingError), path.open("rb") as file:  # given a path, torch goes by its suffix
        return torch.load(file, map_location="cpu", weights_only=True)
    # Checkpoints such as nnU-Net's keep scores as NumPy values beside the weights.
    with torch.serialization.safe_globals([(_Skipped, name) for name in _NUMPY_GLOBALS]), path.open("rb") as file:
        return torch.load(file, map_location="cpu", weights_only=True)


class _Skipped:
    """Takes the place of NumPy's objects in a checkpoint, so that none of NumPy's code runs on the file's content."""

    def __init__(self, *_: object) -> None:
        pass

    def __setstate__(self, _: object) -> None:
        pass


def _state_dict(saved: object) -> Mapping[Any, Any]:
    if not isinstance(saved, Mapping):
        return {}
    return next((saved[key] for key in _STATE_KEYS if isinstance(saved.get(key), Mapping)), saved)
