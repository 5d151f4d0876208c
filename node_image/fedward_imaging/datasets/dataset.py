"""Functions that find, check and split a dataset's cases in one call.

They are kept for programs that were written for earlier releases. New code calls `opening.open_dataset`.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from fedward_imaging.datasets.cases import (
    MOST_LABELS,
    Case,
    Checked,
    Folder,
    Labels,
    T,
    Volume,
)
from fedward_imaging.datasets.declared_files import read_declared_files
from fedward_imaging.datasets.description import SPLIT
from fedward_imaging.datasets.discovery.layouts import BRATS_REGIONS, find_cases, normal_name, walk, wanted_channels
from fedward_imaging.datasets.inspection import inspect
from fedward_imaging.datasets.job_cases import Listed, Split, cases_of_job
from fedward_imaging.datasets.opening import Dataset
from fedward_imaging.datasets.regions import region_codes, undrawn_regions
from fedward_imaging.datasets.selection import Selection
from fedward_imaging.datasets.splits.patients import case_patients, patients_of
from fedward_imaging.datasets.splits.split import divide, split_cases
from fedward_imaging.datasets.voxels.checks import check
from fedward_imaging.datasets.voxels.scans import Scan, read_case, read_labels, read_scan
from fedward_imaging.io.grids import Affine
from fedward_protocol.plan import Data

__all__ = [
    "BRATS_REGIONS",
    "MOST_LABELS",
    "SPLIT",
    "Affine",
    "Case",
    "Checked",
    "Folder",
    "Labels",
    "Listed",
    "Scan",
    "Split",
    "T",
    "Volume",
    "case_patients",
    "check",
    "divide",
    "find_cases",
    "inspect",
    "load",
    "normal_name",
    "patients_of",
    "read_case",
    "read_labels",
    "read_scan",
    "region_codes",
    "split_cases",
    "undrawn_regions",
    "walk",
    "wanted_channels",
]


def load(
    root: Path,
    data: Data,
    seed: int,
    prepare: Callable[[Folder], Callable[[Case, Scan], T]],
    threads: int = 1,
    *,
    is_external: bool = False,
) -> Split[T]:
    """Find, check and split the cases of a dataset.

    Within a job, the cases and splits that were fixed when the job first read the data (its cohort) are kept.

    Args:
        root: the dataset's folder.
        data: the `data` section of the job's plan.
        seed: the seed of the split.
        prepare: returns the function that converts a case and its scan into an item of the result.
        threads: number of cases read at a time.
        is_external: make every usable case a test case.

    Raises:
        RefusedError: the dataset cannot be used, or `data.unreadableCases` is stop and a case cannot be used.
    """
    found = read_declared_files(root, data.format).record_in(find_cases(root, data.format))
    return load_folder(found, data, seed, prepare, threads, is_external=is_external)


def load_folder(
    folder: Folder,
    data: Data,
    seed: int,
    prepare: Callable[[Folder], Callable[[Case, Scan], T]],
    threads: int = 1,
    *,
    is_external: bool = False,
) -> Split[T]:
    """Read and check the cases that `folder` lists, and split them into training, validation and test.

    `prepare` returns the function that converts a case and its scan into an item of the result. `threads` cases are
    read at a time. With `is_external`, every usable case is a test case.
    """

    def check_wanted(wanted: Folder) -> list[Checked[T]]:
        return check(wanted, wanted_channels(data), prepare(wanted), threads)

    return load_checked(folder, data, seed, check_wanted, is_external=is_external)


def load_checked(
    folder: Folder, data: Data, seed: int, check_wanted: Callable[[Folder], list[Checked[T]]], *, is_external: bool
) -> Split[T]:
    """Split the cases in `folder` into training, validation and test, reading them with the caller's function.

    `check_wanted` is called to read and check the cases that the job may use.
    """
    selection = Selection(data, seed, channels=wanted_channels(data), is_external=is_external)
    return cases_of_job(Dataset(folder, selection).check(check_wanted))
