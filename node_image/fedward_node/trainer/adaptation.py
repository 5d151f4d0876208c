"""Adapt the delivered model to this site's patients. The result stays at the site.

The site trains further rounds by itself. Its validation patients then choose among the delivered weights, the adapted
ones and their mean (Wortsman et al., CVPR 2022).
"""

from __future__ import annotations

import asyncio
import json
import logging
import math
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import numpy as np

from fedward.scores import CaseScores
from fedward_node.trainer.program import Result, Task
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.files import write_file
from fedward_protocol.plan import Optimizer, Plan
from fedward_protocol.reasons import RefusedError
from fedward_protocol.scores.overall import is_gain
from fedward_protocol.scores.region_metrics import OWN_GAIN
from fedward_protocol.tensors import read_tensors, write_tensors
from fedward_protocol.wire import federation_pb2 as pb

_SHARE_OF_LEARNING_RATE = 1 / 3
_FEWEST_PATIENTS_FOR_ADAPTED = 10
"""Fewer validation patients choose only between the delivered weights and the mean, which risks less."""

Run = Callable[[Task], Awaitable[Result]]

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Choice:
    """The file of the chosen weights, or None for the delivered ones, and the validation patients who chose them."""

    file: str | None
    patients: int


@dataclass(frozen=True, slots=True)
class _Validation:
    """A model's score, the cases that were validated, and the number of patients who have that score."""

    score: float | None
    cases: frozenset[str]
    patients: int

    @classmethod
    def of(cls, result: Result, metric: str) -> _Validation:
        total, count = result.metrics.get(metric, (0.0, 0))
        scores = result.scores or CaseScores([], [], {})
        values = zip(scores.patients, scores.values.get(metric, ()), strict=False)
        patients = {patient for patient, value in values if not math.isnan(value)}
        return cls(total / count if count else None, frozenset(scores.cases), len(patients))


class Adaptation:
    """One site's adaptation in one job. After a restart it continues after its last round."""

    def __init__(self, state: Path, plan: Plan, min_cases: int = 0, keep_models: int | None = None) -> None:
        self._is_kept = keep_models != 0
        self._plan = plan
        self._min_cases = min_cases
        self._folder = state / plan.digest().hex()[:16] / "adaptation"

    def own_model(self, delivered: pb.ModelRef) -> Path | None:
        """Return the chosen weights; None if they are the delivered ones, or nothing has been chosen."""
        choice = self._choice(delivered)
        return self._record(delivered).with_name(choice.file) if choice and choice.file else None

    def has_chosen(self, delivered: pb.ModelRef) -> bool:
        return self._record(delivered).exists()

    def may_report(self, delivered: pb.ModelRef) -> bool:
        """Return whether the gain in the test may leave. It shows the choice of the validation patients."""
        choice = self._choice(delivered)
        return choice is not None and not is_small_group(choice.patients, self._min_cases)

    async def adapt(self, run: Run, delivered: pb.ModelRef, weights: Path) -> None:
        """Train and choose, unless that has been done. A failure of the program is logged, and fails no job."""
        record = self._record(delivered)
        if record.exists():
            return
        if not self._is_kept:
            _log.warning("the model is not adapted, because the site would not keep it: the policy has keepModels: 0")
            return
        record.parent.mkdir(parents=True, exist_ok=True)
        try:
            adapted = await self._train(run, weights, record.parent)
            mean = record.with_name("mean.safetensors")
            await asyncio.to_thread(_write_mean, mean, weights, adapted)
            choice = await self._choose(run, delivered.round, weights, mean, adapted)
        except RefusedError as refused:
            _log.error("the adaptation has failed, so this site has only the delivered model: %s", refused)
            return
        write_file(record, json.dumps(asdict(choice)))

    async def test(self, run: Run, delivered: pb.ModelRef, task: Task) -> Result:
        """Run the test of the delivered model, and add the own model's gain if that may leave."""
        result = await run(task)
        if not self.may_report(delivered):
            return result
        own = self.own_model(delivered)
        try:
            of_own = await run(replace(task, model=own)) if own else result
        except RefusedError as refused:
            _log.error("the test of the adapted model has failed, so no gain is reported: %s", refused)
            return result
        return with_own_gain(result, of_own, self._plan)

    def _choice(self, delivered: pb.ModelRef) -> _Choice | None:
        record = self._record(delivered)
        return _Choice(**json.loads(record.read_text())) if record.exists() else None

    def _record(self, delivered: pb.ModelRef) -> Path:
        return self._folder / delivered.digest.hex() / "choice.json"

    async def _train(self, run: Run, weights: Path, folder: Path) -> Path:
        rounds = self._plan.training.adaptation_rounds or 0
        optimizer = Optimizer(lr=_SHARE_OF_LEARNING_RATE * self._plan.training.optimizer.lr, schedule="cosine")
        models = [weights, *(folder / f"round-{number}.safetensors" for number in range(1, rounds + 1))]
        done = max(number for number, model in enumerate(models) if model.exists())
        for number in range(done + 1, rounds + 1):
            # Numbered after the job's rounds, so that each has its own seed, and batch statistics stay as they ended.
            task = Task(self._plan.rounds.count + number, models[number - 1], models[number], evaluates=False)
            await run(replace(task, learning_rate=optimizer.rate(number, rounds)))
            if number > 1:
                models[number - 1].unlink()
            _log.info("trained round %d of %d of the adaptation", number, rounds)
        return models[-1]

    async def _choose(self, run: Run, round_number: int, delivered: Path, mean: Path, adapted: Path) -> _Choice:
        """Choose the weights with the best validation score; of equal ones, the closest to the delivered model."""
        evaluation = self._plan.evaluation

        async def validate(name: str, model: Path) -> _Validation:
            found = _Validation.of(await run(Task(round_number, model, None, evaluates=True)), evaluation.metric)
            _log.info("validated the %s weights", name, extra={"metric": evaluation.metric, "score": found.score})
            return found

        first = await validate("delivered", delivered)
        patients = first.patients
        best = None
        best_score = first.score
        candidates = {"mean": mean} | ({"adapted": adapted} if patients >= _FEWEST_PATIENTS_FOR_ADAPTED else {})
        for name, model in candidates.items():
            found = await validate(name, model)
            if found.cases != first.cases:
                _log.info("the validation cases have changed, so the choice begins again")
                return await self._choose(run, round_number, delivered, mean, adapted)
            score = found.score
            if score is not None and best_score is not None and is_gain(score, best_score, evaluation.direction):
                best = model.name
                best_score = score
        return _Choice(best, patients)


def _write_mean(path: Path, first: Path, second: Path) -> None:
    others = read_tensors(second)
    write_tensors(
        path, {name: (values + others[name]) * np.float32(0.5) for name, values in read_tensors(first).items()}
    )


def with_own_gain(delivered: Result, own: Result, plan: Plan) -> Result:
    """Add `OWN_GAIN` to the test of the delivered model, if the job has room for another metric."""
    if delivered.scores is None or own.scores is None or delivered.scores.cases != own.scores.cases:
        return delivered
    if "dice" not in delivered.metrics or len(delivered.metrics) >= plan.evaluation.most_metrics:
        return delivered
    pairs = zip(own.scores.values["dice"], delivered.scores.values["dice"], strict=True)
    gains = [after - before for after, before in pairs]
    known = [gain for gain in gains if not math.isnan(gain)]
    scores = replace(delivered.scores, values=delivered.scores.values | {OWN_GAIN: gains})
    return replace(delivered, metrics={**delivered.metrics, OWN_GAIN: (sum(known), len(known))}, scores=scores)
