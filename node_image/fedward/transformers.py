"""Run a whole job in one `Trainer.train` of Hugging Face's Transformers."""

from __future__ import annotations

import importlib
import json
import math
import re
import shutil
from collections.abc import Iterator, Mapping, Sized
from contextlib import contextmanager
from numbers import Real
from pathlib import Path
from typing import Any

import torch

from fedward.client import Federation
from fedward.frameworks import checks
from fedward.frameworks.notes import note
from fedward.frameworks.overrides import replaced
from fedward.frameworks.rounds import Evaluate, Rounds, lacks_cases, with_count
from fedward.frameworks.schedules import Snapshot, check_length, follows_metric
from fedward.job_file import job
from fedward.length import JobLength, job_length
from fedward.task import Metric

__all__ = ["train"]

OLDEST = (4, 57)
NEWEST = (5, 27)
"""The supported minor versions. Checkpoints are saved and restored by methods that are no stable interface."""

_STATE = "trainer_state.json"
_POSITION = "fedward.json"
_NO_SCORE = re.compile(r"_(runtime|per_second|model_preparation_time|jit_compilation_time|mem_[cg]pu_\w+_delta)$")
"""The endings of the Trainer's measurements of time and memory."""


def train(federation: Federation, trainer: Any, *, test: Any = None, evaluate: Evaluate | None = None) -> Any:
    """Take the place of `trainer.train()`, and return its result when the job has ended.

    The job decides the length of the training. The metrics are those of `trainer.evaluate()` for the global model,
    without the prefix `eval_`.

    Args:
        federation: the result of `connect`, after `cases()` or `split()`.
        trainer: a Trainer for one device or DDP, with the model that was given to `connect`.
        test: the dataset of the test cases.
        evaluate: computes the metrics instead of the Trainer, for example with `per_case`. Its argument is true for
            the test cases, and false for the validation cases.

    Raises:
        RefusedError: the Trainer or the job has a setting that cannot work; the message names the remedy.
    """
    package = importlib.import_module("transformers")
    if not isinstance(trainer, package.Trainer):
        checks.refuse(f"fedward.transformers.train() got a {type(trainer).__name__}; pass the Trainer second")
    checks.check_version("Transformers", package.__version__, OLDEST, NEWEST)
    checks.check_job(federation, can_test=test is not None or evaluate is not None)
    _check_trainer(trainer)
    _override_choices(package, trainer, federation)

    def score(tests: bool) -> Mapping[str, Metric]:
        dataset = test if tests else trainer.eval_dataset
        if dataset is None:
            return {}
        return with_count(federation, _score(trainer, test if tests else None), _count_cases(dataset), tests=tests)

    rounds = Rounds(federation, trainer.model, evaluate or score)
    training = _Training(package, trainer, rounds)
    rounds.serve(training.run)
    return training.result or package.trainer_utils.TrainOutput(trainer.state.global_step, math.nan, {})


def _check_trainer(trainer: Any) -> None:
    args = trainer.args
    unsupported = {
        "DeepSpeed": trainer.is_deepspeed_enabled,
        "FSDP": trainer.is_fsdp_enabled,
        "a schedule-free optimiser": "schedule_free" in args.optim,
    }
    for name, is_used in unsupported.items():
        if is_used:
            checks.refuse(f"{name} keeps its own copies of the weights; train without it, on one device or with DDP")
    if trainer.model_init is not None:
        checks.refuse("model_init would replace the federation's model; pass that model to the Trainer instead")
    if args.auto_find_batch_size:
        checks.refuse("auto_find_batch_size would start the training again; set per_device_train_batch_size instead")
    if job_length().epochs and trainer.train_dataset is not None and not isinstance(trainer.train_dataset, Sized):
        checks.refuse("the training dataset has no length, so it has no epochs; set the job's training.localSteps")
    checks.check_processes(args.world_size, "on a CPU, set use_cpu=True and ddp_backend='gloo'")


def _override_choices(package: Any, trainer: Any, federation: Federation) -> None:
    """Turn off what would let each site choose its own end and its own best model."""
    args = trainer.args
    if args.load_best_model_at_end:
        args.load_best_model_at_end = False
        if not job().plan["evaluation"]["metric"]:
            statement = "load_best_model_at_end is turned off, so the final model is the last one"
            note("best-model", statement, "set the job's evaluation.metric to get the best one")
    for callback in list(trainer.callback_handler.callbacks):
        if isinstance(callback, package.EarlyStoppingCallback):
            checks.note_early_stopping()
            trainer.remove_callback(callback)
    if lacks_cases(federation, tests=False):  # the Trainer would miss its `metric_for_best_model`
        args.eval_strategy = package.IntervalStrategy.NO
        args.eval_on_start = False


def _count_cases(dataset: Any) -> int:
    """Return the length of a dataset, or of the smallest of several named ones; 0 if it is unknown."""
    if isinstance(dataset, dict):
        return min(map(_count_cases, dataset.values()), default=0)
    return len(dataset) if isinstance(dataset, Sized) else 0


