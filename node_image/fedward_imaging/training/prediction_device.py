"""Predict on a GPU if it works, and otherwise on the CPU. Unlike a training, a prediction is affordable there."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping
from typing import TypeVar

import torch

from fedward.gpu_memory import find_shortage
from fedward_imaging.training.device import set_up
from fedward_imaging.training.device_check import problem_of

T = TypeVar("T")

_CPU = torch.device("cpu")

_log = logging.getLogger(__name__)


class PredictionDevice:
    """Chooses the first GPU if PyTorch can compute on it, and changes to the CPU after any error there.

    Args:
        warn: receives the reason why a GPU is not used. Without it, the reason is logged.

    Attributes:
        current: the device of the next prediction.
    """

    def __init__(self, warn: Callable[[str], None] | None = None) -> None:
        self._warn = warn or _log.warning
        self._weights: dict[torch.nn.Module, dict[str, torch.Tensor]] = {}
        self.current = torch.device("cuda") if torch.cuda.is_available() else _CPU
        if self.current != _CPU and (problem := problem_of(self.current)):
            remedy = "Install a PyTorch that is built for this GPU, or select another with CUDA_VISIBLE_DEVICES"
            self._change_to_cpu(f"PyTorch cannot use the GPU: {problem}. {remedy}")
        set_up(self.current)

    def run(self, network: torch.nn.Module, compute: Callable[[], T]) -> T:
        """Move a network to the device, and return the result of a function that applies it.

        The network's weights must not change between calls.
        """
        if self.current != _CPU and network not in self._weights:
            # After some errors, nothing can be copied from the GPU any longer.
            self._weights[network] = {name: tensor.detach().cpu() for name, tensor in _tensors(network)}
        try:
            network.to(self.current)
            return compute()
        except RuntimeError as error:
            if self.current == _CPU:
                raise
            first_line = str(error).strip().partition("\n")[0]
            cause = f"the GPU has failed: {first_line or type(error).__name__}"
            if (shortage := find_shortage(error)) and shortage.total:
                cause = "the GPU has too little free memory. To use it, end the other programs on it"
        self._change_to_cpu(cause)
        set_up(self.current)
        while self._weights:
            _restore(*self._weights.popitem())
        return self.run(network, compute)

    def _change_to_cpu(self, cause: str) -> None:
        self._warn(f"predicting on the CPU, because {cause}")
        self.current = _CPU


def _tensors(network: torch.nn.Module) -> Iterator[tuple[str, torch.Tensor]]:
    yield from network.named_parameters(remove_duplicate=False)
    yield from network.named_buffers(remove_duplicate=False)


@torch.no_grad()
def _restore(network: torch.nn.Module, weights: Mapping[str, torch.Tensor]) -> None:
    """Put a network on the CPU with these weights, without reading those that it has."""
    network.to_empty(device=_CPU)
    for name, tensor in _tensors(network):
        tensor.copy_(weights[name])
