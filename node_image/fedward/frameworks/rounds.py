"""Answer a site's tasks from inside one training of a framework.

The training runs once for the whole job, so whatever a script does at its start or end happens once. The framework's
callback calls `Rounds.start`, `undo_start_hooks` before the first step, `step` after each optimiser step, `exchange`
between two rounds, and `end`. Only if the next task does not continue the training, as after a missed round, is it left
and resumed from a checkpoint.
"""

from __future__ import annotations

import math
import os
import warnings
from collections.abc import Callable, Mapping
from contextlib import ExitStack, nullcontext, suppress
from pathlib import Path
from typing import TypeAlias

import torch

from fedward.checkpoints import SCHEDULE_FOLLOWS_JOB
from fedward.client import Federation
from fedward.frameworks.checks import check_seed, refuse, warn_if_cut_short
from fedward.frameworks.notes import note
from fedward.frameworks.randomness import diverge
from fedward.frameworks.scoring import Checksums, evaluating, watching_for_copies
from fedward.job_file import job
from fedward.models import Arrays, copy_buffers, load_into, named_like, part_of
from fedward.task import Metric, Task

Evaluate: TypeAlias = Callable[[bool], Mapping[str, Metric]]
"""Returns the model's metrics on the test cases if its argument is true, and otherwise on the validation cases."""

_WATCHED_SCORINGS = 2
"""A moving average differs from the model only once it has trained, so the first scoring cannot show it."""


class _InterruptedError(Exception):
    """The next task does not continue the running training."""


class _Loaded:
    """A model that has just got the global weights, to which a script's hooks may then give other values."""

    def __init__(self, model: torch.nn.Module) -> None:
        self._model = model
        self._parameters = dict(model.named_parameters())
        self._checksums = Checksums(model)
        self._buffers = copy_buffers(model)

    def check_changes(self, task: Task) -> None:
        """Warn of changed parameters, and refuse changed buffers, before the global model replaces them."""
        # A hook may also have replaced a whole part, for example by a pretrained one.
        now = named_like(dict(self._model.named_parameters()), self._parameters)
        if any(self._checksums.has_changed(now[name], self._parameters.get(name)) for name in now):
            statement = "the weights that the script sets in its hooks are replaced by the global model"
            note("initial-weights", statement, "set them before fedward.connect(), or use model.initial")
        task._exchange.check_buffers(self._model, self._buffers)


def lacks_cases(federation: Federation, *, tests: bool) -> bool:
    """Return whether this site is known to have no test cases, or else no validation cases."""
    if federation.test_cases is None:  # the program has split its data itself, and 0 means unknown
        return False
    return not (federation.test_cases if tests else federation.validation_cases)


def with_count(federation: Federation, means: Mapping[str, float], cases: int, *, tests: bool) -> Mapping[str, Metric]:
    """Give a Trainer's metrics the number of `cases` that it has scored, unless the script has stated that number."""
    stated = federation.test_cases if tests and federation.test_cases is not None else federation.validation_cases
    if stated or not cases:
        return means
    return {name: (mean * cases, cases) for name, mean in means.items()}


