"""Predict on a GPU if it works, and otherwise on the CPU. Unlike a training, a prediction is affordable there."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TypeVar

import torch

from fedward.gpu_memory import is_gpu_out_of_memory
from fedward_imaging.training.device import set_up
from fedward_imaging.training.device_check import problem_of

T = TypeVar("T")

_CPU = torch.device("cpu")

_log = logging.getLogger(__name__)


class PredictionDevice:
    """Chooses the first GPU if PyTorch can compute on it, and changes to the CPU when its memory runs out.

    Args:
        warn: receives the reason why a GPU is not used. Without it, the reason is logged.

    Attributes:
        current: the device of the next prediction.
    """

    def __init__(self, warn: Callable[[str], None] | None = None) -> None:
        self._warn = warn or _log.warning
        self.current = torch.device("cuda") if torch.cuda.is_available() else _CPU
        if self.current != _CPU and (problem := problem_of(self.current)):
            remedy = "Install a PyTorch that is built for this GPU, or select another with CUDA_VISIBLE_DEVICES"
            self._change_to_cpu(f"PyTorch cannot use the GPU: {problem}. {remedy}")
        set_up(self.current)

    def run(self, network: torch.nn.Module, compute: Callable[[], T]) -> T:
        """Move a network to the device, and return the result of a function that applies it."""
        try:
            network.to(self.current)
            return compute()
        except RuntimeError as error:
            if self.current == _CPU or not is_gpu_out_of_memory(error):
                raise
        self._change_to_cpu("the GPU has too little free memory. To use it, end the other programs on it")
        set_up(self.current)
        return self.run(network, compute)

    def _change_to_cpu(self, cause: str) -> None:
        self._warn(f"predicting on the CPU, because {cause}")
        self.current = _CPU
