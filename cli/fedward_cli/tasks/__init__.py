"""What the commands do differently for each built-in task.

Each task is a row, so that no command asks which task it is. `fedward_protocol.tasks` has the rows that all parts
share.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fedward_cli.tasks import classification, segmentation
from fedward_cli.tasks.row import TaskCommands
from fedward_protocol.plan import Plan
from fedward_protocol.plan.applicability import fields_of_other_tasks
from fedward_protocol.tasks import BuiltInTask, TaskName

_ROWS: Mapping[TaskName, TaskCommands] = {
    "segmentation": segmentation.COMMANDS,
    "classification": classification.COMMANDS,
}
_DEFAULTS_OF_TRAINING = (
    "aggregation.algorithm",
    "data.validationFraction",
    "evaluation.every",
    "training.batchSize",
    "training.localEpochs",
    "training.loss",
    "training.optimizer",
    "training.proximal",
)
"""Fields that every plan has. In a job that only tests, readers would take them for those that trained the model."""


def commands_for(task: BuiltInTask) -> TaskCommands:
    """Return the task-specific behaviour of the commands for a built-in task."""
    return _ROWS[task.name]


def commands_of(plan: Plan) -> TaskCommands | None:
    """Return the task-specific behaviour of the commands for a plan; None for a bundle or a script."""
    task = plan.model.built_in_task
    return commands_for(task) if task else None


def unused_fields(plan: Plan) -> set[str]:
    """Return the paths of the fields that a plan's built-in task ignores, and that are therefore not shown."""
    task = plan.model.built_in_task
    if task is None:
        return set()
    unused = {"training.localEpochs"} if plan.training.local_steps else set()
    if plan.only_tests:
        unused.update(_DEFAULTS_OF_TRAINING)
    return unused | fields_of_other_tasks(task, plan.sections) | commands_for(task).unused_fields(plan)


def shown_normalization(plan: Plan) -> list[dict[str, Any]]:
    """Return a built-in task's `training.normalization`, with a window only for the channels that use one."""
    return [
        each.model_dump(mode="json", by_alias=True, include=None if each.method == "window" else {"method"})
        for each in plan.training.normalization or ()
    ]
