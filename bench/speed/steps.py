"""Measure the steps a second of the built-in task on this machine's GPU, beside a plain loop that loads nothing.

The plain loop repeats one batch that is already on the GPU, so the ratio shows how busy the loader keeps the card.
`python -m bench steps SIDE STEPS` takes smaller crops or fewer steps, as a CPU needs.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import torch
from monai.losses import DiceFocalLoss

from bench import Row
from bench.speed.brats_like import CHANNELS, full_plan, prepared_case
from fedward_imaging.segmentation.networks import build_network
from fedward_imaging.segmentation.training import train
from fedward_imaging.training.checkpoint import Checkpoint
from fedward_imaging.training.device import half_precision, mixed_precision, prepare_device
from fedward_protocol.plan import Plan

WARM_UP = 3


def rows(side: str = "128", steps: str = "100") -> Iterator[Row]:
    device, threads = prepare_device()
    plan = full_plan(int(side))
    network = build_network(plan).to(device)
    name = torch.cuda.get_device_name(device) if device.type == "cuda" else "CPU"
    built_in = steps_a_second(train_built_in, network, plan, int(steps))
    plain = steps_a_second(train_plain, network, plan, int(steps))
    yield Row(f"steps a second: {name}, {threads} cores", built_in)
    yield Row("steps a second of a plain loop that loads nothing", plain)
    yield Row("built-in task to plain loop", built_in / plain, "x")


def steps_a_second(loop: Callable[..., None], network: torch.nn.Module, plan: Plan, steps: int) -> float:
    ends: list[float] = []
    loop(network, plan, WARM_UP + steps, lambda *_, **__: ends.append(time.perf_counter()))
    return steps / (ends[-1] - ends[WARM_UP - 1])


def train_built_in(network: torch.nn.Module, plan: Plan, steps: int, after_step: Callable[..., None]) -> None:
    case = prepared_case()
    task: Any = SimpleNamespace(steps=steps, learning_rate=1e-4, seed=0, stopped=False)
    task.progress = after_step
    task.proximal_term = lambda _: 0.0
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as folder:
        cases = [lambda: case] * (steps * plan.training.batch_size)
        train(network, cases, plan, task, Checkpoint(Path(folder, "round.pt"), ""))


def train_plain(network: torch.nn.Module, plan: Plan, steps: int, after_step: Callable[..., None]) -> None:
    device = next(network.parameters()).device
    half = half_precision(device)
    images = torch.randn(plan.training.batch_size, CHANNELS, *plan.training.patch, device=device)
    regions = (images[:, :3] > 1).float()
    loss_function = DiceFocalLoss(sigmoid=True, squared_pred=True, batch=True)
    optimizer = torch.optim.Adam(network.parameters(), lr=1e-4)
    scaler = torch.amp.GradScaler(device.type, enabled=half == torch.float16)
    for _ in range(steps):
        optimizer.zero_grad()
        with mixed_precision(device, half):
            logits = network(images)
        loss = loss_function(logits.float(), regions)
        scaler.scale(loss).backward()
        scaler.step(optimizer)
        scaler.update()
        loss.item()  # waits for the GPU
        after_step()
