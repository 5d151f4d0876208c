"""What a training program is started with, and its tasks, received from the trainer agent and returned to it."""

from __future__ import annotations

import functools
import json
import math
import os
import select
import socket
import sys
import time
import warnings
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray

from fedward.weights import read_weights
from fedward_protocol.plan import MOST_METRICS, metric_name
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import read_tensors, write_tensors

VARIABLE = "FEDWARD_JOB"
"""Environment variable that names the job file, which the trainer agent writes."""


@dataclass(frozen=True, slots=True)
class Job:
    """One site's part in a federated job.

    Attributes:
        plan: the job's plan (`fedward_protocol.plan.Plan`) as JSON, with names such as `localEpochs`.
        site: the site's name; empty at the hub.
        folders: the data sets' folders, mounted read-only; none at the hub.
        state: a folder that survives a restart of the program; everything in it may be lost.
        socket: where the trainer agent listens; None at the hub, where the program only creates the first model.
        initial: the file for the first model; None at a site.
        weights: existing weights that the first model starts from.
    """

    plan: dict[str, Any]
    site: str
    folders: tuple[Path, ...]
    state: Path
    socket: str | None = None
    initial: Path | None = None
    weights: Path | None = None

    @property
    def data(self) -> Path | None:
        """The data set's folder; None at the hub, where the program runs without data."""
        return self.folders[0] if self.folders else None

    def write(self, path: Path) -> None:
        """Write the job file."""
        fields = {name: getattr(self, name) for name in self.__slots__}
        path.write_text(json.dumps(fields | {"folders": [str(each) for each in self.folders]}, default=str))

    @classmethod
    def read(cls, path: Path) -> Job:
        """Read the job file."""
        fields = json.loads(path.read_text())
        for name in ("state", "initial", "weights"):
            fields[name] = Path(fields[name]) if fields[name] else None
        return cls(**fields | {"folders": tuple(map(Path, fields["folders"]))})


@functools.cache
def job() -> Job:
    """Return the job that this program was started for.

    Raises:
        RuntimeError: the program was not started by Fedward.
    """
    path = os.environ.get(VARIABLE)
    if path is None:
        raise RuntimeError("no federation to connect to; start the program with: fedward run PROGRAM --site NAME=DIR")
    return Job.read(Path(path))


Model: TypeAlias = Any
"""A torch.nn.Module, or a mapping from names to tensors or numpy arrays."""

Metric: TypeAlias = float | tuple[float, int]
"""A mean over the site's validation cases, or the sum over cases and their number."""

Arrays: TypeAlias = dict[str, NDArray[np.float32]]


def connect(model: Model, *, training_cases: int = 0, validation_cases: int = 0, skipped_cases: int = 0) -> Federation:
    """Connect to the federation.

    At the hub, where there is no data, this saves the model as the job's first one and ends the program. Call it before
    you read any data.

    Args:
        model: what is trained. Its floating-point parameters and buffers are exchanged as float32.
        training_cases: see `Federation`, whose attributes can also be set later.
        validation_cases: likewise.
        skipped_cases: likewise.

    Raises:
        RuntimeError: the program was not started by Fedward.
    """
    current = job()
    if current.initial is not None:
        if current.weights is not None:
            _load(model, read_weights(current.weights))
        first = _arrays(model)
        _check_first(first, current.plan["model"]["local"])
        write_tensors(current.initial, first)
        sys.exit(0)
    return Federation(current, training_cases, validation_cases, skipped_cases)


class DivergedError(RefusedError):
    """The trained weights are not finite. Another attempt may succeed, unlike after other refusals."""


