"""Train at one site alone, to compare the federation's model with. The result stays at the site."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from fedward.scores import CaseScores
from fedward_node.trainer.program import ProgramProcess, Progress, Result, Task
from fedward_node.trainer.task_runner import TaskRunner
from fedward_protocol.classifier import fallback_round, is_catching_up, is_untrained
from fedward_protocol.files import write_file
from fedward_protocol.plan import FedAvgM, Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.overall import is_gain, is_kept

_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Progress:
    """How far a site has come in training a model by itself, stored so that a restarted trainer can resume.

    It also tracks the best round so far, by the same rules with which the hub selects a model.
    """

    last_round: int
    trained: int = 0
    best_round: int | None = None
    best_score: float | None = None
    without_gain: int = 0

    def take_score(self, result: Result, plan: Plan) -> None:
        score = _score_of(result, plan)
        if score is None or plan.keeps_last_model or is_untrained(plan, self.trained):
            return
        self.without_gain = 0 if is_gain(score, self.best_score, "maximize") else self.without_gain + 1
        if is_kept(score, self.best_score, "maximize"):
            self.best_round = self.trained
            self.best_score = score
        if is_catching_up(plan, self.best_round):
            self.without_gain = 0
        if plan.rounds.patience is not None and self.without_gain >= plan.rounds.patience:
            self.last_round = self.trained + 1


def _score_of(result: Result, plan: Plan) -> float | None:
    """Return the score that selects the model, with the sign that makes a higher one better."""
    total, count = result.metrics.get(plan.evaluation.metric, (0.0, 0))
    if not count:
        return None
    return (-total if plan.evaluation.direction == "minimize" else total) / count


@dataclass(frozen=True, slots=True)
class Selected:
    """The best model that a site has trained alone, with its round and the seconds that this process spent training."""

    round: int
    model: Path
    train_s: float


def plan_without_federation(plan: Plan) -> Plan:
    """Return the plan for training at one site alone: without proximal term, differential privacy and local tensors.

    There is no aggregator to scale the updates. So they are not rescaled to a fixed size, and a constant learning rate
    follows the schedule that the aggregator would have applied.
    """
    optimizer = plan.training.optimizer
    rule = plan.aggregation
    if isinstance(rule, FedAvgM) and rule.server_schedule and optimizer.schedule == "constant":
        optimizer = optimizer.model_copy(update={"schedule": rule.server_schedule})
    changes = {"proximal": 0.0, "differential_privacy": None, "update_rms": None, "optimizer": optimizer}
    training = plan.training.model_copy(update=changes)
    trainable = plan.model.trainable and (*plan.model.trainable, *plan.model.local)
    model = plan.model.model_copy(update={"local": (), "trainable": trainable})
    return plan.model_copy(update={"training": training, "model": model})


async def train_alone(
    federated: ProgramProcess,
    plan: Plan,
    initial: Path,
    state: Path,
    report: Callable[[Progress], None] = lambda _: None,
    runner: TaskRunner | None = None,
) -> CaseScores | None:
    """Train the job's rounds on this site's cases, and test the best model; None if the program fails.

    Args:
        federated: the job's program. It is ended: it holds the GPU, and optimiser state of the federation.
        plan: the job.
        initial: the job's first model.
        state: the trainer's state folder.
        report: receives the program's progress.
        runner: runs the tasks, and keeps the job's cohort. By default, only the opt-outs are followed.

    Raises:
        RefusedError: HELD_OUT_CHANGED, if the approval of the job's study no longer covers the job's patients.
    """
    folder = state / plan.digest().hex()[:16] / "alone"
    await federated.close(finished=True)
    program = federated.another(plan_without_federation(plan), folder / "program")
    runner = runner or TaskRunner.without_cohort(program)
    try:
        best = await train_and_select(program, plan, initial, folder, report, runner)
        test = Task(best.round, best.model, None, evaluates=True, tests=True)
        return (await runner.run(program, test, report)).scores
    except RefusedError as refused:
        if refused.reason is Reason.HELD_OUT_CHANGED:
            raise  # the federation's test must wait for a person too
        _log.error("training alone has failed, so the test has no comparison: %s", refused)
        return None
    finally:
        await program.close(finished=False)


async def train_and_select(
    program: ProgramProcess,
    plan: Plan,
    initial: Path,
    folder: Path,
    report: Callable[[Progress], None] = lambda _: None,
    runner: TaskRunner | None = None,
) -> Selected:
    """Train the job's rounds, and select a model on the program's validation cases as the hub would.

    A call with the `folder` of an interrupted one continues after its last round. The other arguments are those of
    `train_alone`.
    """
    runner = runner or TaskRunner.without_cohort(program)

    def model(round_number: int) -> Path:
        return folder / f"{round_number}.safetensors" if round_number else initial

    async def run(task: Task) -> Result:
        return await runner.run(program, replace(task, scores_sample=plan.compares_on_samples), report)

    record = folder / "progress.json"
    progress = _Progress(**json.loads(record.read_text())) if record.exists() else _Progress(plan.rounds.count)
    restarts_at_best: int | None = None  # unknown for an interrupted call, whose patients may have left since

    async def take_score(result: Result) -> None:
        nonlocal restarts_at_best
        is_outdated = restarts_at_best != runner.restarts
        restarts_at_best = runner.restarts
        if is_outdated and progress.best_round is not None and progress.best_score is not None:
            # Two models can be compared only on the same patients.
            again = Task(progress.best_round, model(progress.best_round), None, evaluates=True)
            progress.best_score = _score_of(await run(again), plan)
        progress.take_score(result, plan)

    train_s = 0.0
    while (done := progress.trained) < progress.last_round:
        evaluates = plan.validates(done)
        result = await run(Task(done + 1, model(done), model(done + 1), evaluates))
        train_s += result.train_s
        if evaluates:
            await take_score(result)
        progress.trained += 1
        if progress.best_score is None and progress.trained == fallback_round(plan):
            progress.best_round = progress.trained
        write_file(record, json.dumps(asdict(progress)))
        _keep_models(folder, model(progress.trained), model(progress.best_round or 0))
        _log.info("trained round %d of %d alone", progress.trained, progress.last_round)
    await take_score(await run(Task(done, model(done), None, evaluates=True)))
    best = done if progress.best_round is None else progress.best_round
    return Selected(best, model(best), train_s)


def _keep_models(folder: Path, *kept: Path) -> None:
    for path in set(folder.glob("*.safetensors")) - set(kept):
        path.unlink()
