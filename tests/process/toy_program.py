"""A training program without torch, so that a federation runs in seconds.

Its training depends only on model, site and round, so two runs give identical results. Other
programs of the tests run it with their own `work`.
"""

import hashlib
import os
import sys
from collections.abc import Callable

import numpy as np

import fedward

CASES = 8
Model = dict[str, np.ndarray]


def initial_model() -> Model:
    size = int(os.environ.get("TOY_ELEMENTS", "300000"))
    drawn = np.random.default_rng(fedward.job().plan["seed"])
    return {"a": drawn.standard_normal((size // 3, 2), dtype=np.float32), "b": np.zeros(size // 3, "f4")}


def evaluate(model: Model, site: str) -> dict[str, float]:
    total = sum(float(np.abs(values).mean()) for values in model.values())
    return {"dice": total / (1 + total)}


def work(model: Model, site: str, task: fedward.Task) -> int:
    """Train the model in place; return the number of cases."""
    task.progress(0.5, loss=1.0 / task.round)
    seed = int.from_bytes(hashlib.sha256(f"{site}/{task.round}".encode()).digest()[:8], "big")
    drawn = np.random.default_rng(seed)
    for values in model.values():
        values += drawn.standard_normal(values.shape, dtype=np.float32) * np.float32(0.01)
    if "--growing" in sys.argv:
        return 300_000 * 1000 ** (task.round - 1)  # each masked round then needs wider ranges
    return CASES


def main(
    work: Callable[[Model, str, fedward.Task], int] = work,
    evaluate: Callable[[Model, str], dict[str, float]] = evaluate,
) -> None:
    model = initial_model()
    federation = fedward.connect(model, training_cases=CASES, validation_cases=5)
    for task in federation:
        task.load(model)
        metrics = evaluate(model, federation.site)
        samples = work(model, federation.site, task) if task.trains else CASES
        task.submit(model, samples, metrics, steps=1, loss=1.0 / max(1, task.round))


if __name__ == "__main__":
    main()