def _score(trainer: Any, dataset: Any) -> dict[str, float]:
    """Evaluate the model on a dataset, or on the Trainer's own, without the script's callbacks."""
    args = trainer.args
    options = {
        "dataloader_drop_last": False,
        "dataloader_persistent_workers": False,  # the Trainer would use its validation loader for the test too
        "logging_nan_inf_filter": False,
        "fp16_full_eval": False,  # these two would convert the model for good
        "bf16_full_eval": False,
    }
    if args.world_size > 1:
        # Batches are padded with repeated cases, which can be removed only from the loss of a single case.
        options["per_device_eval_batch_size"] = 1  # type: ignore[assignment]
    with (
        replaced(args, **options),
        replaced(trainer.callback_handler, callbacks=[]),
        replaced(trainer.state, log_history=[]),
    ):
        metrics = trainer.evaluate(eval_dataset=dataset)
    scores = {}
    for name, value in metrics.items():
        if not name.startswith("eval_") or _NO_SCORE.search(name):
            continue
        if isinstance(value, Real) or getattr(value, "shape", None) == ():
            scores[name.removeprefix("eval_")] = float(value)
        else:
            statement = "results of compute_metrics that are not single numbers, such as lists, are left out"
            note("no-number", statement, "return each number under a name of its own")
    return scores


class _Training:
    """Starts and resumes the Trainer.

    Attributes:
        result: what `Trainer.train` has returned, if it has run to its end.
    """

    def __init__(self, package: Any, trainer: Any, rounds: Rounds) -> None:
        self._package = package
        self._trainer = trainer
        self._rounds = rounds
        args = trainer.args
        self._stated = JobLength(0, args.max_steps) if args.max_steps > 0 else JobLength(args.num_train_epochs, 0)
        self._optimizer = trainer.optimizer
        self._scheduler = trainer.lr_scheduler
        self._own_schedule = _snapshot_of(self._scheduler)
        self._first_schedule = self._own_schedule
        self._saved: dict[str, int] = {}
        self._loss = 0.0
        self._steps_per_round = 0
        self.result: Any = None

    def run(self, checkpoint: Path | None) -> None:
        """Train from the current task's round on."""
        trainer = self._trainer
        epochs, steps = job_length()
        trainer.args.num_train_epochs = epochs
        trainer.args.max_steps = steps or -1
        # Drop what the Trainer has created in an interrupted training.
        trainer.optimizer = self._optimizer
        trainer.lr_scheduler = self._scheduler
        self._own_schedule.restore()
        self._loss = 0.0
        base = self._package.TrainerCallback
        first = type("Fedward", (_Exchange, base), {})(self)  # the others must see the global weights
        last = type("FedwardLength", (_KeepTraining, base), {})()  # and must not have the last word
        handler = trainer.callback_handler
        with (
            replaced(handler, callbacks=[first, *handler.callbacks, last]),
            self._observing(),
            self._resuming(checkpoint) as folder,
        ):
            self.result = trainer.train(resume_from_checkpoint=folder)

    def begin(self, state: Any) -> None:
        """Begin the training's first round."""
        task = self._rounds.task
        self._steps_per_round = state.max_steps // task.rounds
        # Missed rounds, added rounds and opt-outs each change one of these numbers.
        if task.round > 1 and self._saved != {"step": state.global_step, "steps": state.max_steps}:
            with self._first_schedule.replay():
                for scheduler in self._first_schedule.schedulers:
                    for _ in range(state.global_step):
                        scheduler.step()
        check_length(self._stated, [(scheduler, state.max_steps) for scheduler in self._own_schedule.schedulers])
        self._rounds.start()

    def step(self, state: Any) -> None:
        """Report an optimiser step."""
        loss, self._loss = float(self._loss), 0.0
        self._rounds.step(state.global_step / self._steps_per_round - (self._rounds.task.round - 1), loss)

    def keep_alive(self) -> None:
        """Report a batch of the script's own validation."""
        self._rounds.keep_alive()

    def undo_start_hooks(self) -> None:
        """Replace what other callbacks have put into the model at the training's begin."""
        self._rounds.undo_start_hooks()

    def exchange_if_due(self, state: Any) -> None:
        """End the round if all its steps are taken. The last round ends with the training."""
        task = self._rounds.task
        if task.round < task.rounds and state.global_step >= task.round * self._steps_per_round:
            self.save()
            self._rounds.exchange()

    def end(self) -> None:
        """End the last round's training."""
        self.save()
        self._rounds.end()

    def save(self) -> None:
        """Save the round's checkpoint, apart from the script's own ones."""
        trainer, draft = self._trainer, self._rounds.draft
        with (
            replaced(trainer.args, output_dir=str(draft), save_only_model=False, push_to_hub=False),
            replaced(trainer.args, save_total_limit=None),
            replaced(trainer.state, best_global_step=None),
        ):
            trainer.accelerator.wait_for_everyone()
            trainer._save_checkpoint(trainer.model_wrapped, None)
            trainer.accelerator.wait_for_everyone()
        if trainer.is_world_process_zero():
            (folder,) = draft.iterdir()
            for file in list(folder.iterdir()):
                file.rename(draft / file.name)
            position = {"step": trainer.state.global_step, "steps": trainer.state.max_steps}
            (draft / _POSITION).write_text(json.dumps(position))

    @contextmanager
    def _observing(self) -> Iterator[None]:
        """Note what no callback receives: each batch's loss, and the scheduler before a checkpoint overwrites it."""
        trainer = self._trainer
        training_step = trainer.training_step
        load = trainer._load_optimizer_and_scheduler

        def step_and_add_loss(*arguments: Any, **named: Any) -> Any:
            loss = training_step(*arguments, **named)
            self._loss += loss.detach()
            return loss

        def note_schedule_and_load(checkpoint: str | None) -> None:
            self._first_schedule = _snapshot_of(trainer.lr_scheduler)
            device = trainer.args.device
            if device.type == "cpu":
                # Under DDP, Transformers 4 loads the optimiser to "cpu:0", which PyTorch does not accept.
                device = torch.device("cpu")
            with replaced(trainer.args, _setup_devices=device):
                load(checkpoint)

        with replaced(trainer, training_step=step_and_add_loss, _load_optimizer_and_scheduler=note_schedule_and_load):
            yield

    @contextmanager
    def _resuming(self, checkpoint: Path | None) -> Iterator[str | None]:
        """Yield a checkpoint at the job's position, from which the Trainer derives its epoch and its next batch."""
        trainer = self._trainer
        if self._rounds.task.round == 1:
            yield None
            return
        self._saved = json.loads((checkpoint / _POSITION).read_text()) if checkpoint else {}
        folder = job().state / "fedward-resume"
        state = self._state_at_round(checkpoint)
        if trainer.is_world_process_zero():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            state.save_to_json(str(folder / _STATE))
            for file in checkpoint.iterdir() if checkpoint else ():
                if file.name != _STATE:
                    (folder / file.name).symlink_to(file)
        if checkpoint is None:
            with replaced(trainer.args, push_to_hub=False):
                trainer.save_model(str(folder))
        trainer.accelerator.wait_for_everyone()
        # Skipping would read all earlier batches of a dataset without a length.
        skips = trainer.args.ignore_data_skip or not isinstance(trainer.train_dataset, Sized)
        with replaced(trainer.args, ignore_data_skip=skips):
            yield str(folder)

    def _state_at_round(self, checkpoint: Path | None) -> Any:
        trainer, task = self._trainer, self._rounds.task
        if checkpoint:
            state = self._package.TrainerState.load_from_json(str(checkpoint / _STATE))
        else:
            exportable = self._package.trainer_callback.ExportableState
            parts = [*trainer.callback_handler.callbacks, trainer.control]
            state = self._package.TrainerState(stateful_callbacks=[p for p in parts if isinstance(p, exportable)])
        steps = task.steps
        if not steps:
            batches = len(trainer.get_train_dataloader())
            steps = task.epochs * math.ceil(batches / trainer.args.gradient_accumulation_steps)
            state.epoch = (task.round - 1) * task.epochs
        state.global_step = (task.round - 1) * steps
        state.train_batch_size = trainer.args.train_batch_size
        state.compute_steps(trainer.args, task.rounds * steps)
        return state


