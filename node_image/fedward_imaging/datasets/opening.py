"""Open a dataset, and apply all that its hospital has declared: patients, opt-outs, splits and cases set aside.

Checks, inspections, the built-in tasks and researchers' programs all come this way, and go as far as they need:

    dataset = open_dataset(root, selection)    # finds the cases, and excludes some
    checked = dataset.check(read)              # reads the others, and splits their patients
    cases = cases_of_job(checked)              # applies a job's cohort; see `job_cases`
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Exclusion, T
from fedward_imaging.datasets.checking.checks import check, with_common_dimensions
from fedward_imaging.datasets.checking.recorded_checks import Measure, check_changed
from fedward_imaging.datasets.checking.scans import Scan
from fedward_imaging.datasets.declarations.damage import read_declared_files
from fedward_imaging.datasets.description import invalid
from fedward_imaging.datasets.finding.classified import find_classified
from fedward_imaging.datasets.finding.masked import find_cases
from fedward_imaging.datasets.finding.tasks import find_table
from fedward_imaging.datasets.finding.unlabelled import find_unlabelled, has_no_labels
from fedward_imaging.datasets.opened.dataset import CheckedDataset, Dataset, Reader
from fedward_imaging.datasets.opened.pool import PooledDataset, open_pool
from fedward_imaging.datasets.parsing.table import is_table
from fedward_imaging.datasets.reading.common_grid import declared_grid_channel
from fedward_imaging.datasets.selection import Selection
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.folder_splits import splits_of_folders
from fedward_imaging.datasets.splits.patients import (
    case_patients,
    group_cases,
    has_declared_patient,
    with_common_patients,
)
from fedward_imaging.datasets.splits.unknown_patients import with_left_out_notice
from fedward_imaging.datasets.tables.table_search import has_table
from fedward_imaging.progress import phase
from fedward_protocol.datasets.opt_outs import read_opt_outs
from fedward_protocol.datasets.pools import is_pool
from fedward_protocol.findings import SiteFinding
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.tasks import task_of_job

# This includes what other packages need from the modules that only this package may import.
__all__ = [
    "CheckedDataset",
    "Dataset",
    "PooledDataset",
    "Reader",
    "find_classified",
    "classes_beside",
    "declared_grid_channel",
    "has_declared_patient",
    "has_no_labels",
    "with_common_patients",
    "splits_of_folders",
    "open_dataset",
    "open_without_labels",
    "notices_for_program",
    "find_labels",
    "find_scan_patients",
    "scan_reader",
    "recorded_reader",
    "case_reader",
]


def open_dataset(root: Path, selection: Selection) -> Dataset:
    """Find a dataset's cases and patients, and exclude those that must not be read.

    Raises:
        RefusedError: no cases are found, or the dataset's description, tables or opt-outs cannot be followed.
    """
    if is_pool(root):
        return open_pool(root, selection)
    found = find_table(root, selection)
    with phase("finding the patients"):
        return Dataset(found, selection)


def open_without_labels(root: Path, selection: Selection) -> Dataset | None:
    """Open the scans of a folder whose labels only a program can read; None if the hospital declares nothing for them.

    Raises:
        RefusedError: a declaration is damaged, or cannot be applied to the scans.
    """
    snapshot = Snapshot.take(root, selection.data.format)
    declared = read_declared_files(snapshot)
    if declared.split_fault:
        raise declared.split_fault
    has_opt_outs = any(not line.is_header for line in read_opt_outs(root).lines)
    if has_opt_outs and declared.has_unread_patients:
        detail = 'has "patients" in a form that is not read, so an opt-out could miss scans'
        raise invalid(detail, 'write them as {"CASE": "PATIENT"}, or rename the file if only a program needs it')
    try:
        table = declared.record_in(find_unlabelled(snapshot, declared.foreign))
    except RefusedError:
        if declared.describes_patients:
            raise
        return None  # the table may be the program's own
    dataset = Dataset(table, selection)
    if declared.has_damaged_classes or any(case.patient for case in table.cases):
        return dataset
    if len(set(case_patients(table, selection.data))) < len(table.cases):
        return dataset
    # A folder such as test/ is left to the program, because its scans may have no labels.
    pairs = zip(table.cases, splits_of_folders(root, table.cases), strict=True)
    if any(case.split not in (Split.UNDECIDED, Split.TRAINING, of_folder) for case, of_folder in pairs):
        return dataset
    if any(unread.cases for unread in dataset.unread_declarations()):
        # The program is stopped if it lists one of these cases.
        return dataset
    return None


def notices_for_program(dataset: Dataset) -> list[SiteFinding]:
    """Return the warnings about the declarations that are not read, and about the scans that their gaps leave out."""
    notices = [notice for notice in dataset.table.notices if notice.is_about_unread_file]
    if dataset.selection.data.is_unlabelled:
        left_out = [row.name for row in dataset.declared() if row.exclusion is Exclusion.NO_PATIENT]
    else:
        left_out = sorted(dataset.may_have_opted_out())
    return with_left_out_notice(notices, left_out)


def find_labels(root: Path, layout: str) -> CaseTable:
    """Return a dataset's `CaseTable` without its cases, for callers that need only the names and values of its labels.

    Raises:
        RefusedError: no cases with masks are found, or dataset.json is invalid.
    """
    if is_pool(root):
        selection = replace(Selection.for_check(layout=layout), task=task_of_job(None, has_targets=False))
        return replace(open_dataset(root, selection).table, cases=(), origins={})
    snapshot = Snapshot.take(root, layout)
    read_declared_files(snapshot)
    return replace(find_cases(snapshot), cases=(), test_cases=())


def find_scan_patients(root: Path, data: Data) -> tuple[dict[Path, str], list[Path]]:
    """Return the declared patient of each scan's file, by its resolved path, and the tables that were read for this.

    The scans need no labels.

    Raises:
        RefusedError: the folder has no scans, or a declaration is damaged.
    """
    snapshot = Snapshot.take(root)
    read_declared_files(snapshot)
    folder = find_unlabelled(snapshot)
    scans = [*folder.cases, *folder.test_cases]
    by_file: dict[Path, str] = {}
    for scan, patient in zip(scans, group_cases(scans, data.patient_pattern), strict=True):
        if has_declared_patient(scan, folder, data):
            by_file |= {path.resolve(): patient for path in scan.image_files}
    tables = [table.path for table in folder.tables.read]
    return by_file, [*tables, *folder.case_tables, *folder.tables.of_patients]


def scan_reader(channels: Sequence[str], keep: Callable[[Case, Scan], T], threads: int = 1) -> Reader[T]:
    """Return a function that reads and checks a dataset's cases, and stores the result of `keep` for each scan.

    If the dataset mixes 2D images and volumes, the rarer kind is marked as unusable.
    """
    return lambda folder: with_common_dimensions(check(folder, channels, keep, threads))


def recorded_reader(
    channels: Sequence[str],
    threads: int = 1,
    measure: Measure[T] | None = None,
    progress: Callable[[int], None] | None = None,
) -> Reader[T]:
    """Return a reader like `scan_reader` that decodes only the cases which the dataset's record lacks.

    It keeps the value of `measure`, if any. `progress` is called with the number of all cases after each one.
    """
    report = progress or (lambda _: None)
    return lambda folder: with_common_dimensions(check_changed(folder, channels, threads, measure, report))


def case_reader(channels: Sequence[str], threads: int = 1) -> Reader[Case]:
    """Return a `recorded_reader` that keeps each usable case itself, for a caller that reads a few of them later."""
    read: Reader[Case] = recorded_reader(channels, threads)
    return lambda folder: [replace(each, kept=each.case) if each.is_usable else each for each in read(folder)]


def classes_beside(snapshot: Snapshot) -> CaseTable | None:
    """Read a dataset that has masks a second time, as a classification dataset, to find the classes of its cases.

    Return None if it has no table of labels and its dataset.json declares no targets.

    Raises:
        RefusedError: its labels.csv is invalid.
    """
    files = snapshot.files
    if has_table(files):
        return find_classified(snapshot)
    if any(map(is_table, files)) or snapshot.description.targets:
        with suppress(RefusedError):
            table = find_classified(snapshot)
            return table if table.tables.main or table.description.targets else None
    return None
