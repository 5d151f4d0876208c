"""One round's work, as a training program sees it."""

from __future__ import annotations

import math
import socket
import sys
import time
import warnings
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, Protocol, TypeAlias

from fedward.checkpoints import Checkpoints
from fedward.exchange import NOT_FINITE, TOO_FEW_CASES, UNCOUNTED, Exchange
from fedward.gpu_memory import watch_allocations
from fedward.job_file import Job
from fedward.models import Arrays, Model, unwrapped
from fedward.scores import Scores
from fedward.splits import is_external
from fedward_protocol.datasets.small_groups import count_covering, is_small_group
from fedward_protocol.plan import MOST_METRICS, Plan, metric_name
from fedward_protocol.reasons import Reason, RefusedError

Metric: TypeAlias = float | tuple[float, int]
"""A mean over the site's validation cases, or the sum over cases and their number."""


class _Connection(Protocol):
    """What a task uses of the `Federation` that it came from."""

    training_cases: int
    validation_cases: int
    test_cases: int | None
    _job: Job
    _socket: socket.socket
    _is_main: bool
    _has_listed_cases: bool
    _model: Model
    _buffers: Arrays
    _announced_cases: int
    _metric_names: dict[str, str]
    _cohort_names: dict[str, str]
    _used_patients: set[str]
    _dataset_patients: dict[str, Any]
    _test_patients: set[str]

    def _send(self, **message: Any) -> None: ...

    def _is_stopped(self, number: int) -> bool: ...