class Federation:
    """The federated job, seen from one site. Iterate over it to receive its tasks.

    Attributes:
        site: this site's name.
        data: the folder of this site's data set, read-only.
        training_cases: shown at the hub, which then refuses a larger number of samples; 0 if unknown. The hub receives
            this and the next two when the iteration begins, which also says that the site is ready.
        validation_cases: weight of this site's metrics; with 0 each site counts the same.
        skipped_cases: cases left out because they could not be read.
    """

    def __init__(self, current: Job, training_cases: int, validation_cases: int, skipped_cases: int) -> None:
        self.site, self.data = current.site, current.folders[0]
        self.training_cases, self.validation_cases, self.skipped_cases = training_cases, validation_cases, skipped_cases
        self._job = current
        self._is_main = os.environ.get("RANK", "0") == "0"
        self._socket = socket.socket(socket.AF_UNIX)
        self._is_connected = False
        self._received = b""
        self._stopped = 0
        self._metric_names: dict[str, str] = {}  # the program's, by the name under which they are sent

    def __iter__(self) -> Iterator[Task]:
        if not self._is_connected:
            self._connect()
        while (message := self._receive()) is not None and "finish" not in message:
            if "task" in message:
                task = Task(self, message["task"])
                yield task
                task._end()

    def _connect(self) -> None:
        self._socket.connect(self._job.socket or "")
        self._is_connected = True
        cases = {"training": self.training_cases, "validation": self.validation_cases, "skipped": self.skipped_cases}
        processes = int(os.environ.get("WORLD_SIZE", "1"))
        self._send(connected={"cases": cases, "is_main": self._is_main, "processes": processes})

    def _send(self, **message: Any) -> None:
        self._socket.sendall(json.dumps(message).encode() + b"\n")

    def _receive(self, timeout: float | None = None) -> dict[str, Any] | None:
        """Return the next message; None after `timeout` seconds, or once the agent has gone."""
        while b"\n" not in self._received:
            if not select.select([self._socket], [], [], timeout)[0]:
                return None
            data = self._socket.recv(1 << 16)
            if not data:
                return None
            self._received += data
        line, _, self._received = self._received.partition(b"\n")
        message: dict[str, Any] = json.loads(line)
        return message

    def _is_stopped(self, number: int) -> bool:
        while self._stopped < number and (message := self._receive(timeout=0)) is not None:
            self._stopped = message.get("stop", self._stopped)
        return self._stopped >= number


