"""Run a whole job in one `Trainer.fit` of Lightning."""

from __future__ import annotations

import heapq
import importlib
import inspect
import math
import signal
import threading
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import torch

from fedward.client import Federation
from fedward.frameworks import checks
from fedward.frameworks.lightning_scoring import Scorer
from fedward.frameworks.notes import note
from fedward.frameworks.randomness import RandomState, diverge, random_state, set_random_state
from fedward.frameworks.rounds import Evaluate, Rounds
from fedward.frameworks.schedules import Snapshot, check_length, follows_metric
from fedward.length import JobLength, job_length
from fedward.models import unwrapped
from fedward.task import Metric

__all__ = ["fit"]

OLDEST = (2, 4)
NEWEST = (2, 6)
"""The supported minor versions. Resuming and scoring use the Trainer's loops, which are no stable interface."""

_KEY = "fedward"


def fit(
    federation: Federation,
    trainer: Any,
    model: Any,
    train_dataloaders: Any = None,
    val_dataloaders: Any = None,
    datamodule: Any = None,
    *,
    test: Any = None,
    evaluate: Evaluate | None = None,
) -> None:
    """Take the place of `trainer.fit(model, ...)`, and return when the job has ended.

    The job decides the length of the training. The metrics are what `validation_step` logs for the global model.

    Args:
        federation: the result of `connect`, after `cases()` or `split()`.
        trainer: a Trainer of `lightning` or `pytorch_lightning`, for one device or DDP.
        model: the LightningModule that was given to `connect`.
        train_dataloaders, val_dataloaders, datamodule: as for `Trainer.fit`.
        test: the loader of the test cases, a function that returns it, or a datamodule with a `test_dataloader`.
        evaluate: computes the metrics instead of `validation_step`, for example with `per_case`. Its argument is true
            for the test cases, and false for the validation cases. It must call the model directly, which is then on
            the Trainer's device.

    Raises:
        RefusedError: the Trainer or the job has a setting that cannot work; the message names the remedy.
    """
    package = _package_of(trainer)
    checks.check_version("Lightning", package.__version__, OLDEST, NEWEST)
    checks.check_job(federation, can_test=test is not None or evaluate is not None)
    _check_strategy(package, trainer)
    if isinstance(train_dataloaders, package.LightningDataModule):
        train_dataloaders, datamodule = None, train_dataloaders
    if evaluate is None:
        evaluate = Scorer(federation, package, trainer, unwrapped(model), val_dataloaders, datamodule, test)
    else:
        evaluate = partial(_evaluate_on_device, trainer, model, evaluate)
    rounds = Rounds(federation, model, evaluate)
    stated = JobLength(max(trainer.max_epochs or 0, 0), max(trainer.max_steps, 0))
    # Lightning 2.6 loads only tensors by default. This checkpoint is the program's own.
    options = {"weights_only": False} if "weights_only" in inspect.signature(trainer.fit).parameters else {}

    def train(checkpoint: Path | None) -> None:
        callback = type("Fedward", (_Exchange, package.Callback), {})(package, rounds, stated)
        _set_length(trainer)
        _set_position(trainer, 0, 0)  # a Trainer that has finished would not start again
        trainer.callbacks.insert(0, callback)  # the others must see the global weights
        try:
            trainer.fit(model, train_dataloaders, val_dataloaders, datamodule, checkpoint, **options)
        finally:
            trainer.callbacks.remove(callback)

    rounds.serve(train)


def _evaluate_on_device(trainer: Any, model: Any, evaluate: Evaluate, tests: bool) -> Mapping[str, Metric]:
    """Call a script's function with the model on the Trainer's device. Outside `fit`, Lightning keeps it on the CPU."""
    unwrapped(model).to(trainer.strategy.root_device)
    return evaluate(tests)


def _package_of(trainer: Any) -> Any:
    """Return `lightning.pytorch` or `pytorch_lightning`, whose classes cannot be mixed."""
    modules = [kind.__module__ for kind in type(trainer).__mro__]
    if any(module.startswith("pytorch_lightning.") for module in modules):
        return importlib.import_module("pytorch_lightning")
    if not any(module.startswith("lightning.pytorch.") for module in modules):
        checks.refuse(f"fedward.lightning.fit() got a {type(trainer).__name__}; pass Lightning's Trainer second")
    return importlib.import_module("lightning.pytorch")


def _check_strategy(package: Any, trainer: Any) -> None:
    strategy, known = trainer.strategy, package.strategies
    is_plain = isinstance(strategy, known.SingleDeviceStrategy | known.DDPStrategy)
    if not is_plain or isinstance(strategy, known.DeepSpeedStrategy):
        checks.refuse(f'{type(strategy).__name__} keeps its own copies of the weights; use one device or "ddp"')
    if getattr(strategy, "_start_method", "popen") != "popen":
        checks.refuse('the Trainer cannot start processes of its own; use "ddp", and set model.script.processes')
    checks.check_processes(trainer.num_devices * trainer.num_nodes, "give it as many devices, or change the job")


