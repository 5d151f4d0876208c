"""Scale a round's change of the weights to the size that `training.updateRms` names, or for a slow site."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager

import torch

from fedward_protocol.plan import Plan


@contextmanager
def scaled_update(network: torch.nn.Module, plan: Plan, factor: float = 1) -> Iterator[None]:
    """Scale what the enclosed training changes in the shared parameters: to `training.updateRms`, or else by `factor`.

    The network then only carries the update, and must load new weights before it is used again. Running statistics and
    the tensors of `model.local` keep their trained values.
    """
    if plan.training.update_rms is None and factor == 1:
        yield
        return
    shared = [each for name, each in network.named_parameters() if each.requires_grad and not plan.model.is_local(name)]
    before = [each.detach().clone() for each in shared]
    yield
    with torch.no_grad():
        if plan.training.update_rms is not None:
            squares = sum(float((each - old).square().sum()) for each, old in zip(shared, before, strict=True))
            if not squares > 0:
                return
            factor = plan.training.update_rms / math.sqrt(squares / sum(each.numel() for each in shared))
        for each, old in zip(shared, before, strict=True):
            each.sub_(old).mul_(factor).add_(old)
