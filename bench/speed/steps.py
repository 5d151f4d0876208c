"""Time the training steps of the liver's plan on this machine's GPU: in both half precisions, and also compiled.

One more row has activations that do not overwrite their input, which saves copies in the backward pass, and takes more
memory. The crops come from a made-up CT in the cache, which stays in memory; `loader` measures the disk.
`python -m bench steps tiny` only rehearses, as a CPU must: it has tiny crops, and its compiler generates no code.
"""

from __future__ import annotations

import asyncio
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from statistics import fmean
from typing import Any

import torch
from torch._dynamo.exc import TorchDynamoException

from bench import Row
from bench.speed.large_scans import DataSet
from bench.speed.liver import CASES, liver_plan
from fedward_imaging.segmentation.cases import Item, load_cases
from fedward_imaging.segmentation.networks import build_network
from fedward_imaging.segmentation.training import train
from fedward_imaging.training.checkpoint import Checkpoint
from fedward_imaging.training.device import half_precision, prepare_device
from fedward_imaging.training.stepping import Precision, build_optimizer
from fedward_node.trainer import gpu_usage
from fedward_protocol.plan import Optimizer, Plan

_SAMPLE_EVERY_S = 1.0


@dataclass
class TimedRound:
    """A task that notes each step's end. Its first fifth, in which cuDNN searches and torch compiles, is warm-up."""

    steps: int
    learning_rate: float = 1e-4
    seed: int = 0
    stopped: bool = False
    ends: list[float] = field(default_factory=list)
    waits: list[float] = field(default_factory=list)

    @property
    def warm_up(self) -> int:
        return self.steps // 5

    def progress(self, _: float, *, data_wait: float, **__: object) -> None:
        self.ends.append(time.perf_counter())
        self.waits.append(data_wait)

    def proximal_term(self, _: object) -> float:
        return 0.0


def rows(size: str = "real") -> Iterator[Row]:
    if size not in ("real", "tiny"):
        raise SystemExit("the sizes are real and tiny")
    is_tiny = size == "tiny"
    device, threads = prepare_device()
    if device.type != "cuda" and not is_tiny:
        raise SystemExit("there is no GPU; rehearse with `python -m bench steps tiny`")
    plan = liver_plan(patch=[16] * 3, batchSize=2) if is_tiny else liver_plan()
    steps = 5 if is_tiny else 125
    yield Row(f"crops of {' x '.join(map(str, plan.training.patch))} in a step", plan.training.batch_size)
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as folder:
        cases = load_cases([DataSet(Path(folder)).of(1)], plan, threads).training * CASES
    yield from optimizer_steps(plan, device, 1 if is_tiny else 20)
    usual = half_precision(device)
    for half in (usual, torch.float16) if usual == torch.bfloat16 else (usual,):
        name = str(half or torch.float32).removeprefix("torch.")
        yield from measure(name, cases, plan, Precision(device, half), steps)
        if half == usual:
            yield from measure(f"{name}, without inplace", cases, plan, Precision(device, half), steps, inplace=False)
        try:
            compiler = "eager" if is_tiny else "inductor"
            yield from measure(f"{name}, compiled", cases, plan, Precision(device, half), steps, compiler)
        except (TorchDynamoException, torch.OutOfMemoryError) as error:  # no job needs the compiler
            print(f"{name}, compiled: not measured, because of {type(error).__name__}", flush=True)


def optimizer_steps(plan: Plan, device: torch.device, steps: int) -> Iterator[Row]:
    """Time each optimiser's own step, without the passes through the network."""
    network = build_network(plan).to(device)
    parameters = list(network.parameters())
    for parameter in parameters:
        parameter.grad = torch.randn_like(parameter)
    for name in ("AdamW", "Muon"):
        training = plan.training.model_copy(update={"optimizer": Optimizer(name=name)})
        optimizer = build_optimizer(network, [{"params": parameters}], training, 1e-4)
        ends = []
        for _ in range(1 + steps):  # the first step allocates the optimiser's state
            optimizer.step()
            torch.get_device_module(device).synchronize()
            ends.append(time.perf_counter())
        yield Row(f"the optimiser {name} alone", (ends[-1] - ends[0]) / steps, "s")


def measure(
    name: str,
    cases: Sequence[Item],
    plan: Plan,
    precision: Precision,
    steps: int,
    compiler: str | None = None,
    *,
    inplace: bool = True,
) -> Iterator[Row]:
    device = precision.device
    torch.manual_seed(0)
    network: Any = build_network(plan).to(device)
    for layer in network.modules():
        if isinstance(layer, torch.nn.LeakyReLU):
            layer.inplace = inplace
    if compiler:
        torch.compiler.reset()
        network.skip_layers.compile(backend=compiler)  # deep supervision bypasses the network's own `forward`
    if device.type == "cuda":
        torch.cuda.reset_peak_memory_stats(device)
    task: Any = TimedRound(steps)
    ended = threading.Event()
    start = time.perf_counter()
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as folder, ThreadPoolExecutor(1) as thread:
        sampled = thread.submit(utilisations, device, task, ended)
        try:
            train(network, cases, plan, task, Checkpoint(Path(folder, "round.pt"), ""), None, precision)
        finally:
            ended.set()
    seconds = task.ends[-1] - task.ends[task.warm_up - 1]
    yield Row(f"{name}: a step", seconds / (steps - task.warm_up), "s")
    yield Row("  the first step", task.ends[0] - start, "s")
    yield Row("  waiting for data", 100 * sum(task.waits[task.warm_up :]) / seconds, "%")
    if busy := sampled.result():
        yield Row("  the GPU is busy, by nvidia-smi", 100 * fmean(busy), "%")
    else:
        print("  how busy the GPU is: not reported by nvidia-smi", flush=True)
    if device.type == "cuda":
        yield Row("  peak memory, with cuDNN's search", torch.cuda.max_memory_allocated(device) / 2**30, "GiB")


def utilisations(device: torch.device, task: TimedRound, ended: threading.Event) -> list[float]:
    """Sample the share of time that the GPU is busy, from the end of the warm-up to the last step."""
    shares = []
    while device.type == "cuda" and not ended.wait(_SAMPLE_EVERY_S):
        if task.warm_up <= len(task.ends) < task.steps:
            usage = asyncio.run(gpu_usage.measure(str(torch.cuda.get_device_properties(device).uuid)))
            if usage.HasField("gpu_utilisation"):
                shares.append(usage.gpu_utilisation)
    return shares