class Rounds:
    """A site's tasks, as one training sees them.

    Attributes:
        task: the current task.
        draft: where the framework saves the current round's checkpoint before `exchange`, and at the training's end.
    """

    task: Task
    draft: Path

    def __init__(self, federation: Federation, model: torch.nn.Module, evaluate: Evaluate) -> None:
        self._federation = federation
        self._model = model
        self._evaluate = evaluate
        self._tasks = iter(federation)
        self._has_ended = False
        self._has_started = False
        self._checkpoint = ExitStack()
        self._previous: Path | None = None
        self._loaded: _Loaded | None = None
        self._metrics: Mapping[str, Metric] = {}
        self._frozen: Arrays = {}
        self._scorings = 0
        self._fraction = 0.0
        self._losses: list[float] = []

    def serve(self, train: Callable[[Path | None], None]) -> None:
        """Answer all tasks. `train` runs the framework's training, from a checkpoint if it gets one."""
        (job().state / SCHEDULE_FOLLOWS_JOB).touch()
        self._receive()
        while not self._has_ended:
            if not self.task.trains:
                self._answer_evaluation()
                continue
            self.task.load(self._model)  # callbacks copy the model before `start`
            # A checkpoint replaces the weights too, which would look like the work of a hook.
            self._loaded = _Loaded(self._model) if self._previous is None else None
            self._has_started = False
            with suppress(_InterruptedError):
                train(self._previous)
                if not self._has_started:
                    refuse("the Trainer found no training batch; check the loader's batch size and drop_last")
                if self.task.round < self.task.rounds:
                    place = f"round {self.task.round} of {self.task.rounds}"
                    refuse(f"the script ended its training in {place}; let the Trainer run for the job's whole length")
                # Only now has a callback put its moving average into the model.
                load_into(part_of(self._model, self._frozen), self._frozen)
                self._submit()
        warn_if_cut_short()

    def start(self) -> None:
        """Begin a training's first round, after the framework has restored its checkpoint."""
        self._has_started = True
        if self.task.round == 1:
            check_seed()
        if self._loaded is not None:
            self._loaded.check_changes(self.task)
        if self.task.round > 1 and self._previous is None:
            statement = "a site had no checkpoint of an earlier round, so its optimiser started again"
            note("checkpoint", statement, "unless the site has joined late, give it a state volume")
            # The script's own seed would repeat the random numbers of round 1.
            diverge(self.task.seed + int(os.environ.get("RANK", "0")))
        self._begin()
        self._loaded = _Loaded(self._model)

    def undo_start_hooks(self) -> None:
        """Load the global model again, once after `start`, because the script's hooks for that moment follow ours."""
        if self._loaded is not None:
            self._loaded.check_changes(self.task)
            self._loaded = None
            self.task.load(self._model)

    def step(self, fraction: float, loss: float) -> None:
        """Report an optimiser step, and leave the training if the round's result is no longer wanted."""
        self._fraction = min(fraction, 1.0)
        self._losses.append(loss)
        self.task.progress(self._fraction, loss=loss)
        if self.task.stopped:
            self._receive()
            raise _InterruptedError

    def keep_alive(self) -> None:
        """Show that the program does not hang while the script runs its own validation."""
        self.task.progress(self._fraction)

    def exchange(self) -> None:
        """Submit the round and begin the next one, or leave the training if that is not the next task."""
        following = self.task.round + 1
        self._submit()
        while not (self._has_ended or self.task.trains or self.task.tests):
            self._answer_evaluation()
        if self._has_ended or self.task.tests or self.task.round != following:
            raise _InterruptedError
        self._begin()

    def end(self) -> None:
        """Note the frozen tensors after the last step, before a callback puts its moving average into the model.

        The average of a constant differs from it by rounding, which `model.trainable` would refuse as training.
        """
        self._frozen = self.task._exchange.intact_frozen(self._model)

    def _begin(self) -> None:
        self.task.load(self._model)
        self._metrics = self._score() if self.task.evaluates else {}
        self.task.check_metrics(self._metrics)
        self._fraction = 0.0
        self._losses = []
        self.task.progress(0.0)

    def _submit(self) -> None:
        self._checkpoint.close()
        finite = list(filter(math.isfinite, self._losses))
        loss = sum(finite) / len(finite) if finite else math.nan
        samples = self._federation.training_cases
        self.task.submit(self._model, samples, self._metrics, steps=len(self._losses), loss=loss)
        self._receive()

    def _answer_evaluation(self) -> None:
        self.task.load(self._model)
        if self.task.tests:
            self.task.submit_test(self._score())
        else:
            self.task.submit(self._model, 0, self._score())
        self._receive()

    def _receive(self) -> None:
        self._checkpoint.close()
        task = next(self._tasks, None)
        if task is None:
            self._has_ended = True
            return
        self.task = task
        if task.trains:
            with warnings.catch_warnings(action="ignore"):  # that the schedule starts again, which it does not here
                self._previous, self.draft = self._checkpoint.enter_context(task.checkpoint())

    def _score(self) -> Mapping[str, Metric]:
        if lacks_cases(self._federation, tests=self.task.tests):
            return {}
        self._scorings += 1
        watching = watching_for_copies(self._model) if self._scorings <= _WATCHED_SCORINGS else nullcontext()
        with evaluating(self._model), watching:
            return self._evaluate(self.task.tests)