class Task:
    """One round's work.

    Attributes:
        round: 1 to `rounds`; 0 for an evaluation of the first model.
        rounds: number of rounds in the job.
        trains: whether to train; otherwise only metrics are wanted.
        evaluates: whether metrics of the received model are wanted.
        epochs: passes over the training data in this round; 0 where the task only evaluates or the job counts steps.
        steps: optimiser steps in this round; 0 where the task only evaluates or the job counts epochs.
        learning_rate: `training.optimizer.lr`, by the job's schedule over all rounds.
        seed: for this site's random numbers in this round; the same after a restart.
    """

    def __init__(self, federation: Federation, fields: Mapping[str, Any]) -> None:
        self._federation, self._job = federation, federation._job
        self._number: int = fields["number"]
        self._model, self._output = Path(fields["model"]), Path(fields["output"])
        self._contributed_round: int = fields.get("contributed_round", 0)
        self._is_answered = False
        self._anchor: dict[str, Any] = {}
        self._seconds = {"evaluate": 0.0, "train": 0.0}
        self.round: int = fields["round"]
        self.rounds: int = fields["rounds"]
        self.trains: bool = fields["trains"]
        self.evaluates: bool = fields["evaluates"]
        self.epochs: int = fields["epochs"]
        self.steps: int = fields["steps"]
        self.learning_rate: float = fields["learning_rate"]
        self.seed: int = fields["seed"]
        self._stage, self._since = "evaluate" if self.evaluates else "train", time.monotonic()

    @property
    def stopped(self) -> bool:
        """Whether the result is no longer wanted. Leave the training loop then; the next task follows.

        A program that ignores this is killed after 30 seconds and started again.
        """
        return self._is_answered or self._federation._is_stopped(self._number)

    def load(self, model: Model) -> None:
        """Copy the global weights into the model, in place; tensors named by `model.local` get this site's own values.

        Raises:
            RefusedError: the model's tensors are not the federation's, or this site's own values are lost.
        """
        weights = read_tensors(self._model)
        if any(map(self._stays_local, weights)):
            weights |= self._read_local()
        _load(model, weights)

    def progress(
        self,
        fraction: float,
        *,
        loss: float = math.nan,
        cases: int = 0,
        stage: str = "train",
        data_wait: float | None = None,
        amp_scale: float | None = None,
    ) -> None:
        """Report progress to `fedward run`, `fedward watch` and Grafana. Calling it is optional.

        Args:
            fraction: of the stage, 0 to 1.
            loss: of the last step.
            cases: training cases processed since the last call.
            stage: "evaluate" or "train".
            data_wait: seconds spent waiting for data since the last call; stays in the hospital.
            amp_scale: the factor on the loss in mixed precision; stays in the hospital.
        """
        self._enter(stage)
        if self._federation._is_main:
            numbers = {"fraction": float(fraction), "loss": float(loss), "cases": int(cases)}
            optional = {"data_wait": data_wait, "amp_scale": amp_scale}
            numbers |= {name: float(value) for name, value in optional.items() if value is not None}
            self._federation._send(progress={"stage": stage, "gpu_uuid": _gpu_uuid(), **numbers})

    def check_metrics(self, metrics: Mapping[str, Metric]) -> None:
        """Check the metrics' names. Call it before training; `submit` does it too.

        Raises:
            RefusedError: they are too many, two would be sent under one name, or `evaluation.metric` is missing.
        """
        most = self._job.plan["evaluation"].get("maxMetrics") or MOST_METRICS
        if len(metrics) > most:
            detail = f"the program reports {len(metrics)} metrics; a job takes {most}, so report fewer"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        for name in metrics:
            other = self._federation._metric_names.setdefault(metric_name(name), name)
            if other != name:
                detail = (
                    f"the metrics {other!r} and {name!r} would both be sent as {metric_name(name)}; let their first "
                    "64 characters differ in ASCII letters or digits"
                )
                raise RefusedError(Reason.TRAINING_FAILED, detail)
        wanted = self._job.plan["evaluation"]["metric"]
        if self.evaluates and wanted and metrics and metric_name(wanted) not in map(metric_name, metrics):
            detail = (
                f"evaluation.metric is {wanted}, but the program reports {', '.join(metrics)}; set it to one of them"
            )
            raise RefusedError(Reason.TRAINING_FAILED, detail)

    def submit(
        self,
        model: Model,
        samples: int,
        metrics: Mapping[str, Metric] | None = None,
        *,
        steps: int = 0,
        loss: float = math.nan,
        epsilon: float = 0.0,
        delta: float = 0.0,
    ) -> None:
        """Return the trained model, and the metrics of the model that was received.

        Args:
            model: the trained model; not read where the task does not train.
            samples: number of training cases behind it: its weight in the average.
            metrics: by name; values that are not finite are left out.
            steps: optimiser steps taken.
            loss: mean training loss.
            epsilon: privacy loss of a patient in this job so far, if the program trains with differential privacy.
            delta: likewise.

        Raises:
            RefusedError: the model's tensors are not the federation's or not finite, `samples` is below 1,
                `evaluation.metric` is not among the metrics, or the task was submitted before.
        """
        if self._is_answered:
            detail = f"the program called task.submit() twice in round {self.round}; call it once, with all results"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        if self.stopped or not self._federation._is_main:
            return
        means = self._means(metrics or {})
        if self.trains:
            if samples < 1:
                raise RefusedError(Reason.TRAINING_FAILED, f"task.submit() got samples={samples}; it takes 1 or more")
            self._write(_arrays(model))
        self._enter(self._stage)
        result = {"samples": int(samples), "metrics": means, "steps": int(steps), "loss": float(loss)}
        result |= {"epsilon": float(epsilon), "delta": float(delta)}
        self._federation._send(submitted={**result, "number": self._number, "seconds": self._seconds})
        self._is_answered = True

    def proximal_term(self, model: Any) -> Any:
        """Return FedProx's penalty μ/2 · ‖w - w_global‖², to be added to the loss; μ is `training.proximal`.

        Li et al.: Federated Optimization in Heterogeneous Networks. MLSys 2020. https://arxiv.org/abs/1812.06127
        """
        weight = self._job.plan["training"]["proximal"]
        if not weight:
            return 0.0
        import torch

        parameters = {name: each for name, each in _unwrapped(model).named_parameters() if not self._stays_local(name)}
        if not self._anchor:
            received = read_tensors(self._model)
            self._anchor = {name: torch.from_numpy(received[name]).to(each.device) for name, each in parameters.items()}
        distances = [(each - self._anchor[name]).square().sum() for name, each in parameters.items()]
        return weight / 2 * torch.stack(distances).sum()

    def _end(self) -> None:
        """Check, when the program asks for the next task, that this one was answered."""
        if self._is_answered or not self._federation._is_main:
            return
        if not self.stopped:
            raise RefusedError(Reason.TRAINING_FAILED, f"the program left round {self.round} without task.submit()")
        self._federation._send(stopped=self._number)

    def _enter(self, stage: str) -> None:
        """Add the time since the last call to the stage that ends."""
        now = time.monotonic()
        self._seconds[self._stage] += now - self._since
        self._stage, self._since = stage, now

    def _means(self, metrics: Mapping[str, Metric]) -> dict[str, tuple[float, int]]:
        """Return each metric's sum over cases and their number."""
        means = {}
        for name, value in metrics.items():
            count = self._federation.validation_cases or 1
            total, count = value if isinstance(value, tuple) else (float(value) * count, count)
            if math.isfinite(total):
                means[metric_name(name)] = (float(total), int(count))
            else:
                warnings.warn(f"the metric {name} is {value}; it is left out", stacklevel=3)
        self.check_metrics(metrics)
        return means

    def _write(self, trained: Arrays) -> None:
        """Write the trained weights. Tensors named by `model.local` stay here; the file has their received values."""
        received = read_tensors(self._model)
        _check(trained, received)
        for name, values in trained.items():
            if not np.isfinite(values).all():
                detail = f"{name} is not finite after training; try a lower learning rate, or no mixed precision"
                raise DivergedError(Reason.TRAINING_FAILED, detail)
        if self.steps and self.round == 1 and all(np.array_equal(trained[name], received[name]) for name in received):
            detail = "the model was not trained; the job sets training.localSteps, so train for task.steps"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        local = set(filter(self._stays_local, received))
        if local:
            own = self._local_file(self.round)
            write_tensors(own, {name: trained[name] for name in local})
            for old in self._local_files()[:-1]:  # the last one is needed if this round is repeated
                old.unlink()
        write_tensors(self._output, {name: (received if name in local else trained)[name] for name in received})

    def _stays_local(self, name: str) -> bool:
        return any(fnmatchcase(name, pattern) for pattern in self._job.plan["model"]["local"])

    def _read_local(self) -> Arrays:
        """Return this site's latest own tensors; none before it has trained."""
        latest = max(self._local_files(), default=None)
        if latest is not None and latest >= self._local_file(self._contributed_round):
            return read_tensors(latest)
        if self._contributed_round:
            detail = (
                f"the state folder lacks those of round {self._contributed_round}; restore it, or start a new job "
                "with a lasting folder (on a cluster, the policy's stateVolume)"
            )
            raise RefusedError(Reason.LOCAL_LAYERS_LOST, detail)
        if self._model_round:
            message = f"this site has no values of model.local in round {self.round}, and uses the initial ones"
            warnings.warn(message, stacklevel=3)
        return {}

    @property
    def _model_round(self) -> int:
        return self.round - 1 if self.trains else self.round

    def _local_file(self, round_number: int) -> Path:
        return self._job.state / f"local-{round_number:05}.safetensors"

    def _local_files(self) -> list[Path]:
        """Return the files of this site's own tensors that are not newer than the received model, oldest first."""
        newest = self._local_file(self._model_round)
        return sorted(each for each in self._job.state.glob("local-*.safetensors") if each <= newest)


