"""Run the rounds of a segmentation in one process, with the trainer's steps and the aggregator's arithmetic."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import torch

from fedward_imaging.segmentation.cases import Item
from fedward_imaging.segmentation.networks import build_network, initialise
from fedward_imaging.segmentation.training import train
from fedward_imaging.training.checkpoint import Checkpoint
from fedward_imaging.training.layers import repair_variances
from fedward_node.gateway.updates import filters
from fedward_protocol.healthy_sites import limit_weights
from fedward_protocol.normalisation import is_statistic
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


@dataclass(frozen=True)
class RoundWork:
    """A site's own steps in a round, and the factor on the change of its weights."""

    steps: int
    factor: float = 1.0


def federate(
    plan: Plan, sites: Sequence[Sequence[Item]], scratch: Path, device: str = "cpu", works: Sequence[RoundWork] = ()
) -> torch.nn.Module:
    """Train on each site's cases as the plan says, and return the last round's model.

    There are no gateways, so the encoding and the masks are left out, and the only possible filter is `normClip`.
    """
    network = start(plan, scratch).to(device)
    named = {f"site-{place}": cases for place, cases in enumerate(sites)}
    by_site = dict(zip(named, works, strict=False))
    for number in range(1, plan.rounds.count + 1):
        train_round(network, plan, named, number, scratch, scratch, works=by_site)
    return load_model(network, scratch)


def start(plan: Plan, folder: Path) -> torch.nn.Module:
    """Return the initial network, and write its model into `folder`."""
    torch.manual_seed(seed_of(plan.seed, "initial model"))
    network = build_network(plan)
    initialise(network, plan)
    write_tensors(folder / "model", _tensors(network))
    return network


def train_round(
    network: torch.nn.Module,
    plan: Plan,
    sites: Mapping[str, Sequence[Item]],
    number: int,
    source: Path,
    out: Path,
    healthy: Collection[str] = (),
    upload: Callable[[Sequence[Update]], Sequence[Update]] = list,
    works: Mapping[str, RoundWork] | None = None,
) -> None:
    """Train the model in the folder `source` for one round at these sites, and write the next model into `out`.

    `healthy` names the sites that have announced that they have no findings. `upload` turns the sites' updates into
    those that the aggregator reads. `works` replace the plan's steps at some sites.
    """
    model = TensorFile(source / "model")
    before = model.tensors()
    rule, training, rounds = plan.aggregation, plan.training, plan.rounds.count
    rate = training.optimizer.rate(number, rounds)
    weights = limit_weights({site: rule.weight_of(len(cases)) for site, cases in sites.items()}, healthy)
    updates = []
    for site, cases in sites.items():
        _load(network, before)
        seed = seed_of(plan.seed, site, number) % 2**32
        work = (works or {}).get(site, RoundWork(training.local_steps or 0))
        task = _Task(number, rounds, training.local_epochs, work.steps, rate, seed)
        train(network, cases, plan, task, Checkpoint(out / "round.pt", f"{site} {number}"))
        change = {name: values - before[name] for name, values in _tensors(network).items()}
        change |= {name: work.factor * values for name, values in change.items() if not is_statistic(name)}
        sent = filters.Update(_Change(change), model.layout, out)
        for clip in plan.privacy.filters:
            assert isinstance(clip, NormClip)
            filters.norm_clip(clip, sent, None)
        updates.append(Update(site, sent, weights[site]))
    moments = [f"moment-{place}" for place, _ in enumerate(initial_moments(rule))]
    earlier = [TensorFile(source / name) for name in moments if number > 1]
    current = rule.in_round(number, rounds) if isinstance(rule, FedAvgM) else rule
    aggregate(current, upload(updates), model, earlier, out / "model", [out / name for name in moments])


def load_model(network: torch.nn.Module, folder: Path) -> torch.nn.Module:
    """Give the network the weights of the model in `folder`, and return it ready to predict."""
    _load(network, TensorFile(folder / "model").tensors())
    return network.eval()


def _tensors(network: torch.nn.Module) -> dict[str, Values]:
    state = network.state_dict()
    return {name: each.contiguous().cpu().numpy() for name, each in state.items() if each.is_floating_point()}


def _load(network: torch.nn.Module, tensors: dict[str, Values]) -> None:
    state = network.state_dict()
    for name, values in tensors.items():
        state[name].copy_(torch.tensor(values))
    repair_variances(network)
