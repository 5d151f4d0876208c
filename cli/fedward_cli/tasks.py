"""What the commands do differently for each built-in task. Slow modules are imported only when a row is used."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from fedward_cli.records import Classification, ClassifiedTarget, Segmentation
from fedward_protocol import classifier
from fedward_protocol.plan import Plan
from fedward_protocol.scores.brats import is_brats
from fedward_protocol.tasks import TaskName

if TYPE_CHECKING:
    from fedward_cli.folders.run import Folder


Thresholds = Mapping[str, float]
"""By the key of a class."""


@dataclass(frozen=True, slots=True)
class TaskRecords:
    """What `result.json` records of a task, and the thresholds at which its decisions are counted."""

    segmentation: Segmentation | None = None
    classification: Classification | None = None
    thresholds: Thresholds = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class TaskCommands:
    """One task's row.

    Attributes:
        settings: returns the main settings that were configured automatically.
        labels: returns what a hospital's labels are used for, given a function that lists names.
        cautions: returns what its updates reveal without noise, if more is known of that than for any update.
        unused_training: returns the fields of `training` that have no effect, and are therefore not shown.
        note_data: stores in a run's folder what prediction needs to know of the sites' data sets, the largest first.
        describe: returns the task's part of the result, given the hub's thresholds.
        write_bundle: writes the delivered model in the form in which it is passed on.
        has_examples: whether the report shows example cases.
    """

    settings: Callable[[Plan], str]
    labels: Callable[[Plan, Callable[[list[str]], str]], str]
    cautions: Callable[[Plan], list[str]]
    unused_training: Callable[[Plan], set[str]]
    note_data: Callable[[Path, Plan, Iterable[Path]], None]
    describe: Callable[[Plan, Thresholds], TaskRecords]
    write_bundle: Callable[[Folder, Plan, Thresholds], None]
    has_examples: bool


def commands_of(plan: Plan) -> TaskCommands | None:
    """Return the row of a plan's task; None for a bundle or a script."""
    task = plan.model.built_in_task
    return _ROWS[task.name] if task else None


def _segmentation_settings(plan: Plan) -> str:
    return f"patch {' × '.join(map(str, plan.training.patch))}, batch {plan.training.batch_size}"


def _outlines(plan: Plan, listed: Callable[[list[str]], str]) -> str:
    return f"Outlines: {listed(list(plan.data.regions or ['tumour']))}"


def _note_label_values(out: Path, plan: Plan, folders: Iterable[Path]) -> None:
    from fedward_cli.folders.label_values import write_label_values

    write_label_values(out, plan.data, folders)


def _describe_segmentation(plan: Plan, _: Thresholds) -> TaskRecords:
    from fedward_imaging.datasets.discovery.layouts import region_names

    record = Segmentation(
        regions=region_names(plan.data),
        is_brats=is_brats(region_names(plan.data)),
        dimensions=2 if len(plan.training.patch) == 2 else 3,
        surface_tolerance=plan.evaluation.surface_tolerance or 1.0,
    )
    return TaskRecords(segmentation=record)


def _write_segmentation(folder: Folder, plan: Plan, _: Thresholds) -> None:
    from fedward_cli.folders.bundles import write_monai_bundle

    write_monai_bundle(folder, plan)


def _classification_settings(plan: Plan) -> str:
    blocks = classifier.architecture_of(plan.model).trained_blocks
    method = f"last {blocks} blocks fine-tuned" if blocks else "frozen, with a linear head"
    return f"{method}; {'; '.join(map(classifier.show_target, plan.data.targets or ()))}"


def _classes(plan: Plan, listed: Callable[[list[str]], str]) -> str:
    return f"Classes: {listed([classifier.show_target(target) for target in plan.data.targets or ()])}"


def _classification_cautions(plan: Plan) -> list[str]:
    if not classifier.has_exact_head(plan):
        return []
    return [
        "A linear head's updates show the mean image features of each class, and in a small study "
        "who trained and with which class, to anyone who has their image. Secure aggregation and minCases do not "
        "prevent this; only training.differentialPrivacy bounds it."
    ]


def _describe_classification(plan: Plan, thresholds: Thresholds) -> TaskRecords:
    targets = plan.data.targets or ()
    classes = classifier.classes_of(plan.data)
    scored = classifier.scored_classes(targets)
    by_target = classifier.thresholds_by_target(plan.data, thresholds)
    prefixes = [f"{target.name}: " if len(targets) > 1 else "" for target in targets]
    record = Classification(
        targets=tuple(
            ClassifiedTarget(
                name=target.name,
                classes=classes[number],
                threshold=by_target.get(number),
                is_threshold_given=target.threshold is not None,
            )
            for number, target in enumerate(targets)
        ),
        dimensions=3 if classifier.has_volumes(plan.training) else 2,
        labels={each.key: prefixes[each.target] + classes[each.target][each.position] for each in scored},
    )
    used = {each.key: by_target[each.target] for each in scored if each.target in by_target}
    return TaskRecords(classification=record, thresholds=used)


def _write_classifier(folder: Folder, plan: Plan, thresholds: Thresholds) -> None:
    from fedward_cli.folders.bundles import write_classifier_bundle

    write_classifier_bundle(folder, plan, thresholds)


_ROWS: Mapping[TaskName, TaskCommands] = {
    "segmentation": TaskCommands(
        settings=_segmentation_settings,
        labels=_outlines,
        cautions=lambda _: [],
        unused_training=lambda _: set(),
        note_data=_note_label_values,
        describe=_describe_segmentation,
        write_bundle=_write_segmentation,
        has_examples=True,
    ),
    "classification": TaskCommands(
        settings=_classification_settings,
        labels=_classes,
        cautions=_classification_cautions,
        unused_training=lambda plan: classifier.unused_training(plan.model, plan.training),
        note_data=lambda *_: None,
        describe=_describe_classification,
        write_bundle=_write_classifier,
        has_examples=False,
    ),
}
