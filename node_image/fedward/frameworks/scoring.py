"""Score the global model in the middle of a training, without changing the course of that training."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import torch

from fedward.frameworks.notes import note
from fedward.frameworks.randomness import forked_randomness


@contextmanager
def evaluating(model: torch.nn.Module) -> Iterator[None]:
    """Put the model into evaluation mode. Afterwards, restore each module's mode and the random generators."""
    modes = {module: module.training for module in model.modules()}
    try:
        with forked_randomness(), torch.no_grad():
            model.eval()
            yield
    finally:
        for module, mode in modes.items():
            module.training = mode


class Checksums:
    """Sums of a model's parameters, which show a later change of their values without the memory for a copy."""

    def __init__(self, model: torch.nn.Module) -> None:
        self._sums = {parameter: (parameter.dtype, _sum(parameter)) for parameter in model.parameters()}

    def has_changed(self, parameter: torch.nn.Parameter, replaced: torch.nn.Parameter | None = None) -> bool:
        """Return whether a parameter has other values than it had, or than the one had that it has `replaced`.

        A move to another device or precision does not count as a change.
        """
        known = parameter if replaced is None else replaced
        if known not in self._sums:
            return False
        dtype, before = self._sums[known]
        return dtype == parameter.dtype and not math.isclose(before, _sum(parameter), rel_tol=1e-9)


def _sum(parameter: torch.Tensor) -> float:
    return float(parameter.detach().cpu().double().abs().sum())


@contextmanager
def watching_for_copies(model: torch.nn.Module) -> Iterator[None]:
    """Warn if the block runs a copy of the model instead of the model, or swaps other values into the model.

    Scripts do both to validate a moving average.
    """
    checksums = Checksums(model)
    own = set(model.modules())
    kinds = {_kind(module) for module in own}
    ran: set[torch.nn.Module] = set()
    swapped: set[torch.nn.Module] = set()

    def watch(module: torch.nn.Module, _inputs: Any) -> None:
        if torch.compiler.is_compiling() or module in ran:
            return
        parameters = list(module.parameters(recurse=False))
        if parameters:
            ran.add(module)
        if any(map(checksums.has_changed, parameters)):
            swapped.add(module)

    with torch.nn.modules.module.register_module_forward_pre_hook(watch):
        yield
    has_run_copy = ran.isdisjoint(own) and any(_kind(module) in kinds for module in ran)
    if has_run_copy or swapped:
        note(
            "copy",
            "the script validates other weights than the global model's, such as a moving average, so its metrics do "
            "not describe the final model",
            "make the average a submodule of the model, or pass evaluate=",
        )


def _kind(module: torch.nn.Module) -> tuple[Any, ...]:
    return type(module), *(parameter.shape for parameter in module.parameters(recurse=False))
