"""Check and divide a site's cases as the built-in tasks do, and read them with a job's channels and labels."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from fedward.cases import UNKNOWN, Case, Scan
from fedward.job_file import Job
from fedward_imaging.datasets import Selection, check_patient_pattern
from fedward_imaging.datasets.checking import read_case
from fedward_imaging.datasets.job_cases import JobCases, Listed, cases_of_job, reported_counts
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_imaging.datasets.regions import check_labels, region_codes, undrawn_regions
from fedward_imaging.datasets.views import column_of_cases, traits_of
from fedward_imaging.programs.findings import have_no_findings
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.healthy_sites import weighs_by_findings
from fedward_protocol.plan import Data, Plan
from fedward_protocol.reasons import Reason, RefusedError


@dataclass(frozen=True, slots=True)
class SiteCases:
    """A site's cases by split, with the numbers of cases that are unusable (`skipped`) or set aside.

    `traits` are codes that affect how scores must be read, for example that the dataset declares no patients.
    `read_column` returns a column of the dataset's tables by the names of these cases.
    """

    by_split: dict[str, list[Case]]
    skipped: int
    set_aside: int
    traits: tuple[str, ...]
    read_column: Callable[[str], dict[str, str]] | None = None


def check_pattern(pattern: str) -> None:
    """Raise a `RefusedError` if `load_cases` could not use this `data.patientPattern`."""
    check_patient_pattern(Data(dataset="any", patient_pattern=pattern))


def check_datasets(job: Job) -> None:
    """Raise a `RefusedError` if no job could open the site's datasets, whatever its channels and labels."""
    for root in job.folders:
        open_dataset(root, Selection.for_check()).check_opt_outs()


def load_cases(job: Job) -> SiteCases:
    """Read every case once to check it, and return those of the job's cohort.

    Raises:
        RefusedError: the dataset lacks the job's channels or labels, or has no case to train on.
    """
    plan = Plan.model_validate(job.plan)
    if not all(job.classes.values()):
        raise RefusedError(Reason.LABEL_CONVENTION, "a target has no classes; list them in data.targets")
    selection = Selection.for_program(plan, is_external=plan.is_external(job.site), min_cases=job.min_cases)
    splits = [_split(root, selection) for root in job.folders]
    classes = job.classes
    read = partial(_read, selection, job.labels)
    by_split: dict[str, list[Case]] = {"training": [], "validation": [], "test": []}
    listed = [each for split in splits for each in split.listed]
    for each in listed:
        positions = {target: classes[target].index(name) for target, name in each.case.classes.items()}
        by_split[each.split].append(Case(each.case.name, each.patient, positions, partial(read, each)))
    skipped, set_aside = reported_counts(splits, job.min_cases)
    traits = traits_of(listed, plan.data)
    if weighs_by_findings(plan) and have_no_findings(((each.table, each.case) for each in listed), selection.data):
        traits += (Trait.NO_FINDINGS.value,)
    return SiteCases(by_split, skipped, set_aside, traits, partial(column_of_cases, listed, selection.data))


def _split(root: Path, selection: Selection) -> JobCases[bool]:
    dataset = open_dataset(root, selection)
    if dataset.table.has_masks:
        check_labels(dataset.table, selection.data)
    return cases_of_job(dataset.check(scan_reader(dataset.channels, lambda _case, _scan: True)))


def _read(selection: Selection, numbers: dict[str, int], listed: Listed[bool]) -> Scan:
    folder = listed.table
    scan = read_case(folder, listed.case, selection.channels or ())
    image = np.ascontiguousarray(scan.image)
    if not folder.has_masks:
        empty = (np.zeros_like(scan.labels), np.zeros(1, np.int64), np.zeros((1, 0), np.int8))
        return Scan(image, scan.affine, *empty, _is_unlabelled=folder.ignores_labels)
    codes, table = region_codes(scan.legend, selection.data, may_list=False)
    labels = table.astype(np.int8)
    labels[(table > 1) | np.array(undrawn_regions(folder.home_of(listed.case), selection.data))] = UNKNOWN
    labels = labels[:, [selection.data.region_names.index(name) for name in numbers]]
    parts = np.ascontiguousarray(codes[scan.labels])
    sizes = np.bincount(parts.ravel(), minlength=len(labels)) @ (labels == 1)
    return Scan(image, scan.affine, parts, _painted(labels, sizes, numbers, selection.data), labels)


def _painted(
    labels: NDArray[np.int8], sizes: NDArray[np.int64], numbers: dict[str, int], data: Data
) -> NDArray[np.int64]:
    """Return the label value to write for each combination of overlapping labels.

    `labels` is (combinations, labels), with 1 where a combination includes a label. Where labels overlap, the last in
    `data.labelValues` wins, or else the one with the fewest voxels in `sizes`.
    """
    names = list(numbers)
    parts_in = (labels == 1).sum(axis=0)
    largest_first = sorted(range(len(names)), key=lambda column: (-sizes[column], -parts_in[column]))
    listed = [names.index(each.region) for each in data.label_values or () if each.region in numbers]
    painted = np.where((labels == UNKNOWN).any(axis=1), UNKNOWN, 0)
    for column in listed or largest_first:
        painted[labels[:, column] == 1] = numbers[names[column]]
    return painted