def _unwrapped(model: Any) -> Any:
    """Return the module inside DistributedDataParallel or torch.compile."""
    while type(model).__name__ in ("DistributedDataParallel", "DataParallel", "OptimizedModule"):
        model = model._orig_mod if hasattr(model, "_orig_mod") else model.module
    return model


def _tensors(model: Model) -> dict[str, Any]:
    """Return the floating-point tensors of a model, which share its memory."""
    found = model if isinstance(model, Mapping) else _unwrapped(model).state_dict()
    for name, each in found.items():
        if not hasattr(each, "dtype"):
            detail = f"{name} is no tensor but a {type(each).__name__}; combine modules in a torch.nn.ModuleDict"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        if "complex" in str(each.dtype):
            detail = f"{name} is complex, which cannot be exchanged; store torch.view_as_real() of it in the model"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
    return {name: each for name, each in found.items() if "float" in str(each.dtype)}


def _arrays(model: Model) -> Arrays:
    return {
        name: np.asarray(each.detach().cpu().float() if hasattr(each, "detach") else each, np.float32)
        for name, each in _tensors(model).items()
    }


def _check_first(model: Arrays, local: Sequence[str]) -> None:
    """Check the federation's first model, and that each pattern of `model.local` matches a tensor.

    Raises:
        RefusedError: TRAINING_FAILED.
    """
    for name, values in model.items():
        if not np.isfinite(values).all():
            detail = f"{name} has values that are not finite before training; for a constant, use persistent=False"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
    for pattern in local:
        if not any(fnmatchcase(name, pattern) for name in model):
            detail = f"model.local: {pattern} matches no tensor; the model has {', '.join(list(model)[:5])}, ..."
            raise RefusedError(Reason.TRAINING_FAILED, detail)


def _load(model: Model, weights: Mapping[str, NDArray[np.float32]]) -> None:
    own = _tensors(model)
    _check(own, weights)
    for name, tensor in own.items():
        if isinstance(tensor, np.ndarray):
            tensor[...] = weights[name]
        else:
            import torch

            tensor.detach().copy_(torch.from_numpy(weights[name]))


def _check(own: Mapping[str, Any], expected: Mapping[str, Any]) -> None:
    """Check that the program's model has the federation's tensors.

    Raises:
        RefusedError: TRAINING_FAILED.
    """
    for name in sorted(own.keys() | expected.keys()):
        here, there = (tuple(each[name].shape) if name in each else "missing" for each in (own, expected))
        if here != there:
            detail = f"{name} is {here} in the program's model and {there} in the federation's"
            raise RefusedError(Reason.TRAINING_FAILED, detail)


def _gpu_uuid() -> str | None:
    """Return which GPU the program uses, without importing torch or starting CUDA."""
    try:
        cuda = sys.modules["torch"].cuda
        return str(cuda.get_device_properties(cuda.current_device()).uuid) if cuda.is_initialized() else None
    except (KeyError, AttributeError, RuntimeError):  # no torch, an old one, or a failing driver
        return None
