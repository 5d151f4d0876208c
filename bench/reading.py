"""Open, check and split a dataset in one call, by the steps of a built-in task."""

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from fedward_imaging.datasets import Case, CaseTable, Checked, Selection, wanted_channels
from fedward_imaging.datasets.checking import Scan, check
from fedward_imaging.datasets.job_cases import JobCases, cases_of_job
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.views import Example, examples_of_job
from fedward_protocol.datasets.classes import Wanted
from fedward_protocol.plan import Data

T = TypeVar("T")


def cases_by_split(root: Path, data: Data, seed: int) -> dict[str, list[Case]]:
    """Return a segmentation job's cases under the keys "training" and "validation"."""
    selection = Selection(data, seed)
    dataset = open_dataset(root, selection)
    split = cases_of_job(dataset.check(lambda folder: check(folder, folder.channels, lambda case, _: case, 1)))
    return {"training": split.training, "validation": split.validation}


def load_examples(
    root: Path,
    data: Data,
    targets: Wanted,
    seed: int,
    prepare: Callable[[Case, Scan], T],
    threads: int = 1,
    *,
    is_external: bool = False,
) -> JobCases[Example[T]]:
    """Find, check and divide the cases that have a class of at least one target.

    Args:
        root: the dataset's folder.
        data: the `data` section of the job's plan.
        targets: the job's targets, each with its classes.
        seed: the seed of the split.
        prepare: converts each scan into the value of `Example.kept`. The scan's `labels` are zero.
        threads: number of cases read at a time.
        is_external: make every usable case a test case.

    Raises:
        RefusedError: the dataset cannot be used, or `data.unreadableCases` is stop and a case cannot be used.
    """

    def check_wanted(wanted: CaseTable) -> list[Checked[T]]:
        return check(wanted, wanted_channels(data), prepare, threads)

    return load_checked_examples(root, data, targets, seed, check_wanted, is_external=is_external)


def load_checked_examples(
    root: Path,
    data: Data,
    targets: Wanted,
    seed: int,
    check_wanted: Callable[[CaseTable], list[Checked[T]]],
    *,
    is_external: bool,
    is_private: bool = False,
) -> JobCases[Example[T]]:
    """Return a classification job's training, validation and test cases, read by the caller's own function.

    `check_wanted` receives the cases that were found in the folder, and reads and checks them. With `is_private`, cases
    whose target is empty are counted too, so that the numbers of cases reveal no diagnosis. The other arguments are
    those of `load_examples`.
    """
    selection = Selection(
        data,
        seed,
        targets=targets,
        channels=wanted_channels(data),
        is_external=is_external,
        counts_other_classes=True,
        counts_empty_targets=is_private,
    )
    return examples_of_job(open_dataset(root, selection).check(check_wanted))
