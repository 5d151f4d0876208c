"""Run the rounds of a segmentation in one process, with the trainer's steps and the aggregator's arithmetic."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import torch

from fedward_imaging.segmentation.cases import Item
from fedward_imaging.segmentation.networks import build_network, initialise
from fedward_imaging.segmentation.training import train
from fedward_imaging.training.checkpoint import Checkpoint
from fedward_imaging.training.layers import repair_variances
from fedward_node.gateway.updates import filters
from fedward_protocol.plan import FedAvgM, NormClip, Plan, seed_of
from fedward_protocol.tensors import TensorFile, Values, write_tensors
from fedward_server.aggregation import Update, aggregate, initial_moments


@dataclass(frozen=True)
class _Task:
    """What `train` reads of a `fedward.Task`, for a job without FedProx."""

    round: int
    rounds: int
    epochs: int
    steps: int
    learning_rate: float
    seed: int
    stopped: bool = False

    def progress(self, *_: object, **__: object) -> None:
        """Report nothing, because no hub is there."""

    def proximal_term(self, _: torch.nn.Module) -> float:
        return 0.0


@dataclass(frozen=True)
class _Change:
    """A site's update, as the aggregator reads it."""

    tensors: dict[str, Values]

    def read(self, name: str, start: int, stop: int) -> Values:
        return self.tensors[name].reshape(-1)[start:stop]


def federate(plan: Plan, sites: Sequence[Sequence[Item]], scratch: Path) -> torch.nn.Module:
    """Train on each site's cases as the plan says, and return the last round's model.

    There are no gateways, so the encoding and the masks are left out, and the only possible filter is `normClip`.
    """
    torch.manual_seed(seed_of(plan.seed, "initial model"))
    network = build_network(plan)
    initialise(network, plan)
    model = scratch / "model"
    write_tensors(model, _tensors(network))
    rule, training, rounds = plan.aggregation, plan.training, plan.rounds.count
    moments = [scratch / f"moment-{number}" for number, _ in enumerate(initial_moments(rule))]
    for number in range(1, rounds + 1):
        before = TensorFile(model).tensors()
        rate = training.optimizer.rate(number, rounds)
        updates = []
        for place, cases in enumerate(sites):
            site = f"site-{place}"
            _load(network, before)
            seed = seed_of(plan.seed, site, number) % 2**32
            task = _Task(number, rounds, training.local_epochs, training.local_steps or 0, rate, seed)
            train(network, cases, plan, task, Checkpoint(scratch / "round.pt", f"{site} {number}"))
            change = {name: values - before[name] for name, values in _tensors(network).items()}
            sent = filters.Update(_Change(change), TensorFile(model).layout, scratch)
            for clip in plan.privacy.filters:
                assert isinstance(clip, NormClip)
                filters.norm_clip(clip, sent, None)
            updates.append(Update(site, sent, rule.weight_of(len(cases))))
        earlier = [TensorFile(path) for path in moments if number > 1]
        current = rule.in_round(number, rounds) if isinstance(rule, FedAvgM) else rule
        aggregate(current, updates, TensorFile(model), earlier, model, moments)
    _load(network, TensorFile(model).tensors())
    return network.eval()


def _tensors(network: torch.nn.Module) -> dict[str, Values]:
    return {name: each.contiguous().numpy() for name, each in network.state_dict().items() if each.is_floating_point()}


def _load(network: torch.nn.Module, tensors: dict[str, Values]) -> None:
    state = network.state_dict()
    for name, values in tensors.items():
        np.copyto(state[name].numpy(), values)
    repair_variances(network)