def _set_length(trainer: Any) -> None:
    epochs, steps = job_length()
    loop = trainer.fit_loop
    loop.max_epochs = epochs or -1
    loop.epoch_loop.max_steps = steps or -1
    # Lightning ignores `should_stop` below the minimum.
    loop.min_epochs = epochs
    loop.epoch_loop.min_steps = steps


def _set_position(trainer: Any, epochs: int, steps: int) -> None:
    """Set `trainer.current_epoch` and `trainer.global_step`."""
    loop = trainer.fit_loop
    for counter in (loop.epoch_progress.total, loop.epoch_progress.current):
        counter.ready = counter.started = counter.processed = counter.completed = epochs
    loop.epoch_loop.automatic_optimization.optim_progress.optimizer.step.total.completed = steps
    loop.epoch_loop.manual_optimization.optim_step_progress.total.completed = steps
    loop.epoch_loop._batches_that_stepped = steps  # the loggers' axis


def _steps_per_epoch(trainer: Any) -> int | None:
    """Return the number of optimiser steps in an epoch; None if the loader has no length."""
    batches = trainer.num_training_batches
    return None if math.isinf(batches) else math.ceil(batches / trainer.accumulate_grad_batches)


class _Exchange:
    """The hooks of the callback that ends and begins the rounds of one call of `Trainer.fit`."""

    def __init__(self, package: Any, rounds: Rounds, stated: JobLength) -> None:
        self._package = package
        self._rounds = rounds
        self._stated = stated
        self._sigterm = signal.getsignal(signal.SIGTERM)
        self._schedules = Snapshot(())
        self._saving: dict[str, Any] | None = None
        self._restored: dict[str, Any] = {}
        self._random_state: RandomState | None = None
        self._reported_step = 0

    def on_save_checkpoint(self, _trainer: Any, _model: Any, checkpoint: dict[str, Any]) -> None:
        if self._saving is not None:  # the script's own checkpoints stay as they are
            checkpoint[_KEY] = self._saving

    def on_load_checkpoint(self, _trainer: Any, _model: Any, checkpoint: dict[str, Any]) -> None:
        if _KEY in checkpoint:
            self._restored = checkpoint[_KEY]
            # The job decides the position. Lightning would also skip the epoch at whose start this was saved.
            del checkpoint["loops"]

    def on_fit_start(self, trainer: Any, _model: Any) -> None:
        stopper = self._package.callbacks.EarlyStopping
        if any(isinstance(callback, stopper) for callback in trainer.callbacks):
            checks.note_early_stopping()
            # It would fail at a site without validation cases.
            trainer.callbacks = [callback for callback in trainer.callbacks if not isinstance(callback, stopper)]
        self._schedules = Snapshot(config.scheduler for config in self._timed_configs(trainer))

    def on_train_start(self, trainer: Any, model: Any) -> None:
        if threading.current_thread() is threading.main_thread() and self._sigterm is not None:
            # Lightning's handler only sets a flag, which nothing reads while the site waits for the hub.
            signal.signal(signal.SIGTERM, self._sigterm)
        if self._rounds.task.round > 1:
            self._catch_up(trainer, model)
        else:
            self._check_length(trainer, model)
        self._reported_step = trainer.global_step
        self._rounds.start()

    def on_train_epoch_start(self, trainer: Any, _model: Any) -> None:
        self._rounds.undo_start_hooks()
        if self._random_state is not None:  # only now, because the script's `on_train_start` may fix a seed
            set_random_state(self._random_state)
            self._random_state = None
        # Not at the end of an epoch, where the module's hook, checkpoints and schedulers are still to come.
        self._exchange_if_due(trainer)

    def on_train_batch_start(self, trainer: Any, *_: Any) -> None:
        self._exchange_if_due(trainer)

    def on_train_batch_end(self, trainer: Any, model: Any, outputs: Any, _batch: Any, batch_index: int) -> None:
        if trainer.should_stop:
            checks.note_early_stopping()
        loss = outputs.get("loss") if isinstance(outputs, Mapping) else outputs
        loss = float(loss) if isinstance(loss, torch.Tensor) and loss.numel() == 1 else math.nan
        if model.automatic_optimization:
            loss *= trainer.accumulate_grad_batches  # Lightning has divided it
        task = self._rounds.task
        if task.steps:
            done = trainer.global_step / task.steps
        else:
            done = (trainer.current_epoch + (batch_index + 1) / trainer.num_training_batches) / task.epochs
        for _ in range(self._reported_step, trainer.global_step):
            self._rounds.step(done - (task.round - 1), loss)
        self._reported_step = trainer.global_step

    def on_validation_batch_end(self, trainer: Any, *_: Any, **__: Any) -> None:
        if not trainer.sanity_checking:
            self._rounds.keep_alive()

    def on_train_end(self, trainer: Any, _model: Any) -> None:
        self._save(trainer)
        self._rounds.end()

    def _exchange_if_due(self, trainer: Any) -> None:
        task = self._rounds.task
        done = trainer.global_step if task.steps else trainer.current_epoch
        if task.round < task.rounds and done >= task.round * (task.steps or task.epochs):
            self._save(trainer)
            self._rounds.exchange()

    def _save(self, trainer: Any) -> None:
        states: list[RandomState | None] = [random_state()]
        if trainer.world_size > 1:
            states *= trainer.world_size
            torch.distributed.all_gather_object(states, random_state())
        task = self._rounds.task
        self._saving = {
            "round": task.round,
            "rounds": task.rounds,
            "epochs": trainer.current_epoch,
            "steps": trainer.global_step,
            "steps_per_epoch": _steps_per_epoch(trainer),
            "random": states,
        }
        trainer.save_checkpoint(self._rounds.draft, weights_only=False)
        self._saving = None

    def _timed_configs(self, trainer: Any) -> list[Any]:
        return [config for config in trainer.lr_scheduler_configs if not follows_metric(config.scheduler)]

    def _check_length(self, trainer: Any, model: Any) -> None:
        epochs, steps = job_length()
        totals: dict[str, float] = {"epoch": epochs, "step": steps}
        if per_epoch := _steps_per_epoch(trainer):
            totals = {"epoch": epochs or steps / per_epoch, "step": steps or epochs * per_epoch}
        schedulers = []
        for config in self._timed_configs(trainer):
            # With manual optimisation, only the script knows when it steps its schedulers.
            total = totals[config.interval] if model.automatic_optimization else 0
            schedulers.append((config.scheduler, total / config.frequency or None))
        check_length(self._stated, schedulers)

    def _catch_up(self, trainer: Any, model: Any) -> None:
        """Put the counters, the schedules and the random generators where the job is."""
        task, saved = self._rounds.task, self._restored
        earlier = task.round - 1
        per_epoch = _steps_per_epoch(trainer)
        # Where neither the job nor the loader gives a number, the earlier rounds do.
        growth = earlier / saved["round"] if saved else 0.0
        steps = earlier * task.steps or round(saved.get("steps", 0) * growth)
        epochs = earlier * task.epochs or round(saved.get("epochs", 0) * growth)
        if per_epoch and task.steps:
            epochs = steps // per_epoch
        elif per_epoch and not saved:
            steps = epochs * per_epoch
        # Opt-outs change the steps in an epoch.
        now = {"round": earlier, "rounds": task.rounds, "steps_per_epoch": per_epoch}
        if any(saved.get(key) != value for key, value in now.items()):
            if model.automatic_optimization:
                scheduled = epochs * per_epoch if per_epoch and task.epochs else steps
                self._replay(trainer, model, epochs, scheduled)
            else:
                self._replay_manual(growth)
        self._check_length(trainer, model)
        _set_position(trainer, epochs, steps)
        if len(saved.get("random", ())) > trainer.global_rank:
            self._random_state = saved["random"][trainer.global_rank]
        elif saved:
            diverge(task.seed + trainer.global_rank)

    def _replay(self, trainer: Any, model: Any, epochs: int, steps: int) -> None:
        """Step new schedulers in the order in which a training of that length does."""
        configs = self._timed_configs(trainer)
        per_epoch = _steps_per_epoch(trainer) or steps / max(epochs, 1)
        # Each event is (time in steps, unit, number). An epoch ends after its last step.
        ends_of_epochs = ((number * per_epoch + 0.5, "epoch", number) for number in range(1, epochs + 1))
        ends_of_steps = ((number, "step", number) for number in range(1, steps + 1))
        epoch = 0
        with self._schedules.replay():
            for time, unit, number in heapq.merge(ends_of_epochs, ends_of_steps):
                _set_position(trainer, epoch, int(time))  # `lr_scheduler_step` may read it
                for config in configs:
                    if config.interval == unit and number % config.frequency == 0:
                        model.lr_scheduler_step(config.scheduler, None)
                if unit == "epoch":
                    epoch = number

    def _replay_manual(self, growth: float) -> None:
        """Step new schedulers at the pace at which the script has stepped the restored ones."""
        schedulers = self._schedules.schedulers
        if growth and all(hasattr(scheduler, "last_epoch") for scheduler in schedulers):
            positions = [round(scheduler.last_epoch * growth) for scheduler in schedulers]
            with self._schedules.replay():
                for scheduler, position in zip(schedulers, positions, strict=True):
                    for _ in range(position):
                        scheduler.step()
        elif schedulers:
            statement = "a site's schedule is behind the job, because the script steps its schedulers itself"
            note("manual-schedule", statement, "compute the learning rate from the Trainer's current_epoch")
