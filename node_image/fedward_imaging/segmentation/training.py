"""Train a network for one round."""

from __future__ import annotations

import itertools
import math
import secrets
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Protocol

import torch

import fedward
from fedward_imaging.datasets.regions import region_names
from fedward_imaging.segmentation.augmentation import Crop
from fedward_imaging.segmentation.cases import Item
from fedward_imaging.segmentation.instance_norm import keeping_channels_last
from fedward_imaging.segmentation.loading import load_batches, worker_count
from fedward_imaging.segmentation.losses import supervised_loss
from fedward_imaging.segmentation.networks import supervised_logits
from fedward_imaging.segmentation.slice_network import SliceNetwork
from fedward_imaging.segmentation.specification import has_slice_network, volume_patch
from fedward_imaging.training.checkpoint import Checkpoint
from fedward_imaging.training.layers import fix_statistics, start_training, trained_parameters
from fedward_imaging.training.stepping import Precision, Stepper, build_optimizer
from fedward_protocol.plan import Plan, generator, seed_of

SAVE_EVERY_S = 10.0
"""A checkpoint is written after an epoch, but no more often than this."""
_MAX_GRADIENT_NORM = 12.0
"""The norm to which nnU-Net clips a gradient. The networks for slices were tuned without a limit."""
_SMALL_NETWORK = 2_500_000
"""The number of parameters above which the interval between checkpoints grows in proportion to the network's size.

This keeps the writing at about 3 MB a second.
"""


class PrivateGradients(Protocol):
    """The parts of a training step that DP-SGD replaces: sampling batches and computing the gradient."""

    def batches(self) -> Iterator[list[tuple[int, int]]]:
        """Yield batches without end. Each entry is a patient's index and the random seed for that patient's crop."""

    def set_gradient(self, parameters: Sequence[torch.nn.Parameter], losses: Iterable[torch.Tensor]) -> None:
        """Set the `grad` of `parameters` to the private gradient, given one loss for each patient of the batch."""


def shuffled_batches(cases: int, size: int, seed: int, *, fill: bool = False) -> Iterator[list[tuple[int, int]]]:
    """Yield batches of (case index, crop seed) without end, with each case once in an epoch.

    With `fill`, further crops complete the last batch of an epoch, since small batches harm batch normalisation.
    """
    for epoch in itertools.count():
        order = generator(seed, "order", epoch).permutation(cases).tolist()
        crops = [(case, seed_of(seed, "example", epoch, case)) for case in order]
        if fill:
            missing = -cases % size
            for extra in range(missing):
                # There can be fewer cases than a batch has crops.
                crops.append((order[extra % cases], seed_of(seed, "further example", epoch, extra)))
        for start in range(0, cases, size):
            yield crops[start : start + size]


def train(
    network: torch.nn.Module,
    cases: Sequence[Item],
    plan: Plan,
    task: fedward.Task,
    checkpoint: Checkpoint,
    private: PrivateGradients | None = None,
    precision: Precision | None = None,
    steps: int = 0,
) -> None:
    """Train for a round, or until the task is stopped. On a CPU a rerun gives the same weights to the bit.

    `checkpoint.state` then has the number of `steps`, how many of them were `skipped` in float16, and the sum of the
    others' `loss`. With differential privacy, a rerun differs, and the losses are NaN, because they would leave without
    noise. Pass the same `precision` in each round to keep its loss scale. `steps` replaces the task's length.

    Raises:
        RefusedError: TRAINING_FAILED if the loss is no longer finite; never with differential privacy.
    """
    precision = precision or Precision.of(network, plan.training)
    try:
        with fastest_layout(network, plan):
            _train(network, cases, plan, task, checkpoint, private, precision, steps or task.steps)
    finally:
        checkpoint.wait()


def try_step(network: torch.nn.Module, plan: Plan) -> None:
    """Compute one gradient on empty crops, so that a GPU that is too small fails before any scan is read.

    The network's running statistics change, so its weights must be loaded afterwards.
    """
    device = next(network.parameters()).device
    size = 1 if plan.training.differential_privacy else plan.training.batch_size
    images = torch.zeros((size, len(plan.data.modalities), *volume_patch(plan)), device=device)
    regions = torch.zeros((size, len(region_names(plan.data)), *volume_patch(plan)), dtype=torch.uint8, device=device)
    start_training(network, plan.model)
    with Precision.of(network, plan.training).autocast():
        stages = supervised_logits(network, images, plan)
    supervised_loss(stages, regions, plan.training).backward()  # type: ignore[no-untyped-call]
    network.zero_grad(set_to_none=True)


@contextmanager
def fastest_layout(network: torch.nn.Module, plan: Plan) -> Iterator[None]:
    """Store kernels with their channels last on a CPU, which saves a fifth of a step, and restore them afterwards.

    This applies only to the networks that gain from it.
    """
    if not (plan.model.network_row.gains_from_channels_last and _is_on_cpu(network)):
        yield
        return
    layouts = {4: torch.channels_last, 5: torch.channels_last_3d}
    kernels = [parameter for parameter in network.parameters() if parameter.ndim in layouts]
    for kernel in kernels:
        kernel.data = kernel.data.clone(memory_format=layouts[kernel.ndim])
    try:
        with keeping_channels_last(network):
            yield
    finally:
        for kernel in kernels:
            kernel.data = kernel.data.clone(memory_format=torch.contiguous_format)


