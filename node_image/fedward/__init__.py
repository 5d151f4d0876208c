"""Take part in a federation from your own training program.

federation = fedward.connect(model)
for task in federation:
    task.load(model)
    metrics = evaluate(model, validation_loader)
    if task.trains:
        train(model, train_loader, epochs=task.epochs)
    task.submit(model, samples=len(train_set), metrics=metrics)

This package offers programs the names in `__all__`, and the modules `lightning` and `transformers`. All else is
internal; see CONTRIBUTING.md.
"""

import importlib
from types import ModuleType
from typing import TYPE_CHECKING

from fedward.cases import Case, Scan, Split
from fedward.client import Federation, connect
from fedward.job_file import Job, job
from fedward.length import job_length
from fedward.scores import Scores, classification, per_case
from fedward.task import Task

if TYPE_CHECKING:
    from fedward import lightning as lightning
    from fedward import transformers as transformers

__all__ = [
    "Case",
    "Federation",
    "Job",
    "Scan",
    "Scores",
    "Split",
    "Task",
    "classification",
    "connect",
    "job",
    "job_length",
    "per_case",
]


def __getattr__(name: str) -> ModuleType:
    """Import an integration when it is first used, because it imports torch."""
    if name in ("lightning", "transformers"):
        return importlib.import_module(f"fedward.{name}")
    raise AttributeError(f"module 'fedward' has no attribute {name!r}")
