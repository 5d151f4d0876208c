"""The tensors of a program's model: reading, checking and loading them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Any, TypeAlias, TypeVar

import numpy as np
from numpy.typing import NDArray

from fedward_protocol.normalisation import batch_norm_layers, is_statistic
from fedward_protocol.plan.model import BATCH_NORMS
from fedward_protocol.reasons import Reason, RefusedError

Model: TypeAlias = Any
"""A torch.nn.Module, or a mapping from names to tensors or numpy arrays."""

Arrays: TypeAlias = dict[str, NDArray[np.float32]]

T = TypeVar("T")


def unwrapped(model: Any) -> Any:
    """Return the module inside DistributedDataParallel or torch.compile."""
    while type(model).__name__ in ("DistributedDataParallel", "DataParallel", "OptimizedModule"):
        model = model._orig_mod if hasattr(model, "_orig_mod") else model.module
    return model


def plain_name(name: str) -> str:
    """Return a tensor's name without what torch.compile inserts for a compiled part."""
    return name.replace("_orig_mod.", "")


def named_like(own: Mapping[str, T], names: Iterable[str]) -> dict[str, T]:
    """Rename a model's tensors to the federation's `names`, which can differ by the prefixes of torch.compile."""
    spellings = {plain_name(name): name for name in names}
    renamed = {spellings.get(plain_name(name), name): tensor for name, tensor in own.items()}
    return renamed if len(renamed) == len(own) else dict(own)


def _state(model: Model) -> Mapping[str, Any]:
    state: Mapping[str, Any] = model if isinstance(model, Mapping) else unwrapped(model).state_dict()
    return state


def _is_exchanged(tensor: Any) -> bool:
    return "float" in str(tensor.dtype)


def _tensors(model: Model) -> dict[str, Any]:
    """Return the floating-point tensors of a model, which share its memory."""
    found = _state(model)
    for name, tensor in found.items():
        if not hasattr(tensor, "dtype"):
            detail = f"{name} ({type(tensor).__name__}) is not a tensor; combine modules in a torch.nn.ModuleDict"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        if "complex" in str(tensor.dtype):
            detail = f"{name} is complex, which cannot be exchanged; store torch.view_as_real() of it in the model"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
    return {name: tensor for name, tensor in found.items() if _is_exchanged(tensor)}


def part_of(model: Model, names: Collection[str]) -> dict[str, Any]:
    """Return those of a model's tensors that the federation has under `names`. They share the model's memory."""
    tensors = named_like(_tensors(model), names)
    return {name: tensors[name] for name in names if name in tensors}


def arrays_of(model: Model) -> Arrays:
    return {name: _as_array(tensor) for name, tensor in _tensors(model).items()}


def _as_array(tensor: Any) -> NDArray[np.float32]:
    return np.asarray(tensor.detach().cpu().float() if hasattr(tensor, "detach") else tensor, np.float32)


def leading_bytes(tensor: Any, count: int) -> bytes:
    """Return the first `count` values of a tensor as a file stores them, in the tensor's own element type."""
    if not hasattr(tensor, "detach"):
        return np.ravel(tensor)[:count].tobytes()
    import torch

    return bytes(tensor.detach().flatten()[:count].contiguous().view(torch.uint8).tolist())


def arrays_since(model: Model, loaded: Arrays) -> Arrays:
    """Return a model's arrays under the names of the weights that were `loaded` into it.

    A tensor in half precision that differs from the loaded values only by its own rounding has not been trained, so it
    gets those values.
    """
    arrays = {}
    for name, tensor in named_like(_tensors(model), loaded).items():
        arrays[name] = _as_array(tensor)
        is_rounded = tensor.dtype.itemsize < np.dtype(np.float32).itemsize
        if is_rounded and name in loaded and np.array_equal(arrays[name], _rounded_like(tensor, loaded[name])):
            arrays[name] = loaded[name]
    return arrays


def _rounded_like(tensor: Any, values: NDArray[np.float32]) -> NDArray[np.float32]:
    if not hasattr(tensor, "detach"):
        return _as_array(values.astype(tensor.dtype))
    import torch

    return _as_array(torch.tensor(values, device="cpu").to(tensor.dtype))


def unexchanged_tensors(model: Model) -> dict[str, NDArray[Any]]:
    """Return a model's integer and boolean tensors, without the step counters of batch normalisation."""
    found = {}
    for name, tensor in _state(model).items():
        if not _is_exchanged(tensor) and not name.endswith("num_batches_tracked"):
            found[name] = as_integers(tensor)
    return found


def as_integers(tensor: Any) -> NDArray[Any]:
    """Return the values of an integer or boolean tensor, or the stored integers of a quantised one."""
    if not hasattr(tensor, "detach"):
        return np.asarray(tensor)
    if tensor.is_quantized:
        tensor = tensor.int_repr()
    return np.asarray(tensor.detach().cpu().to_dense())


