"""Fine-tune a classifier for one round. Classes are drawn as often as they occur, so probabilities stay calibrated."""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator, Sequence

import torch
from torch.nn import functional

import fedward
from fedward_imaging.classification.augmentation import augment
from fedward_imaging.classification.cases import Pictures, classes_in
from fedward_imaging.classification.logistic import UNKNOWN
from fedward_imaging.classification.network import Network
from fedward_imaging.datasets.examples import Example
from fedward_imaging.training.device import cpu_has_bfloat16, half_precision, mixed_precision
from fedward_imaging.training.layers import trained_parameters
from fedward_protocol.classifier import logit_counts
from fedward_protocol.plan import Plan, Training, generator
from fedward_protocol.reasons import Reason, RefusedError

_NEW_LAYERS_RATE = 20
"""The learning rate of attention and head, which start without training, over that of the backbone."""
_LARGEST_GRADIENT = 1.0


def fine_tune(
    network: Network, examples: Sequence[Example[Pictures]], plan: Plan, task: fedward.Task
) -> tuple[int, float]:
    """Train for a round, or until the task is stopped. On a CPU a rerun gives the same weights.

    Returns:
        The number of steps, and their mean loss.

    Raises:
        RefusedError: TRAINING_FAILED if the loss is no longer finite.
    """
    training = plan.training
    device = next(network.parameters()).device
    half = _half_precision(device, training)
    scaler = torch.amp.GradScaler(device.type, enabled=half == torch.float16)
    optimizer = _optimizer(network, training, task.learning_rate)
    warmup = torch.optim.lr_scheduler.LambdaLR(
        optimizer, lambda done: min(1, (done + 1) / (training.warmup_steps or 1))
    )
    steps = task.steps or task.epochs * math.ceil(len(examples) / training.batch_size)
    random = generator(task.seed, "augmentation")
    torch.manual_seed(task.seed)

    network.train()
    losses: list[float] = []
    for indices in itertools.islice(_batches(len(examples), training.batch_size, task.seed), steps):
        if task.stopped:
            break
        batch = [examples[index] for index in indices]
        pictures = [augment(example.kept().to(device), plan, random) for example in batch]
        with mixed_precision(device, half):
            logits = network(pictures)
        loss = cross_entropy(logits.float(), torch.from_numpy(classes_in(batch)).to(device), logit_counts(plan.data))
        losses.append(float(loss.detach()))
        if not math.isfinite(losses[-1]):
            detail = f"the loss became {losses[-1]}; lower training.optimizer.lr, or set training.amp to false"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        optimizer.zero_grad(set_to_none=True)
        scaler.scale(loss + task.proximal_term(network)).backward()
        scaler.unscale_(optimizer)
        torch.nn.utils.clip_grad_norm_(trained_parameters(network), _LARGEST_GRADIENT)
        scaler.step(optimizer)
        scaler.update()
        warmup.step()
        task.progress(len(losses) / steps, loss=losses[-1], cases=len(batch))
    return len(losses), sum(losses) / max(1, len(losses))


def try_step(network: Network, plan: Plan) -> None:
    """Compute one gradient on empty pictures, so that a GPU that is too small fails before any scan is read."""
    device = next(network.parameters()).device
    width, height, *slices = plan.training.patch
    case = torch.zeros((math.prod(slices), len(plan.data.modalities), height, width), device=device)
    network.train()
    with mixed_precision(device, _half_precision(device, plan.training)):
        logits = network([case] * plan.training.batch_size)
    logits.float().sum().backward()
    network.zero_grad(set_to_none=True)


def cross_entropy(logits: torch.Tensor, classes: torch.Tensor, counts: Sequence[int]) -> torch.Tensor:
    """Return the mean over cases of `logistic.log_losses`."""
    total = logits.new_zeros(())
    for own, wanted in zip(torch.split(logits, list(counts), dim=1), classes.T, strict=True):
        whole = functional.pad(own, (1, 0)) if own.shape[1] == 1 else own
        total = total + functional.cross_entropy(whole, wanted, ignore_index=UNKNOWN, reduction="sum")
    return total / len(logits)


def _batches(cases: int, size: int, seed: int) -> Iterator[list[int]]:
    """Yield batches without end, each case once in an epoch."""
    for epoch in itertools.count():
        order = generator(seed, "order", epoch).permutation(cases).tolist()
        for start in range(0, cases, size):
            yield order[start : start + size]


def _half_precision(device: torch.device, training: Training) -> torch.dtype | None:
    if not training.amp:
        return None
    uses_cpu_amp = training.cpu_amp and device.type == "cpu" and cpu_has_bfloat16()
    return torch.bfloat16 if uses_cpu_amp else half_precision(device)


def _optimizer(network: Network, training: Training, learning_rate: float) -> torch.optim.Optimizer:
    pretrained = trained_parameters(network.backbone)
    new = [each for name, each in network.named_parameters() if each.requires_grad and not name.startswith("backbone.")]
    groups = [{"params": pretrained}, {"params": new, "lr": _NEW_LAYERS_RATE * learning_rate}]
    options = {"momentum": 0.9, "nesterov": True} if training.optimizer.name == "SGD" else {}
    kind = getattr(torch.optim, training.optimizer.name)
    optimizer: torch.optim.Optimizer = kind(
        groups, lr=learning_rate, weight_decay=training.optimizer.weight_decay, **options
    )
    return optimizer
