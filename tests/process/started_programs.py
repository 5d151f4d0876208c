"""Start a training program, and build the tasks of its rounds."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from types import MappingProxyType

import numpy as np

from fedward_node.trainer.program import ProgramProcess, Task
from fedward_protocol.plan import Data, JobIdentity, Model, Plan, Rounds, Script, Training
from fedward_protocol.tensors import write_tensors

SMALL = """
import os, signal, time
import fedward, numpy as np
model = {{"w": np.zeros((2, 2), "f4")}}
started = fedward.job().state / "started"
is_first = not started.exists()
started.touch()
federation = fedward.connect(model, validation_cases=5)
for task in federation:
    task.load(model)
    {work}
    task.submit(model, samples=8, metrics={{"accuracy": 0.5}})
"""
TWO_STEPS = Training(local_steps=2)


@asynccontextmanager
async def started(
    folder: Path,
    text: str,
    processes: int = 1,
    site: str = "north",
    training: Training = TWO_STEPS,
    options: Mapping[str, object] = MappingProxyType({}),
    **shapes: tuple[int, ...],
) -> AsyncIterator[ProgramProcess]:
    """Start a program in a folder that holds a first model of zeros."""
    plan = Plan(
        federation="fedward.example",
        job=JobIdentity(name="try", namespace="research", uid="00000000-try"),
        sites=("north",),
        model=Model(script=Script(files={"train.py": text}, processes=processes), local=("head.*",)),
        data=Data(dataset="slices", format="files"),
        training=training,
        rounds=Rounds(count=2, quorum=1, deadline_s=60, grace_s=0),
    )
    write_tensors(folder / "0.safetensors", {name: np.zeros(shape, "f4") for name, shape in shapes.items()})
    program = ProgramProcess(plan, site, [folder], folder / f"state-{site}", **options)
    try:
        await program.start()
        yield program
    finally:
        await program.close(finished=True)


def round_of(folder: Path, number: int) -> Task:
    """Return the task to train the model of the round before."""
    models = (folder / f"{each}.safetensors" for each in (number - 1, number))
    return Task(number, *models, evaluates=True)
