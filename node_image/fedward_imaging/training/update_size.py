"""Scale a round's change of the weights to the size that `training.updateRms` names."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager

import torch

from fedward_protocol.plan import Plan


@contextmanager
def scaled_update(network: torch.nn.Module, plan: Plan) -> Iterator[None]:
    """Scale what the enclosed training changes in the shared parameters, if the plan has `training.updateRms`.

    The network then only carries the update, and must load new weights before it is used again. Running statistics and
    the tensors of `model.local` keep their trained values.
    """
    if plan.training.update_rms is None:
        yield
        return
    shared = [each for name, each in network.named_parameters() if each.requires_grad and not plan.model.is_local(name)]
    before = [each.detach().clone() for each in shared]
    yield
    with torch.no_grad():
        squares = sum(float((each - old).square().sum()) for each, old in zip(shared, before, strict=True))
        if squares > 0:
            factor = plan.training.update_rms / math.sqrt(squares / sum(each.numel() for each in shared))
            for each, old in zip(shared, before, strict=True):
                each.sub_(old).mul_(factor).add_(old)
