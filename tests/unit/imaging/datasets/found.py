"""Read a folder's table of cases, without the steps that exclude or check some."""

from fedward_imaging.datasets.finding import any_task, classified, masked
from fedward_imaging.datasets.snapshot import Snapshot


def find_cases(root, layout="auto"):
    return masked.find_cases(Snapshot.take(root, layout))


def find_segmented(root, layout="auto"):
    return any_task.find_segmented(Snapshot.take(root, layout))


def find_classified(root, targets=None, layout="auto"):
    return classified.find_classified(Snapshot.take(root, layout), targets)


def find_any(root, layout="auto"):
    return any_task.find_any(Snapshot.take(root, layout))
