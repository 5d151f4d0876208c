"""The built-in tasks. Code that differs between tasks takes its values from a row of this table."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

TaskName = Literal["segmentation", "classification"]


@dataclass(frozen=True, slots=True)
class BuiltInTask:
    """A task that trains without a program of the researcher's.

    Attributes:
        name: of the task.
        program: the module of its training program.
        default_metric: selects the delivered model unless the job names another metric.
        shares_noise: a private update is linear in one noisy sum over all patients, so sites can share the noise.
        noisy_metrics: those that can leave with `evaluation.noise`, because one patient's part in them is bounded.
    """

    name: TaskName
    program: str
    default_metric: str
    shares_noise: bool = False
    noisy_metrics: tuple[str, ...] = ()


SEGMENTATION = BuiltInTask(
    "segmentation",
    "fedward_node.trainer.programs.segmentation",
    default_metric="dice",
    noisy_metrics=("dice", "surface_dice"),
)
CLASSIFICATION = BuiltInTask(
    "classification",
    "fedward_node.trainer.programs.classification",
    default_metric="auc",
    shares_noise=True,
    noisy_metrics=("auc",),
)
TASKS = {task.name: task for task in (SEGMENTATION, CLASSIFICATION)}

BUNDLE_PROGRAM = "fedward_node.trainer.programs.bundle"
"""The module that runs a MONAI bundle, which brings its own task."""


def built_in_task(name: TaskName | None = None, *, has_own_code: bool) -> BuiltInTask | None:
    """Return the task that trains a model, or None if the job brings a bundle or a script."""
    return None if has_own_code else TASKS[name or SEGMENTATION.name]
