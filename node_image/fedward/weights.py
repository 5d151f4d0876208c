"""Read pretrained weights, which have more element types than the files that a federation exchanges."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import numpy as np

from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import Values, read_tensors

_FLOATS = {"F16": "<f2", "F32": "<f4", "F64": "<f8"}


def read_weights(path: Path) -> dict[str, Values]:
    """Return the floating-point tensors of a safetensors file as float32. Counters, indices and masks are left out.

    Raises:
        RefusedError: MALFORMED.
    """
    with suppress(RefusedError):
        return read_tensors(path)
    import safetensors  # a researcher's own image needs it only for other element types

    try:
        tensors = safetensors.deserialize(path.read_bytes())  # type: ignore[no-untyped-call]
    except safetensors.SafetensorError as error:
        detail = f"model.initial is no safetensors file ({error}); write it with safetensors.torch.save_file"
        raise RefusedError(Reason.MALFORMED, detail) from error
    return {
        name: _as_float32(name, tensor["dtype"], tensor["data"]).reshape(tensor["shape"])
        for name, tensor in tensors
        if not tensor["dtype"].startswith(("I", "U", "BOOL"))
    }


def _as_float32(name: str, dtype: str, data: bytes) -> Values:
    if dtype == "BF16":  # the upper half of a float32; NumPy has no such type
        return (np.frombuffer(data, "<u2").astype(np.uint32) << 16).view(np.float32)
    if dtype not in _FLOATS:
        raise RefusedError(Reason.MALFORMED, f"{name} in model.initial is {dtype}; save the weights as float32")
    return np.frombuffer(data, _FLOATS[dtype]).astype(np.float32)
