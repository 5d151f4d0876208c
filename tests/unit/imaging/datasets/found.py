"""Open a folder for a task, and return its table of cases."""

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset
from fedward_protocol.plan import Data
from fedward_protocol.tasks import TASKS


def table_of(root, layout, task=None, targets=None):
    return open_dataset(root, Selection(Data(dataset="site", format=layout), task=task, targets=targets)).table


def find_cases(root, layout="auto"):
    return table_of(root, layout, TASKS["segmentation"])


def find_classified(root, targets=None, layout="auto"):
    return table_of(root, layout, TASKS["classification"], targets)


def find_any(root, layout="auto"):
    return table_of(root, layout)
