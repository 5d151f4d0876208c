"""Train a network for one round."""

from __future__ import annotations

import itertools
import math
import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import torch
from monai.data import DataLoader, list_data_collate
from monai.losses import DiceFocalLoss, DiceLoss

import fedward
from fedward_imaging.segmentation.cases import Item
from fedward_imaging.segmentation.checkpoint import Checkpoint
from fedward_imaging.segmentation.transforms import Examples
from fedward_node.trainer.programs.dp_sgd import DpSgd
from fedward_protocol.plan import Plan, Training, generator, seed_of
from fedward_protocol.reasons import Reason, RefusedError

SAVE_EVERY_S = 10.0
"""A checkpoint is written after an epoch, but no more often than this."""


def _batches(cases: int, size: int, seed: int) -> Iterator[list[tuple[int, int]]]:
    """Yield batches of indices without end, each case once in an epoch."""
    for epoch in itertools.count():
        order = generator(seed, "order", epoch).permutation(cases).tolist()
        for start in range(0, cases, size):
            yield [(case, seed_of(seed, "example", epoch, case)) for case in order[start : start + size]]


def train(
    network: torch.nn.Module,
    cases: Sequence[Item],
    plan: Plan,
    task: fedward.Task,
    checkpoint: Checkpoint,
    private: DpSgd | None = None,
) -> None:
    """Train for a round, or until the task is stopped. On a CPU a rerun gives the same weights to the bit.

    `checkpoint.state` then has the number of optimiser steps and the sum of their losses. With differential privacy,
    a rerun differs, and the losses are NaN, because they would leave without noise.

    Raises:
        RefusedError: TRAINING_FAILED if the loss is no longer finite.
    """
    training, state = plan.training, checkpoint.state
    device = next(network.parameters()).device
    # Half precision pays on a GPU only; float16, used if bfloat16 is missing, needs its gradients scaled.
    has_bfloat16 = device.type == "cuda" and torch.cuda.is_bf16_supported()
    half = torch.bfloat16 if has_bfloat16 else torch.float16
    has_amp = training.amp and device.type == "cuda" and (has_bfloat16 or private is None)
    scaler = torch.amp.GradScaler(device.type, enabled=has_amp and half == torch.float16)
    optimizer, loss_function = _optimizer(network, training, task.learning_rate), _loss(training.loss)
    if "network" in state:
        network.load_state_dict(state["network"])
        optimizer.load_state_dict(state["optimizer"])
        scaler.load_state_dict(state["scaler"])
    epoch = math.ceil(len(cases) / training.batch_size)
    done, total, loss_sum = state.get("steps", 0), task.steps or task.epochs * epoch, state.get("loss", 0.0)
    batches = private.batches() if private else _batches(len(cases), training.batch_size, task.seed)
    batches = itertools.islice(batches, done, total)
    seed = secrets.randbits(63) if private else task.seed
    collate = list if private else list_data_collate
    workers = min(4, torch.get_num_threads()) if device.type == "cuda" else 0

    def compute_loss(images: torch.Tensor, regions: torch.Tensor) -> torch.Tensor:
        with torch.autocast(device.type, half, enabled=has_amp):
            logits = network(images.to(device))
        regions = regions.to(device)
        ignored = regions > 1  # correct without a gradient, they do not change the loss
        # The loss sums over a whole crop, which float16 cannot hold.
        loss: torch.Tensor = loss_function(logits.float().masked_fill(ignored, -30), regions.masked_fill(ignored, 0))
        loss = loss + task.proximal_term(network)
        if not math.isfinite(value := float(loss.detach())):
            detail = f"the loss became {value}; lower training.optimizer.lr, or set training.amp to false"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        return loss

    network.train()
    saved = time.monotonic()
    for batch in DataLoader(Examples(cases, training.patch), workers, batch_sampler=batches, collate_fn=collate):
        if task.stopped:
            return
        if done % epoch == 0:
            torch.manual_seed(seed_of(seed, "network", done))
        optimizer.zero_grad(set_to_none=True)
        value = math.nan
        if private:
            losses = (compute_loss(image[None], regions[None]) for image, regions in batch)
            private.set_gradient(list(network.parameters()), losses)
        else:
            loss = compute_loss(*batch)
            value = float(loss.detach())
            scaler.scale(loss).backward()  # type: ignore[no-untyped-call]
        scaler.step(optimizer)
        scaler.update()
        done, loss_sum = done + 1, loss_sum + value
        task.progress(done / total, loss=value, cases=training.batch_size if private else len(batch[0]))
        if done % epoch == 0 and done < total and time.monotonic() - saved >= SAVE_EVERY_S:
            checkpoint.save(
                steps=done,
                loss=loss_sum,
                network=network.state_dict(),
                optimizer=optimizer.state_dict(),
                scaler=scaler.state_dict(),
            )
            saved = time.monotonic()
    state.update(steps=done, loss=loss_sum)


def _loss(name: str) -> Callable[[torch.Tensor, torch.Tensor], torch.Tensor]:
    """Return a loss on logits and regions (batch, regions, X, Y, Z): Dice plus a voxelwise term."""
    if name == "DiceFocal":
        focal: Callable[..., torch.Tensor] = DiceFocalLoss(sigmoid=True, squared_pred=True, batch=True)
        return focal
    overlap = DiceLoss(sigmoid=True, squared_pred=True, batch=True)
    # The cross-entropy of MONAI's DiceCELoss lets regions compete for a voxel, and ours overlap.
    voxelwise = torch.nn.BCEWithLogitsLoss()
    return lambda logits, regions: overlap(logits, regions) + voxelwise(logits, regions)


def _optimizer(network: torch.nn.Module, training: Training, learning_rate: float) -> torch.optim.Optimizer:
    """Return an optimiser without history: local momentum is reset each round (Li et al., 2019)."""
    options: dict[str, Any] = {"lr": learning_rate, "weight_decay": training.optimizer.weight_decay}
    if training.optimizer.name == "SGD":
        options |= {"momentum": 0.9, "nesterov": True}
    optimizer: torch.optim.Optimizer = getattr(torch.optim, training.optimizer.name)(network.parameters(), **options)
    return optimizer