def _is_on_cpu(network: torch.nn.Module) -> bool:
    return next(network.parameters()).device.type == "cpu"


def _train(
    network: torch.nn.Module,
    cases: Sequence[Item],
    plan: Plan,
    task: fedward.Task,
    checkpoint: Checkpoint,
    private: PrivateGradients | None,
    precision: Precision,
    steps: int,
) -> None:
    """Take the round's steps that the checkpoint does not have yet."""
    batch_size = plan.training.batch_size
    steps_per_epoch = math.ceil(len(cases) / batch_size)
    total = steps or task.epochs * steps_per_epoch
    done = checkpoint.state.get("steps", 0)
    skipped = checkpoint.state.get("skipped", 0)
    loss_sum = checkpoint.state.get("loss", 0.0)

    optimizer = _build_optimizer(network, plan, task.learning_rate)
    largest_gradient = None if has_slice_network(plan) else _MAX_GRADIENT_NORM
    stepper = Stepper(network, optimizer, precision, plan.training, total - done, largest_gradient)
    stepper.restore(checkpoint.state)

    if private:
        batches = private.batches()
        seed = secrets.randbits(63)  # the task's seed follows from the plan, which the hub has too
    else:
        batches = shuffled_batches(len(cases), batch_size, task.seed, fill=has_slice_network(plan))
        seed = task.seed

    def loss_of(crops: Sequence[Crop]) -> torch.Tensor:
        images = torch.stack([crop.image for crop in crops])
        regions = torch.stack([crop.regions() for crop in crops])
        with precision.autocast():
            stages = supervised_logits(network, images, plan)
        proximal: torch.Tensor | float = task.proximal_term(network)
        return supervised_loss(stages, regions, plan.training) + proximal

    start_training(network, plan.model)
    if _has_fixed_statistics(plan, task):
        fix_statistics(network)
    save_every_s = _checkpoint_interval_s(network)
    saved_at = time.monotonic()
    waits: list[float] = []
    remaining = list(itertools.islice(batches, done, total))
    loaded = load_batches(cases, remaining, plan, precision.device, worker_count(precision.device), waits)
    for batch, crops in zip(remaining, loaded, strict=True):
        if task.stopped:
            return
        if done % steps_per_epoch == 0:
            # Checkpoints lie between epochs, so a resumed round draws the same random numbers from here on.
            torch.manual_seed(seed_of(seed, "network", done))
        done += 1

        loss = math.nan
        if private:
            losses = (loss_of([crop]) for crop in crops)
            stepper.step_along(done, partial(private.set_gradient, trained_parameters(network), losses))
            loss_sum = math.nan
        elif (step_loss := stepper.step(done, partial(loss_of, list(crops)))) is not None:
            loss = step_loss
            loss_sum += loss
        else:
            skipped += 1

        reported = batch_size if private else len(batch)  # a Poisson sample's size is secret
        task.progress(done / total, loss=loss, cases=reported, data_wait=sum(waits), amp_scale=stepper.loss_scale)
        waits.clear()
        is_between_epochs = done % steps_per_epoch == 0 and done < total
        if is_between_epochs and time.monotonic() - saved_at >= save_every_s:
            checkpoint.save_in_background(steps=done, skipped=skipped, loss=loss_sum, **stepper.state())
            saved_at = time.monotonic()
    checkpoint.state.update(steps=done, skipped=skipped, loss=loss_sum)


def _checkpoint_interval_s(network: torch.nn.Module) -> float:
    parameters = sum(parameter.numel() for parameter in network.parameters())
    return SAVE_EVERY_S * max(1, parameters / _SMALL_NETWORK)


def _has_fixed_statistics(plan: Plan, task: fedward.Task) -> bool:
    """Return whether batch normalisation uses the frozen global statistics in this round (FixBN; Zhong et al., 2024).

    A pretrained network does so in the later rounds. Before that, each site normalises with the statistics of its own
    batches, which the final model does not have.
    """
    network = plan.model.network
    if network is None or network.pretrained is None:
        return False
    if plan.model.is_local("encoder.bn1.running_mean"):
        return False  # with FedBN, each site keeps its own statistics
    slices = network.row.slices
    if slices is None:
        return False
    finished_rounds = task.round - 1
    return finished_rounds >= slices.rounds_with_own_statistics * task.rounds


def _build_optimizer(network: torch.nn.Module, plan: Plan, learning_rate: float) -> torch.optim.Optimizer:
    groups: list[dict[str, Any]] = [{"params": trained_parameters(network)}]
    if not isinstance(network, SliceNetwork):
        return build_optimizer(network, groups, plan.training, learning_rate)

    # Beside a pretrained encoder, a decoder that starts from random weights has a learning rate of its own.
    has_new_decoder = plan.model.initial is None and plan.model.network and plan.model.network.pretrained
    slices = plan.model.network_row.slices
    if has_new_decoder and slices and slices.decoder_rate != 1:
        encoder = set(network.encoder.parameters())
        decoder = [parameter for parameter in trained_parameters(network) if parameter not in encoder]
        groups = [
            {"params": trained_parameters(network.encoder)},
            {"params": decoder, "lr": slices.decoder_rate * learning_rate},
        ]
    # A network for slices has so many parameters for its arithmetic that an unfused optimiser would slow each step.
    return build_optimizer(network, groups, plan.training, learning_rate, is_fused=_is_on_cpu(network))
