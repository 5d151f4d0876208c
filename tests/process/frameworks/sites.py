"""Install the frameworks, and give a script its tasks through the trainer agent's own `ProgramProcess`."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import numpy as np
import pytest
from hack.forks import forked_programs, forked_ranks
from hack.kube.waiting import wait_until
from safetensors.numpy import load_file, save_file

from fedward import forkserver
from fedward.frameworks.notes import read_notes
from fedward.sockets import socket_root
from fedward_cli.local.processes import Ports, environment, forkserver_argv
from fedward_node.trainer.program import ProgramProcess, Result, Task
from fedward_protocol.plan import Plan

_COMMON = ("lightning-utilities==0.15.3", "psutil==7.2.2", "regex==2026.12.28", "torchmetrics==1.9.0")
VERSIONS = {
    "newest": ("lightning==2.6.6", "transformers==5.27.1", "accelerate==1.16.0", "tokenizers==0.23.1", "peft==0.22.0"),
    "oldest": (
        *("lightning==2.4.0", "pytorch-lightning==2.4.0", "peft==0.17.1"),
        *("transformers==4.57.6", "accelerate==1.10.1", "tokenizers==0.22.1", "huggingface-hub==0.36.0"),
    ),
}
"""They are no dependencies of Fedward, so the tests install them into a folder of their own."""
CASES = {"training": 10, "validation": 5, "test": 3}
"""With batches of two, of which two are accumulated, an epoch has three optimiser steps."""

HERE = Path(__file__).parent


@contextmanager
def installed(folder: Path, versions: str) -> Iterator[None]:
    """Let the programs that this process starts import the frameworks."""
    install = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--python", sys.executable, "--no-deps"]
    subprocess.run([*install, "--target", folder, *VERSIONS[versions], *_COMMON], check=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
        patch.setenv("HF_HUB_OFFLINE", "1")
        patch.setenv("CUDA_VISIBLE_DEVICES", "")
        patch.setenv("OMP_NUM_THREADS", "1")
        yield


@contextmanager
def preloaded() -> Iterator[None]:
    """Fork the programs from a server that has imported the frameworks."""
    if not forkserver.is_available():
        yield
        return
    with tempfile.TemporaryDirectory(prefix="fedward-", dir=socket_root()) as folder:
        socket = Path(folder) / "server"
        command = forkserver_argv(socket, ["lightning", "transformers.trainer", "torch._dynamo", "fedward.lightning"])
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, env=environment(1), cwd=folder) as server:
            try:
                wait_until("the fork server listens", socket.exists)
                with forked_programs(socket), forked_ranks(Path(folder)):
                    yield
            finally:
                server.kill()


class Site:
    """The only site of a job with three rounds of two epochs. The model of round N is the file `N.safetensors`."""

    def __init__(self, folder: Path, framework: str, **options: object) -> None:
        folder.mkdir(exist_ok=True)
        self.folder = folder
        self.state = folder / "state"
        self._script = HERE / f"{framework}_script.py"
        self._options = {"folder": str(folder), **options}
        self._program: ProgramProcess
        self.set_cases()

    def set_cases(self, **numbers: int) -> None:
        (self.folder / "cases.json").write_text(json.dumps(CASES | numbers))

    def train_plainly(self, epochs: int = 6, steps: int = 0, processes: int = 1) -> None:
        """Write the first model, and the model `plain` of a training without Fedward."""
        start = list(forkserver.CLIENT) if forkserver.VARIABLE in os.environ else [sys.executable]
        command = [*start, self._script, json.dumps(self._options | {"plain": [epochs, steps]})]
        if processes == 1:
            subprocess.run(command, check=True, cwd=self.folder)
            return
        # These variables take the place of torchrun, whose processes would each import the frameworks.
        with Ports() as ports:  # PyTorch cannot share a port that is still reserved
            host, _, port = ports.reserve().partition(":")
        group = os.environ | {"WORLD_SIZE": str(processes), "MASTER_ADDR": host, "MASTER_PORT": port}
        ranks = [{"RANK": str(rank), "LOCAL_RANK": str(rank)} for rank in range(processes)]
        started = [subprocess.Popen(command, cwd=self.folder, env=group | rank) for rank in ranks]
        assert [process.wait() for process in started] == [0] * processes

    def write_first_model(self) -> None:
        """Write a first model without training."""
        shapes = {"0.weight": (8, 3), "0.bias": 8, "3.weight": (1, 8), "3.bias": 1}
        shapes |= dict.fromkeys(("1.weight", "1.bias", "1.running_mean", "1.running_var"), 8)
        drawn = np.random.default_rng(0)
        model = {f"network.{name}": drawn.uniform(0.1, 1, shape).astype("f4") for name, shape in shapes.items()}
        save_file(model, self.folder / "0.safetensors")

    @asynccontextmanager
    async def running(
        self, rounds: int = 3, processes: int = 1, trainable: tuple[str, ...] = (), **fields: object
    ) -> AsyncIterator[ProgramProcess]:
        """Start the script, and tell it at the end that the job has finished."""
        files = {"train.py": self._script.read_text(), "script_parts.py": (HERE / "script_parts.py").read_text()}
        plan = {
            "federation": "fedward.example",
            "job": {"name": "try", "namespace": "research", "uid": "00000000-try"},
            "sites": ["north", "south"],
            "model": {"script": {"files": files, "args": [json.dumps(self._options)], "processes": processes}},
            "data": {"dataset": "rows", "format": "files", "testFraction": 0.2},
            "training": {"localEpochs": 2},
            "rounds": {"count": rounds, "quorum": 1, "deadlineS": 600, "graceS": 0},
        }
        if trainable:
            plan["model"]["trainable"] = trainable
        self._program = ProgramProcess(Plan.model_validate(plan | fields), "north", [self.folder], self.state)
        try:
            await self._program.start()
            yield self._program
        finally:
            await self._program.close(finished=True)

    async def train(self, number: int, start: int | None = None) -> Result:
        """Train a round, from the model of the round before or of the round `start`."""
        received = self._file(number - 1 if start is None else start)
        return await self._program.run(Task(number, received, self._file(number), evaluates=True), lambda _: None)

    async def evaluate(self, number: int, *, tests: bool = False) -> Result:
        task = Task(number, self._file(number), None, evaluates=True, tests=tests)
        return await self._program.run(task, lambda _: None)

    def model(self, name: int | str) -> dict[str, np.ndarray]:
        return load_file(self._file(name))

    def difference(self, first: int | str, second: int | str) -> float:
        one, other = self.model(first), self.model(second)
        return max(float(np.abs(one[name] - other[name]).max()) for name in one)

    def loss(self, name: int | str, split: str) -> float:
        """Compute a model's mean squared error without the frameworks."""
        import torch

        count = json.loads((self.folder / "cases.json").read_text())[split]
        inputs = torch.randn(16, 3, generator=torch.Generator().manual_seed(len(split)))[:count].numpy()
        model = {name.removeprefix("network."): values for name, values in self.model(name).items()}
        hidden = inputs @ model["0.weight"].T + model["0.bias"]
        hidden = (hidden - model["1.running_mean"]) / np.sqrt(model["1.running_var"] + 1e-5)
        outputs = (hidden * model["1.weight"] + model["1.bias"]) @ model["3.weight"][0] + model["3.bias"]
        return float(np.mean((outputs - inputs.sum(1) - 1) ** 2))

    def recorded(self, kind: str) -> list:
        """Return what the script has recorded, and forget it."""
        file = self.folder / f"{kind}.jsonl"
        values = [json.loads(line) for line in file.read_text().splitlines()]
        file.unlink()
        return values

    def warnings(self) -> list[str]:
        return list(map(str, read_notes(self.state)))

    def _file(self, name: int | str) -> Path:
        return self.folder / f"{name}.safetensors"
