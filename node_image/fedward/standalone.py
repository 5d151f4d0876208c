"""Run a training program alone, as one site in its own process: FEDWARD_DATA=DIR python train.py."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from typing import Any

from fedward.job_file import Job
from fedward.models import Arrays
from fedward_protocol.plan import Plan, seed_of
from fedward_protocol.tensors import write_tensors

_TEST = "test"


class Standalone:
    """Simulates the federation for a training program that is started by itself, without a hub.

    Each round starts from the model that the program submitted in the round before.
    """

    def __init__(self, current: Job, first: Arrays) -> None:
        self._site = current.site
        self._plan = Plan.model_validate(current.plan)
        self._model = current.state / "standalone-model.safetensors"
        self._output = current.state / "standalone-output.safetensors"
        self._title = ""
        for file in current.state.glob("local-*.safetensors"):  # of a notebook's earlier call of connect()
            file.unlink()
        write_tensors(self._model, first)

    def tasks(self) -> Iterator[dict[str, Any]]:
        """Yield the fields of each `Task`: the training rounds, the last model's evaluation, and the test if any.

        The program must submit each task before it takes the next.
        """
        count = self._plan.rounds.count
        _print(f"running alone as site {self._site}, without aggregation or privacy filters; nothing is saved")
        for number in range(1, count + 1):
            self._title = f"round {number}/{count}"
            yield self._fields(number, trains=True)
            self._output.replace(self._model)
        self._title = "last model"
        yield self._fields(count, trains=False)
        if self._plan.data.test_share:
            self._title = _TEST
            yield self._fields(count, trains=False) | {"number": count + 2, "tests": True}

    def receive(self, text: str) -> None:
        """Take a JSON message from the training program, and print its metrics if it submits a result.

        Of test metrics, only the names are printed.
        """
        if result := json.loads(text).get("submitted"):
            means = [f"{name} {total / count:.4g}" for name, (total, count) in result["metrics"].items() if count]
            if self._title == _TEST:  # debugging must not reveal the test scores
                means = [f"{name} submitted" for name in result["metrics"]]
            _print(f"{self._title}: {', '.join(means) or 'no metrics'}")

    def _fields(self, round_number: int, *, trains: bool) -> dict[str, Any]:
        plan = self._plan
        steps = plan.training.local_steps or 0
        return {
            "number": round_number if trains else round_number + 1,
            "round": round_number,
            "rounds": plan.rounds.count,
            "model": str(self._model),
            "output": str(self._output) if trains else "",
            "trains": trains,
            "evaluates": not trains or plan.validates(round_number - 1),
            "epochs": plan.training.local_epochs if trains and not steps else 0,
            "steps": steps if trains else 0,
            "learning_rate": plan.training.optimizer.rate(max(1, round_number), plan.rounds.count),
            "seed": seed_of(plan.seed, self._site, round_number) % 2**32,
        }


def _print(text: str) -> None:
    sys.stderr.write(f"fedward: {text}\n")
