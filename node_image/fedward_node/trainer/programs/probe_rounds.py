"""Run the rounds of a segmentation job that trains only a linear head on frozen DINOv2 features."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import torch

import fedward
from fedward_imaging.segmentation.cases import Item
from fedward_imaging.segmentation.dinov2_probe import DINOv2Probe
from fedward_imaging.segmentation.probe_fit import ProbeFit
from fedward_imaging.segmentation.probe_windows import WindowStore
from fedward_imaging.training.cache import Cache
from fedward_node.trainer.programs.private_sums import PrivateSums
from fedward_protocol.plan import Plan


class ProbeRounds:
    """Trains the linear head of a `DINOv2Probe` at one site, with one gradient step in each round.

    The frozen features of the training patients are computed only once.
    """

    def __init__(self, network: torch.nn.Module, patients: Sequence[Item], plan: Plan, cache: Cache) -> None:
        assert isinstance(network, DINOv2Probe)
        store = WindowStore(network, plan, cache)
        network.recall = store.recall
        self._patients = len(patients)
        self._noise = PrivateSums(plan) if plan.training.differential_privacy else None
        self._fit = ProbeFit(network, store.windows_of(patients), plan, self._noise)

    def take_round(self, task: fedward.Task) -> dict[str, Any]:
        """Take one training step on the linear head, and return the step count and any ε as `task.submit` arguments."""
        self._fit.take_step(task.learning_rate)
        task.progress(1.0, cases=self._patients)
        return {"steps": 1, **(self._noise.privacy_loss(task.round) if self._noise else {})}
