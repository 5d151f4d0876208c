"""How each built-in task finds the cases of a dataset, and their labels."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.discovery.any_task import find_segmented
from fedward_imaging.datasets.discovery.classified import find_classified
from fedward_imaging.datasets.discovery.label_free import find_unlabelled
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_protocol.datasets.classes import Wanted
from fedward_protocol.plan.data import UNLABELLED
from fedward_protocol.tasks import BuiltInTask, TaskName, task_of_job

_READERS: Mapping[TaskName, Callable[[Snapshot, Wanted | None], CaseTable]] = {
    "segmentation": lambda snapshot, _: find_segmented(snapshot),
    "classification": find_classified,
}


def find_labelled(snapshot: Snapshot, targets: Wanted | None, task: BuiltInTask | None = None) -> CaseTable:
    """Find the cases of a task, without reading an image.

    Args:
        snapshot: the dataset's folder. If its layout is "unlabelled", neither targets nor task count.
        targets: the job's targets, each with its classes as far as they are listed.
        task: the task whose labels are read; by default classification with targets, else segmentation.

    Raises:
        RefusedError: the folder has no cases for the task, or its dataset.json or one of its tables is invalid.
    """
    if snapshot.layout == UNLABELLED:
        return find_unlabelled(snapshot)
    task = task or task_of_job(None, has_targets=bool(targets))
    return _READERS[task.name](snapshot, targets)