class Task:
    """One round's work.

    Attributes:
        round: 1 to `rounds`; 0 for an evaluation of the first model.
        rounds: number of rounds in the job.
        trains: whether to train; otherwise only metrics are wanted.
        evaluates: whether metrics of the received model are wanted.
        tests: whether the model is the final one, to be scored on the test cases; see `submit_test`.
        scores_sample: whether a built-in task scores only the validation patients of `evaluation.sampleFraction`.
        was_absent: whether this site missed the round that made the received model, which may then not fit its cases.
        epochs: passes over the training data in this round; 0 where the task only evaluates or the job counts steps.
        steps: optimiser steps in this round; 0 where the task only evaluates or the job counts epochs.
        learning_rate: `training.optimizer.lr`, by the job's schedule over all rounds.
        seed: for this site's random numbers in this round; the same after a restart.
    """

    def __init__(self, federation: _Connection, fields: Mapping[str, Any]) -> None:
        self._federation = federation
        self._job = federation._job
        self._number: int = fields["number"]
        self._exchange = Exchange(self._job, fields)
        self._is_answered = False
        self._seconds = {"evaluate": 0.0, "train": 0.0}
        self.round: int = fields["round"]
        self.rounds: int = fields["rounds"]
        self.trains: bool = fields["trains"]
        self.evaluates: bool = fields["evaluates"]
        self.tests: bool = fields.get("tests", False)
        self.scores_sample: bool = fields.get("scores_sample", False)
        self.was_absent: bool = fields.get("was_absent", False)
        self._joins_late: bool = self.was_absent and not fields.get("contributed_round")
        self._scores_file: str | None = fields.get("scores")
        self._has_test_metrics = is_external(self._job)  # none of its cases has trained or selected the model
        self.epochs: int = fields["epochs"]
        self.steps: int = fields["steps"]
        self.learning_rate: float = fields["learning_rate"]
        self.seed: int = fields["seed"]
        self._stage = "evaluate" if self.evaluates else "train"
        self._since = time.monotonic()

    @property
    def stopped(self) -> bool:
        """Whether the result is no longer wanted. Leave the training loop then; the next task follows.

        A program that ignores this is killed after 30 seconds and started again.
        """
        return self._is_answered or self._federation._is_stopped(self._number)

    def load(self, model: Model) -> None:
        """Copy the global weights into the model, in place; tensors named by `model.local` get this site's own values.

        Raises:
            RefusedError: the model's tensors are not the federation's, this site's own values are lost, or the
                program has set a buffer since `connect`.
        """
        at_connect = self._federation._buffers
        # DistributedDataParallel replaces the buffers of the other processes by those of the first.
        if at_connect and self._federation._is_main:
            if unwrapped(model) is not unwrapped(self._federation._model):
                at_connect = self._exchange.constants_among(at_connect)
            self._exchange.check_buffers(model, at_connect)
        self._federation._buffers = {}
        self._exchange.load(model)

    @contextmanager
    def checkpoint(self) -> Iterator[tuple[Path | None, Path]]:
        """Carry an optimiser and a schedule from round to round, also across a restart of the program.

        Use it as `with task.checkpoint() as (previous, new):`. Resume from `previous` unless it is None, train, and
        save a file or a folder at `new`. Call `load` after resuming, which may have restored the site's own weights.
        """
        checkpoints = Checkpoints(self._job.state, self.round)
        if self._federation._is_main:
            checkpoints.discard()
            self._exchange.expect_reload(checkpoints)
        yield checkpoints.previous(), checkpoints.draft
        if self._federation._is_main and self.trains:
            self._exchange.inspect_checkpoint()
            checkpoints.keep()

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
        watch_allocations()
        if self._federation._is_main:
            numbers = {"fraction": float(fraction), "loss": float(loss), "cases": int(cases)}
            if data_wait is not None:
                numbers["data_wait"] = float(data_wait)
            if amp_scale is not None:
                numbers["amp_scale"] = float(amp_scale)
            self._federation._send(progress={"stage": stage, "gpu_uuid": _gpu_uuid(), **numbers})

    def check_metrics(self, metrics: Mapping[str, Metric]) -> None:
        """Check the metrics' names. Call it before training; `submit` does it too.

        Raises:
            RefusedError: they are too many, two would be sent under one name, or `evaluation.metric` is missing.
        """
        max_metrics = self._job.plan["evaluation"].get("maxMetrics") or MOST_METRICS
        if len(metrics) > max_metrics:
            detail = f"the program reports {len(metrics)} metrics; a job takes {max_metrics}, so report fewer"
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
        selects_model = self.evaluates and not self.tests
        if not (selects_model and wanted and metrics):
            return
        if metric_name(wanted) not in map(metric_name, metrics):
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
            samples: number of training cases behind it, which decides its weight, up to `training.weightCap`.
            metrics: by name, or from `per_case` or `classification`; values that are not finite are left out.
            steps: optimiser steps taken.
            loss: mean training loss.
            epsilon: privacy loss of a patient in this job so far, if the program trains with differential privacy.
            delta: the δ that belongs to `epsilon`.

        Raises:
            RefusedError: the model's tensors are not the federation's or not finite, `samples` is below 1 or above
                `federation.training_cases`, `evaluation.metric` is not among the metrics, the task was submitted
                before, the program has left out `load` or the job's `proximal_term`, or the hospital would withhold
                the metrics because their number of cases is unknown.
        """
        if self._is_answered:
            detail = f"the program called task.submit() twice in round {self.round}; call it once, with all results"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        if not self._federation._is_main or self.stopped:  # of a program's processes, only the first answers
            return

        metrics = self._of_the_right_split(metrics or {})
        used = model if self.trains else self._federation._model
        if self.trains or metrics:
            self._exchange.check_loaded(used)
        means = self._means(metrics)
        if isinstance(metrics, Scores) and self._scores_file:
            # minCases, intervals and erasure must go by the hospital's patients.
            patients = [self._federation._cohort_names.get(name, name) for name in metrics.single.patients]
            Path(self._scores_file).write_text(replace(metrics.single, patients=patients).to_json())
        output = None
        if self.trains:
            self._check_samples(samples)
            self._exchange.check_training()
            written = self._exchange.write(model)
            output = {"digest": written.digest.hex(), "nbytes": written.nbytes}
        self._enter(self._stage)
        result = {
            "samples": int(samples),
            "metrics": means,
            "steps": int(steps),
            "loss": float(loss),
            "epsilon": float(epsilon),
            "delta": float(delta),
            "output": output,
            "number": self._number,
            "seconds": self._seconds,
        }
        self._federation._send(submitted=result)
        self._is_answered = True

    def submit_test(self, metrics: Mapping[str, Metric]) -> None:
        """Return the final model's metrics on the test cases, instead of `submit` where `tests` is true.

        Raises:
            RefusedError: this task is no test.
        """
        if not self.tests:
            detail = f"the program called task.submit_test() in round {self.round}; call it only if task.tests"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        self._has_test_metrics = True
        self.submit({}, 0, metrics)

    def proximal_term(self, model: Any) -> Any:
        """Return FedProx's penalty μ/2 · ‖w - w_global‖², to be added to the loss; μ is `training.proximal`.

        Li et al.: Federated Optimization in Heterogeneous Networks. MLSys 2020. https://arxiv.org/abs/1812.06127
        """
        weight = self._job.plan["training"]["proximal"]
        if not weight:
            return 0.0
        return weight / 2 * self._exchange.squared_distance(model)

    def _check_samples(self, samples: int) -> None:
        """Refuse a number of samples that is below 1, or above the announced number of training cases."""
        if samples < 1:
            raise RefusedError(Reason.TRAINING_FAILED, f"task.submit() got samples={samples}; it takes 1 or more")
        announced = self._federation._announced_cases
        is_too_many = announced > 0 and int(samples) > announced
        if is_too_many and not Plan.model_validate(self._job.plan).aggregation.is_secure:
            detail = (
                "task.submit() got more samples than federation.training_cases; pass the number of training cases, "
                "not that of steps or slices"
            )
            raise RefusedError(Reason.TRAINING_FAILED, detail)

    def _end(self) -> None:
        """Finish this task when the program asks for the next one.

        Raise a RefusedError if the program has not submitted a result, unless the task was stopped.
        """
        if self._is_answered or not self._federation._is_main:
            return
        if not self.stopped:
            raise RefusedError(Reason.TRAINING_FAILED, f"the program left round {self.round} without task.submit()")
        self._federation._send(stopped=self._number)

    def _loaded_digest(self) -> str:
        return self._exchange.loaded_digest()

    def _report_waiting(self) -> None:
        """Show the agent that the program does not hang before it begins this task, and count the wait for no stage."""
        self._federation._send(waiting=self._number)
        self._since = time.monotonic()

    def _enter(self, stage: str) -> None:
        """Begin timing `stage`, and add the time since the last call to the previous stage's total."""
        now = time.monotonic()
        self._seconds[self._stage] += now - self._since
        self._stage = stage
        self._since = now

    def _of_the_right_split(self, metrics: Mapping[str, Metric]) -> Mapping[str, Metric]:
        """Return the metrics after checking that they come from the right patients.

        Validation scores that include test patients raise a RefusedError. Test scores that include other patients are
        only dropped with a warning, so that the job still ends with a final model.
        """
        patients = set(metrics.single.patients) if isinstance(metrics, Scores) else set()
        if not self.tests and patients & self._federation._test_patients:
            detail = "the validation scores include test patients; score those only if task.tests"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        has_other_patients = bool(patients & self._federation._used_patients)
        if self.tests and (has_other_patients or not self._has_test_metrics):
            message = "no test is reported: if task.tests, score the test cases only, and call task.submit_test()"
            warnings.warn(message, stacklevel=3)
            return {}
        return metrics

    def _means(self, metrics: Mapping[str, Metric]) -> dict[str, tuple[float, int]]:
        """Return each metric as a pair of its sum over cases and the number of those cases."""
        cases = self._federation.validation_cases
        if self.tests and self._federation.test_cases is not None:
            cases = self._federation.test_cases
        max_count = cases
        if isinstance(metrics, Scores):
            max_count = max(cases, len(metrics.single.cases))

        self._check_counted(metrics, cases)

        means = {}
        not_finite = []
        for name, value in metrics.items():
            if isinstance(value, tuple):
                total, count = value
            else:
                count = cases or 1  # without a number of cases, each site counts the same
                total = float(value) * count
            if isinstance(metrics, Scores) and not count:
                continue  # no case has this score
            has_sum_without_cases = count < 1 and total and math.isfinite(total)
            if count < 0 or has_sum_without_cases:
                detail = f"the metric {name} has a sum but no cases; pass (sum over cases, number of cases), or a mean"
                raise RefusedError(Reason.TRAINING_FAILED, detail)
            if count > max_count > 0:
                # A count of slices or voxels would give this site too much weight.
                warnings.warn(f"the metric {name} counts more cases than the site has; its mean is kept", stacklevel=3)
                total = total / count * max_count
                count = max_count
            if math.isfinite(total):
                means[metric_name(name)] = (float(total), int(count))
            else:
                warnings.warn(f"the metric {name} is {value}; it is left out", stacklevel=3)
                not_finite.append(metric_name(name))
        if metrics and not self.tests and self._job.plan["model"].get("script"):
            self._exchange.note_not_finite(not_finite)
            self._note_too_few_cases(means, names_patients=isinstance(metrics, Scores))
        self.check_metrics(metrics)
        return means

    def _note_too_few_cases(self, means: Mapping[str, tuple[float, int]], *, names_patients: bool) -> None:
        needed = self._job.min_cases
        found = self._federation._dataset_patients
        if needed > 1 and found.get("cases") and not names_patients:
            # The gateway cannot tell whose scans a script with its own loader has scored.
            total = self._federation.training_cases + self._federation.validation_cases
            needed = count_covering(needed, found["most_cases"], found["cases"], total)
        if means and all(is_small_group(count, needed) for _, count in means.values()):
            (self._job.state / TOO_FEW_CASES).touch()

    def _check_counted(self, metrics: Mapping[str, Metric], cases: int) -> None:
        """Refuse or warn of metrics without a number of cases, which a gateway takes for those of a single case."""
        names = [name for name, value in metrics.items() if not isinstance(value, tuple)]
        federation = self._federation
        is_counted = cases or federation._has_listed_cases or (self.tests and federation.test_cases is not None)
        if is_counted or not names:
            return
        split = "test" if self.tests else "validation"
        remedy = f"before the loop over the tasks, write: federation.{split}_cases = len({split}_set)"
        cause = f"the program does not say how many cases its metric {names[0]} covers"
        # A job that has begun to score keeps its training, because a repaired program would be another job.
        has_scored = (self._job.state / NOT_FINITE).exists()
        if is_small_group(1, self._job.min_cases) and not has_scored:
            detail = f"{cause}, so the hospital's minCases would withhold it; {remedy}"
            raise RefusedError(Reason.METRICS_UNCOUNTED, detail)
        (self._job.state / UNCOUNTED).write_text(remedy, encoding="utf-8")
        warnings.warn(f"{cause}, so a hospital would stop it; {remedy}", stacklevel=4)


def _gpu_uuid() -> str | None:
    """Return which GPU the program uses, without importing torch or starting CUDA."""
    try:
        cuda = sys.modules["torch"].cuda
        return str(cuda.get_device_properties(cuda.current_device()).uuid) if cuda.is_initialized() else None
    except (KeyError, AttributeError, RuntimeError):  # no torch, an old one, or a failing driver
        return None
