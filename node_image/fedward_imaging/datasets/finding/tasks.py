"""Find a dataset's table of cases, with the labels of a job's task."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.checking.cache.entries import open_record
from fedward_imaging.datasets.declarations.damage import read_declared_files
from fedward_imaging.datasets.declarations.unread import misnamed_description
from fedward_imaging.datasets.description import check_file_names
from fedward_imaging.datasets.finding.any_task import find_any, find_segmented
from fedward_imaging.datasets.finding.classified import find_classified
from fedward_imaging.datasets.finding.lesions import with_lesions
from fedward_imaging.datasets.finding.unlabelled import find_unlabelled
from fedward_imaging.datasets.record_location import prepare_record
from fedward_imaging.datasets.selection import Selection
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.progress import phase
from fedward_protocol.datasets.classes import Wanted
from fedward_protocol.plan.data import UNLABELLED
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tasks import BuiltInTask, TaskName, task_of_job

_READERS: Mapping[TaskName, Callable[[Snapshot, Wanted | None], CaseTable]] = {
    "segmentation": lambda snapshot, _: find_segmented(snapshot),
    "classification": find_classified,
}


def find_table(root: Path, selection: Selection) -> CaseTable:
    """Read a folder into its table of cases. `Dataset` then removes those that may not be used.

    Raises:
        RefusedError: no cases are found, or a declaration is damaged or cannot be followed.
    """
    snapshot = Snapshot(root)
    try:
        with phase("finding the cases"):
            try:
                snapshot = Snapshot.take(root, selection.data.format)
            finally:
                prepare_record(root, snapshot.files)
            if selection.assumed:
                snapshot = snapshot.assuming(selection.assumed)
            with open_record(root):
                found = read_declared_files(snapshot).record_in(_find(snapshot, selection))
    except RefusedError as refused:
        if refused.reason in (Reason.DATASET_FORMAT_UNKNOWN, Reason.DATASET_EMPTY) and _takes_any_task(selection):
            with open_record(root) as record:  # the scans may have been deleted, and their thumbnails must follow
                record.keep_only(())
        # The reason stays, so that a program can still use a folder that only it can read.
        check_file_names(root, refused.reason)
        if refused.reason is Reason.DATASET_FORMAT_UNKNOWN and (misnamed := misnamed_description(snapshot)):
            raise misnamed.error(refused.reason) from refused
        raise
    check_file_names(root, Reason.MALFORMED)
    return found


def _takes_any_task(selection: Selection) -> bool:
    return selection.task is None and not selection.targets


def _find(snapshot: Snapshot, selection: Selection) -> CaseTable:
    if _takes_any_task(selection) and not selection.data.is_unlabelled:
        return find_any(snapshot)
    found = find_labelled(snapshot, selection.targets, selection.task)
    lesion = selection.data.lesion
    return with_lesions(found, lesion) if lesion and not found.has_masks else found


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
