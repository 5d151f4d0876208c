"""Fine-tune a classifier for one round.

Rare classes are not oversampled, so that the predicted probabilities stay calibrated.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

import torch
from torch.nn import functional

import fedward
from fedward_imaging.classification.augmentation import augment
from fedward_imaging.classification.cases import Pictures, classes_in
from fedward_imaging.classification.logistic import UNKNOWN
from fedward_imaging.classification.network import Network
from fedward_imaging.datasets.views import Example
from fedward_imaging.training.idle_time import timed
from fedward_imaging.training.layers import fix_statistics, start_training, trained_parameters
from fedward_imaging.training.stepping import Precision, Stepper, build_optimizer
from fedward_imaging.training.transfer import copy_ahead, send
from fedward_protocol.classifier import input_channels, logit_counts, trains_all_layers
from fedward_protocol.plan import Plan, generator

_NEW_LAYERS_RATE = 20
"""The learning rate of the untrained attention and head, as a multiple of DINOv2's."""
_ROUNDS_WITH_OWN_STATISTICS = 0.8
"""The share of all rounds in which batch normalisation uses each site's own statistics (FixBN; Zhong et al., 2024).

Those of a site that lacks classes differ from the global ones, to which the weights adapt in the last rounds. At
half of the rounds the learning rate is still too high for that change, and the validation scores dipped after it.
"""
_MAX_GRADIENT_NORM = 1.0


def fine_tune(
    network: Network,
    examples: Sequence[Example[Pictures]],
    plan: Plan,
    task: fedward.Task,
    precision: Precision | None = None,
    steps: int = 0,
) -> tuple[int, float]:
    """Train for a round, or until the task is stopped. On a CPU a rerun gives the same weights.

    Pass the same `precision` in each round to keep its loss scale. `steps` replaces the task's length.

    Returns:
        The number of steps that were not skipped, and their mean loss.

    Raises:
        RefusedError: TRAINING_FAILED if the loss is no longer finite.
    """
    training = plan.training
    precision = precision or Precision.of(network, training)
    device = precision.device
    steps = steps or task.steps or task.epochs * math.ceil(len(examples) / training.batch_size)
    optimizer = _optimizer(network, plan, task.learning_rate)
    stepper = Stepper(network, optimizer, precision, training, steps, _MAX_GRADIENT_NORM)
    random = generator(task.seed, "augmentation")
    torch.manual_seed(task.seed)

    def loss_of(pictures: Sequence[torch.Tensor], classes: torch.Tensor) -> torch.Tensor:
        with precision.autocast():
            logits = network(pictures)
        return cross_entropy(logits.float(), classes, logit_counts(plan.data))

    start_training(network, plan.model)
    is_pretrained = bool(plan.model.network and plan.model.network.pretrained)
    if is_pretrained and task.round - 1 >= _ROUNDS_WITH_OWN_STATISTICS * task.rounds:
        fix_statistics(network)
    losses: list[float] = []
    endless = _batches(len(examples), training.batch_size, task.seed, fill=trains_all_layers(plan.model))
    order = itertools.islice(endless, steps)
    batches = ([examples[index] for index in indices] for indices in order)
    loaded = ((batch, [example.kept() for example in batch]) for batch in batches)
    waits: list[float] = []
    for number, (batch, kept) in enumerate(timed(copy_ahead(loaded, device), device, waits), 1):
        if task.stopped:
            break
        pictures = [augment(each, plan, random) for each in kept]
        classes = send(torch.from_numpy(classes_in(batch)), device)
        loss = stepper.step(number, partial(loss_of, pictures, classes), partial(task.proximal_term, network))
        if loss is not None:
            losses.append(loss)
        shown = math.nan if loss is None else loss
        task.progress(
            number / steps, loss=shown, cases=len(pictures), data_wait=sum(waits), amp_scale=stepper.loss_scale
        )
        waits.clear()
    return len(losses), sum(losses) / max(1, len(losses))


def try_step(network: Network, plan: Plan) -> None:
    """Compute one gradient on empty images, so that a GPU that is too small fails before any scan is read."""
    device = next(network.parameters()).device
    width, height, *slices = plan.training.patch
    case = torch.zeros((math.prod(slices), input_channels(plan.data, plan.training), height, width), device=device)
    network.train()  # the task loads its weights and running statistics afterwards
    with Precision.of(network, plan.training).autocast():
        logits = network([case] * plan.training.batch_size)
    logits.float().sum().backward()
    network.zero_grad(set_to_none=True)


def cross_entropy(logits: torch.Tensor, classes: torch.Tensor, counts: Sequence[int]) -> torch.Tensor:
    """Return the mean over cases of the cross-entropy, summed over the targets whose class is known.

    `counts` has each target's number of logits.
    """
    total = logits.new_zeros(())
    for own, wanted in zip(torch.split(logits, list(counts), dim=1), classes.T, strict=True):
        whole = functional.pad(own, (1, 0)) if own.shape[1] == 1 else own
        total = total + functional.cross_entropy(whole, wanted, ignore_index=UNKNOWN, reduction="sum")
    return total / len(logits)


def _batches(cases: int, size: int, seed: int, *, fill: bool) -> Iterator[list[int]]:
    """Yield batches without end, each case once in an epoch.

    With `fill`, an epoch's first cases complete its last batch, since small batches harm batch normalisation.
    """
    for epoch in itertools.count():
        order = generator(seed, "order", epoch).permutation(cases).tolist()
        order += [order[each % cases] for each in range(-cases % size if fill else 0)]
        for start in range(0, cases, size):
            yield order[start : start + size]


def _optimizer(network: Network, plan: Plan, learning_rate: float) -> torch.optim.Optimizer:
    if trains_all_layers(plan.model):
        is_on_cpu = next(network.parameters()).device.type == "cpu"
        whole = [{"params": trained_parameters(network)}]
        return build_optimizer(network, whole, plan.training, learning_rate, is_fused=is_on_cpu)
    pretrained = trained_parameters(network.backbone)
    new = [each for name, each in network.named_parameters() if each.requires_grad and not name.startswith("backbone.")]
    groups: list[dict[str, Any]] = [{"params": pretrained}, {"params": new, "lr": _NEW_LAYERS_RATE * learning_rate}]
    return build_optimizer(network, groups, plan.training, learning_rate)
