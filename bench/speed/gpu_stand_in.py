"""The trainer of `bench.speed.busy`: the built-in segmentation program, with waits in place of a GPU's arithmetic.

`python -m bench.speed.gpu_stand_in run ...` is the trainer agent, and starts this module as its program. The program
notes the clocks around each phase, and ends the measurement when the second round begins. It also runs with release
0.4.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import runpy
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

FOLDER = "BENCH_FOLDER"
"""Environment variable with the folder of `MARKS` and `PREDICTION`."""
MARKS = "marks.jsonl"
PREDICTION = "prediction.npy"
STEP_S = 0.2
HELPERS = 2
"""The cores beside the one that drives the GPU."""
TRAINING_CASES = 80
MEASURED_CASES = 2


class Clocks:
    """Notes the time that has passed, without what the stand-in needs to make up its results."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._gpu_s = 0.0
        self._unreal_s = 0.0
        self._unreal_cpu_s = 0.0

    def mark(self, name: str) -> None:
        times = os.times()
        clocks = {
            "clock": time.monotonic() - self._unreal_s,
            "gpu": self._gpu_s,
            "main": time.thread_time() - self._unreal_cpu_s,
            "helpers": time.process_time() - time.thread_time() + times.children_user + times.children_system,
        }
        with self._path.open("a") as file:
            print(json.dumps({"name": name, **clocks}), file=file)

    @contextlib.contextmanager
    def phase(self, name: str) -> Iterator[None]:
        self.mark(f"before {name}")
        yield
        self.mark(f"after {name}")

    @contextlib.contextmanager
    def gpu(self, seconds: float) -> Iterator[None]:
        """Count a block as so many seconds of the GPU, however long it takes."""
        started = time.monotonic()
        started_cpu = time.thread_time()
        yield
        self._unreal_cpu_s += time.thread_time() - started_cpu
        remaining = seconds - (time.monotonic() - started)
        self._unreal_s += max(0, -remaining)
        self._gpu_s += seconds
        time.sleep(max(0, remaining))


def replace_everywhere(original: Any, replacement: Any) -> None:
    for name, module in list(sys.modules.items()):
        if name.startswith("fedward") and vars(module).get(original.__name__) is original:
            setattr(module, original.__name__, replacement)


def replace_the_gpu(clocks: Clocks, prediction: Path) -> None:
    """Replace all that a GPU would compute: augmentation, the optimiser step, and the prediction of a scan."""
    import numpy as np
    import torch

    from fedward_imaging.segmentation import inference, loading, training
    from fedward_imaging.segmentation.preprocessing import OVERLAP

    def step(stepper: Any, number: int, _: object) -> float:
        with clocks.gpu(STEP_S):
            if number == 1:  # so that every weight changes, and the optimiser has a state to save
                for parameter in stepper._network.parameters():
                    parameter.grad = torch.randn_like(parameter)
                stepper._optimizer.step()
        return 1.0

    def segment(_: object, image: torch.Tensor, __: object, plan: Any, **___: object) -> inference.Segmentation:
        if getattr(plan.training, "fit_windows", False):
            image = image[:, *inference._windows_of(image, plan).box]
        axes = zip(image.shape[1:], plan.training.patch, strict=True)
        windows = math.prod(1 + math.ceil(max(0, length - size) / (size * (1 - OVERLAP))) for length, size in axes)
        with clocks.gpu(windows * STEP_S / plan.training.batch_size / 3):
            return inference.Segmentation(np.load(prediction), is_exclusive=True)

    training.Stepper.step = step
    replace_everywhere(training._fastest_layout, contextlib.nullcontext)
    replace_everywhere(loading.augment, lambda samples, *_: samples.draws)
    replace_everywhere(loading.worker_count, lambda _: HELPERS)
    replace_everywhere(inference.segment_without_postprocessing, segment)
    torch.optim.AdamW([torch.zeros(1)]).step()  # its imports are no cost of each round


def run_program(folder: Path) -> None:
    from fedward_node.trainer.programs import segmentation as program

    clocks = Clocks(folder / MARKS)
    replace_the_gpu(clocks, folder / PREDICTION)
    real = dict(vars(program))
    loaded = []

    def load_cases(folders: Any, plan: Any, _: int, *more: Any, **options: Any) -> Any:
        with clocks.phase("preparation"):
            loaded.append(real["load_cases"](folders, plan, HELPERS, *more, **options))
        return loaded[0]

    def score_cases(network: Any, cases: Any, _: object, *more: Any, **options: Any) -> Any:
        names = [(str(number), str(number)) for number in range(MEASURED_CASES)]
        with clocks.phase("scoring"):
            return real["score_cases"](network, cases[:1] * MEASURED_CASES, names, *more, **options)

    def train(network: Any, cases: Any, plan: Any, task: Any, *more: Any) -> None:
        if task.round == 1:
            with clocks.phase("training"):
                real["train"](network, cases[:1] * TRAINING_CASES, plan, task, *more)
            return
        clocks.mark("second round")
        if "check_masks" in real:
            with clocks.phase("labels"):
                real["check_masks"](network, plan, loaded[0].listed)
        agent = os.getppid()
        clocks.mark("end")
        while os.getppid() == agent:  # which would start an ended program again
            time.sleep(0.1)
        os._exit(0)

    vars(program).update(load_cases=load_cases, score_cases=score_cases, train=train)
    program.main()


def run_agent() -> None:
    from fedward_node.trainer import launch

    replace_everywhere(launch.command, lambda *_, **__: [sys.executable, "-m", "fedward", "bench.speed.gpu_stand_in"])
    runpy.run_module("fedward_node.trainer", run_name="__main__")


if __name__ == "__main__":
    if sys.argv[1:]:
        run_agent()
    else:
        run_program(Path(os.environ[FOLDER]))
