"""Train at one site alone, to compare the federation's model with. The result stays at the site."""

from __future__ import annotations

import json
import logging
from dataclasses import asdict, dataclass
from pathlib import Path

from fedward.scores import CaseScores
from fedward_node.trainer.program import ProgramProcess, Result, Task
from fedward_protocol.files import write_file
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError

_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Progress:
    """What a restarted trainer continues from. The model is selected by the hub's rules."""

    last_round: int
    trained: int = 0
    best_round: int | None = None
    best_score: float | None = None
    without_gain: int = 0

    def take_score(self, result: Result, plan: Plan) -> None:
        total, count = result.metrics.get(plan.evaluation.metric, (0.0, 0))
        if not count:
            return
        score = (-total if plan.evaluation.direction == "minimize" else total) / count
        has_gained = self.best_score is None or score > self.best_score
        self.without_gain = 0 if has_gained else self.without_gain + 1
        if has_gained or score == self.best_score:
            self.best_round = self.trained
            self.best_score = score
        if plan.rounds.patience is not None and self.without_gain >= plan.rounds.patience:
            self.last_round = self.trained + 1


async def train_alone(federated: ProgramProcess, plan: Plan, initial: Path, state: Path) -> CaseScores | None:
    """Train the job's rounds on this site's cases, and test the best model; None if the program fails.

    Args:
        federated: the job's program. It is ended: it holds the GPU, and optimiser state of the federation.
        plan: the job.
        initial: the job's first model.
        state: the trainer's state folder.
    """
    folder = state / plan.digest().hex()[:16] / "alone"
    # Alone there is no global model to stay close to, and every tensor is the site's own.
    training = plan.training.model_copy(update={"proximal": 0.0})
    trainable = plan.model.trainable and (*plan.model.trainable, *plan.model.local)
    model = plan.model.model_copy(update={"local": (), "trainable": trainable})
    await federated.close(finished=True)
    program = federated.another(plan.model_copy(update={"training": training, "model": model}), folder / "program")
    try:
        return await _train_and_test(program, plan, initial, folder)
    except RefusedError as refused:
        _log.error("training alone has failed, so the test has no comparison: %s", refused)
        return None
    finally:
        await program.close(finished=False)


async def _train_and_test(program: ProgramProcess, plan: Plan, initial: Path, folder: Path) -> CaseScores | None:
    def model(round_number: int) -> Path:
        return folder / f"{round_number}.safetensors" if round_number else initial

    async def run(task: Task) -> Result:
        return await program.run(task, lambda _: None)

    record = folder / "progress.json"
    progress = _Progress(**json.loads(record.read_text())) if record.exists() else _Progress(plan.rounds.count)
    while (done := progress.trained) < progress.last_round:
        evaluates = done % plan.evaluation.every == 0
        result = await run(Task(done + 1, model(done), model(done + 1), evaluates))
        if evaluates:
            progress.take_score(result, plan)
        progress.trained += 1
        write_file(record, json.dumps(asdict(progress)))
        _keep_models(folder, model(progress.trained), model(progress.best_round or 0))
        _log.info("trained round %d of %d alone", progress.trained, progress.last_round)
    progress.take_score(await run(Task(done, model(done), None, evaluates=True)), plan)
    best = done if progress.best_round is None else progress.best_round
    return (await run(Task(best, model(best), None, evaluates=True, tests=True))).scores


def _keep_models(folder: Path, *kept: Path) -> None:
    for path in set(folder.glob("*.safetensors")) - set(kept):
        path.unlink()