def _snapshot_of(scheduler: Any) -> Snapshot:
    return Snapshot([] if scheduler is None or follows_metric(scheduler) else [scheduler])


class _Exchange:
    """The hooks of the callback that ends and begins the rounds."""

    def __init__(self, training: _Training) -> None:
        self._training = training

    def on_train_begin(self, _args: Any, state: Any, _control: Any, **_: Any) -> None:
        self._training.begin(state)

    def on_step_begin(self, _args: Any, state: Any, _control: Any, **_: Any) -> None:
        self._training.undo_start_hooks()
        # Not at the end of a step, where the script's own evaluation and checkpoint are still to come.
        self._training.exchange_if_due(state)

    on_epoch_begin = on_step_begin

    def on_step_end(self, _args: Any, state: Any, _control: Any, **_: Any) -> None:
        self._training.step(state)

    def on_prediction_step(self, *_: Any, **__: Any) -> None:
        self._training.keep_alive()

    def on_train_end(self, *_: Any, **__: Any) -> None:
        self._training.end()


class _KeepTraining:
    """The hooks of the callback that withdraws other callbacks' requests to stop."""

    def __init__(self) -> None:
        self._step_before_epoch = 0

    def on_epoch_begin(self, _args: Any, state: Any, _control: Any, **_: Any) -> None:
        self._step_before_epoch = state.global_step

    def on_step_end(self, _args: Any, state: Any, control: Any, **_: Any) -> None:
        has_data = state.global_step > self._step_before_epoch  # otherwise, the training would never end
        if control.should_training_stop and has_data and state.global_step < state.max_steps:
            checks.note_early_stopping()
            control.should_training_stop = False

    on_epoch_end = on_evaluate = on_log = on_save = on_step_end
