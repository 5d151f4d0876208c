"""The built-in tasks. Code that differs between tasks reads the differences from their `BuiltInTask`.

A new task, such as `regression`, is a row in five tables, whose classes describe their fields:

1. Here, its name in `TaskName` and a `BuiltInTask` in `TASKS`.
2. In `fedward_autoconfig.tasks`, its `TaskRules`. They choose the channels, network, patch and rounds. They follow or
   refuse each field that names no task, because the model card lists such a field as used.
3. In `datasets.finding.tasks`, its reader of labels, which needs no torch and quotes no cell in an error. If
   the data have neither masks nor classes, `find_any` must recognise them too, since an inspection has no job.
4. In `fedward_cli.records.result`, a `TaskRecord`, and a field of `Result` that is excluded while it is unset.
5. In `fedward_cli.tasks`, its `TaskCommands`, which write its texts, record and bundle.

All other code goes into files with the task's name in their path, like those of classification: the network in
`fedward_imaging`, the program in `fedward_node.trainer.programs`, and `predict` in `fedward_cli.prediction`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

TaskName = Literal["segmentation", "classification"]


@dataclass(frozen=True, slots=True)
class BuiltInTask:
    """A task that trains without a program of the researcher's.

    Attributes:
        program: The module of the task's training program.
        default_metric: The metric that selects the final model, unless the job names another one.
        shares_noise: Whether a private update is linear in one noisy sum over all patients, so sites can share noise.
        noisy_metrics: The metrics that can leave with `evaluation.noise`, because one patient's effect on them is
            bounded.
        has_targets: Whether the task predicts the columns that `data.targets` names.
        has_regions: Whether the task scores each of `data.regions` apart.
        noun: The word for the task's model in messages.
        defining_fields: The job's fields that decide which tensors the model has, as text for messages.
        selected_by: The instruction that selects this task without `model.task`; empty if that field is needed.
        needs_bundle: Whether prediction takes the model from the bundle, because the weights may be only a head.
        counts_private_patients: Whether sites report training patients instead of cases with differential privacy.
        scored_groups: How many groups of `minCases` patients the main score needs, such as positives and negatives.
        grown_test_groups: The multiple of `minCases` to which `data.fitSplit` grows a test. With several groups it has
            a margin, because a random draw rarely fills them equally.
        untrained: The module with the function `untrained_model`, unless the program has it.
    """

    name: TaskName
    program: str
    default_metric: str
    shares_noise: bool = False
    noisy_metrics: tuple[str, ...] = ()
    has_targets: bool = False
    has_regions: bool = False
    noun: str = "network"
    defining_fields: str = "model.network"
    selected_by: str = ""
    needs_bundle: bool = False
    counts_private_patients: bool = False
    scored_groups: int = 1
    grown_test_groups: int = 1
    untrained: str = ""

    @property
    def name_in_plans(self) -> TaskName | None:
        """The value of `model.task` in a plan: None for segmentation, so that stored plans keep their bytes."""
        return None if self is SEGMENTATION else self.name


SEGMENTATION = BuiltInTask(
    "segmentation",
    "fedward_node.trainer.programs.segmentation",
    default_metric="dice",
    noisy_metrics=("dice", "surface_dice"),
    has_regions=True,
    selected_by="remove data.targets",
    counts_private_patients=True,
)
CLASSIFICATION = BuiltInTask(
    "classification",
    "fedward_node.trainer.programs.classification",
    default_metric="auc",
    shares_noise=True,
    noisy_metrics=("auc",),
    has_targets=True,
    noun="classifier",
    defining_fields="model.network and training",
    selected_by="name data.targets",
    needs_bundle=True,
    counts_private_patients=True,
    scored_groups=2,
    grown_test_groups=3,
    untrained="fedward_imaging.classification.untrained",
)
TASKS = {task.name: task for task in (SEGMENTATION, CLASSIFICATION)}
TASKS_WITH_TARGETS = tuple(task for task in TASKS.values() if task.has_targets)

BUNDLE_PROGRAM = "fedward_node.trainer.programs.bundle"
"""The module that runs a MONAI bundle, which brings its own task."""


def built_in_task(name: TaskName | None = None, *, has_own_code: bool) -> BuiltInTask | None:
    """Return the task that trains a model, or None if the job brings a bundle or a script."""
    return None if has_own_code else TASKS[name or SEGMENTATION.name]


def task_of_job(name: TaskName | None, *, has_targets: bool) -> BuiltInTask:
    """Return the task of a job without code of its own: the one that it names, or else the one that its data imply."""
    if name is not None:
        return TASKS[name]
    return CLASSIFICATION if has_targets else SEGMENTATION
