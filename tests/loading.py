"""Open, check and split a dataset in one call, by the steps of a built-in task."""

from fedward_imaging.datasets import Selection, wanted_channels
from fedward_imaging.datasets.checking import check
from fedward_imaging.datasets.job_cases import cases_of_job
from fedward_imaging.datasets.opening import open_dataset
from fedward_protocol.tasks import TASKS


def load(root, data, seed, prepare, threads=1, *, is_external=False):
    """Return a job's cases. `prepare` gets the folder, and returns the function that converts a case and its scan."""
    channels = wanted_channels(data)
    selection = Selection(data, seed, TASKS["segmentation"], channels=channels, is_external=is_external)
    dataset = open_dataset(root, selection)
    return cases_of_job(dataset.check(lambda folder: check(folder, channels, prepare(folder), threads)))