def copy_buffers(model: Model) -> Arrays:
    """Return a copy of a module's floating-point buffers, without running statistics. A mapping has none."""
    module = unwrapped(model)
    if not hasattr(module, "named_buffers"):
        return {}
    names = {name for name, _ in module.named_buffers() if not is_statistic(name)}
    return {name: _as_array(tensor).copy() for name, tensor in _tensors(model).items() if name in names}


def changed_buffers(model: Model, before: Arrays) -> list[str]:
    """Return the names of the buffers whose values differ from those that `copy_buffers` has returned."""
    if not before:
        return []
    now = arrays_since(part_of(model, before), before)
    return [name for name, values in now.items() if not np.array_equal(values, before[name])]


def tied_names(model: Model, names: Iterable[str] = ()) -> dict[str, str]:
    """Find the tensors that a model has under several names, and map each earlier name to the tensor's last name.

    Loading copies values name by name, so a tied tensor ends up with the values stored under its last name.
    """
    memories: dict[str, object] = {}
    for name, tensor in named_like(_tensors(model), names).items():
        if not hasattr(tensor, "data_ptr"):
            memories[name] = id(tensor)
            continue
        with suppress(RuntimeError):  # a tensor without storage
            if tensor.data_ptr():
                memories[name] = (tensor.data_ptr(), tuple(tensor.shape), tensor.stride())
    last = {memory: name for name, memory in memories.items()}
    return {name: last[memory] for name, memory in memories.items() if name != last[memory]}


def tied_parameters(model: Model) -> dict[str, str]:
    """Return the part of `tied_names` that stays tied: the names of one and the same parameter object.

    Buffers or arrays that only share their memory are separated by an assignment, or by a move to the GPU.
    """
    try:
        parameters = dict(unwrapped(model).named_parameters(remove_duplicate=False))
    except (AttributeError, TypeError):  # a mapping, or a module with its own named_parameters()
        return {}
    tied = {}
    for alias, name in tied_names(model).items():
        if alias in parameters and parameters[alias] is parameters.get(name):
            tied[alias] = name
    return tied


def check_tied(model: Model, local: Sequence[str]) -> None:
    """Refuse tied weights of which one name matches a pattern in `local` and the other does not.

    `local` is the job's `model.local`, the tensors that must stay at the site. Such a tensor would leave under its
    other name.

    Raises:
        RefusedError: TRAINING_FAILED.
    """
    for pair in tied_names(model).items():
        shared = [name for name in pair if not any(fnmatchcase(name, pattern) for pattern in local)]
        if len(shared) == 1:
            detail = f"model.local: {' and '.join(pair)} are the same tensor; add {shared[0]}, or it leaves the site"
            raise RefusedError(Reason.TRAINING_FAILED, detail)


def check_first(model: Arrays, local: Sequence[str], trainable: Sequence[str] = ()) -> None:
    """Check the first model, and that each pattern of `model.local` and `model.trainable` matches a tensor.

    Raises:
        RefusedError: TRAINING_FAILED.
    """
    for name, values in model.items():
        if not np.isfinite(values).all():
            detail = f"{name} has values that are not finite before training; for a constant, use persistent=False"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
    for field, patterns in (("local", local), ("trainable", trainable)):
        for pattern in patterns:
            if field == "local" and pattern == BATCH_NORMS and batch_norm_layers(model):
                continue  # it stands for these layers under any name
            if not any(fnmatchcase(name, pattern) for name in model):
                detail = f"model.{field}: {pattern} matches no tensor; the model has {', '.join(list(model)[:5])}, ..."
                raise RefusedError(Reason.TRAINING_FAILED, detail)


def load_into(model: Model, weights: Mapping[str, NDArray[np.float32]]) -> None:
    own = named_like(_tensors(model), weights)
    check_shapes(own, weights)
    for name, tensor in own.items():
        if isinstance(tensor, np.ndarray):
            tensor[...] = weights[name]
        else:
            import torch

            tensor.detach().copy_(torch.tensor(weights[name], device="cpu"))  # from_numpy warns of read-only arrays


def check_shapes(own: Mapping[str, Any], expected: Mapping[str, Any]) -> None:
    """Check that the program's model has the federation's tensors.

    Raises:
        RefusedError: TRAINING_FAILED.
    """
    for name in sorted(own.keys() | expected.keys()):
        here = tuple(own[name].shape) if name in own else "missing"
        there = tuple(expected[name].shape) if name in expected else "missing"
        if here != there:
            detail = f"{name} is {here} in the program's model and {there} in the federation's"
            if there == "missing":
                detail += (
                    "; create it before fedward.connect(), or keep a site's own values, such as class weights, in a "
                    "buffer with persistent=False"
                )
            raise RefusedError(Reason.TRAINING_FAILED, detail)
