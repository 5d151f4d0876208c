"""Load a data set for training, or inspect it.

Both use `check`. The error of a case may travel to the hub, so it never names a file.
"""

from __future__ import annotations

import logging
import warnings
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Generic

from fedward_imaging.datasets.cases import (
    MOST_LABELS,
    TEST,
    TRAINING,
    VALIDATION,
    Case,
    Checked,
    Folder,
    Labels,
    Notice,
    T,
    Volume,
)
from fedward_imaging.datasets.discovery.classified import find_any
from fedward_imaging.datasets.discovery.layouts import BRATS_REGIONS, find_cases, normal_name, walk, wanted_channels
from fedward_imaging.datasets.incomplete import check_offered
from fedward_imaging.datasets.regions import region_codes, undrawn_regions
from fedward_imaging.datasets.splits.members import check_members, only_read, place_members, without_opt_outs
from fedward_imaging.datasets.splits.notices import notices_of
from fedward_imaging.datasets.splits.patients import case_patients, patients_of
from fedward_imaging.datasets.splits.set_aside import set_aside
from fedward_imaging.datasets.splits.split import divide, split_cases
from fedward_imaging.datasets.splits.split_files import SPLIT
from fedward_imaging.datasets.voxels.checks import check, with_common_dimensions
from fedward_imaging.datasets.voxels.scans import Scan, read_case, read_labels, read_scan
from fedward_imaging.io.grids import Affine
from fedward_protocol.datasets.enrolment import Enrolment
from fedward_protocol.datasets.inspection import Inspection, Obstacle, Problem
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError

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

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Listed(Generic[T]):
    """A case that a job uses, with its split and what was kept of it."""

    folder: Folder
    case: Case
    patient: str
    split: str
    kept: T


@dataclass(frozen=True, slots=True)
class Split(Generic[T]):
    """The usable cases of a site, in the order of their names.

    Attributes:
        skipped: number of unusable cases.
        patients: the patient of each training case.
        notices: warnings about the data set.
        test: empty without `data.testFraction`.
        names: for "validation" and "test", the name and the patient of each case.
        listed: the cases of all three splits.
        unclassified: by side, the cases that are counted, but have none of the job's classes and are in no other list.
        set_aside: the number of cases that a person has set aside.
    """

    training: list[T]
    validation: list[T]
    skipped: int
    patients: list[str] = field(default_factory=list, compare=False)
    notices: list[Notice] = field(default_factory=list, compare=False)
    test: list[T] = field(default_factory=list)
    names: dict[str, list[tuple[str, str]]] = field(default_factory=dict, compare=False)
    listed: Sequence[Listed[T]] = field(default=(), compare=False)
    unclassified: dict[str, list[T]] = field(default_factory=dict, compare=False)
    set_aside: int = 0


def load(
    root: Path,
    data: Data,
    seed: int,
    prepare: Callable[[Folder], Callable[[Case, Scan], T]],
    threads: int = 1,
    *,
    is_external: bool = False,
) -> Split[T]:
    """Find, check and divide the cases of a data set. In a job, its cohort decides once it is fixed.

    Args:
        root: its folder.
        data: the job's section.
        seed: of the split.
        prepare: returns what makes of each case what is kept.
        threads: number of cases read at a time.
        is_external: make every usable case a test case.

    Raises:
        RefusedError: the data set cannot be used, or `data.unreadableCases` is stop and a case cannot be used.
    """
    return load_folder(find_cases(root, data.format), data, seed, prepare, threads, is_external=is_external)


def load_folder(
    folder: Folder,
    data: Data,
    seed: int,
    prepare: Callable[[Folder], Callable[[Case, Scan], T]],
    threads: int = 1,
    *,
    is_external: bool = False,
) -> Split[T]:
    """Check and divide the cases that have been found, as `load` does."""

    def check_wanted(wanted: Folder) -> list[Checked[T]]:
        return check(wanted, wanted_channels(data), prepare(wanted), threads)

    return load_checked(folder, data, seed, check_wanted, is_external=is_external)


def load_checked(
    folder: Folder, data: Data, seed: int, check_wanted: Callable[[Folder], list[Checked[T]]], *, is_external: bool
) -> Split[T]:
    """Divide the cases as `load_folder` does; `check_wanted` checks those that the job may use."""
    root = folder.root
    assert root is not None
    check_offered(folder, wanted_channels(data))
    divide(root, folder.cases, data, seed)  # refuses a split that cannot be followed, before any case is read
    enrolment = Enrolment(root, has_test=bool(data.test_fraction), is_external=is_external)
    found = check_members(folder, data, enrolment, check_wanted)
    notices = notices_of(folder, found, data)
    read = only_read(found)
    _log_warnings(folder, read, notices)
    problems = [each.problem for each in read if each.problem is not None]
    if problems and data.unreadable_cases == "stop":
        raise problems[0]
    if len(problems) == len(read):
        reason, detail = Counter((each.reason, each.detail) for each in problems).most_common(1)[0][0]
        raise RefusedError(reason, f"none of {len(read)} cases can be used: {detail}")
    split: Split[T] = Split([], [], len(problems), notices=notices)
    sides = split_cases(folder, found, data, seed)
    if is_external:
        sides = [TEST if each.is_usable else "" for each in found]
    patients = case_patients(folder, data, found)
    sides = place_members(enrolment, found, patients, sides)
    held_out = {VALIDATION: split.validation, TEST: split.test}
    for each, side, patient in zip(found, sides, patients, strict=True):
        if each.kept is not None and side == TRAINING:
            split.training.append(each.kept)
            split.patients.append(patient)
        elif each.kept is not None and side in held_out:
            held_out[side].append(each.kept)
            split.names.setdefault(side, []).append((each.case.name, patient))
    if not split.training and not is_external:
        detail = f"{len(found)} cases found, {len(problems)} of them unusable, none left to train on"
        raise RefusedError(Reason.DATASET_EMPTY, detail)
    triples = zip(found, patients, sides, strict=True)
    listed = [
        Listed(folder, each.case, patient, side, each.kept)
        for each, patient, side in triples
        if side and each.kept is not None
    ]
    return replace(split, listed=listed, set_aside=len(set_aside(folder)))


def _log_warnings(folder: Folder, found: list[Checked[T]], notices: list[Notice]) -> None:
    if folder.unopened:
        _log.warning("%d folders cannot be opened and are left out", folder.unopened)
    for each in found:
        if each.problem is not None:
            _log.warning("case %s cannot be used: %s", each.case.name, each.problem)
    for notice in notices:
        _log.warning("%s (%d): %s. %s", notice.code, notice.count, notice.message, notice.remedy)


def inspect(root: Path, layout: str = "auto") -> Inspection:
    """Check every case as training does, with all channels; of `files`, which only a program can read, count them."""
    # nibabel and numpy name files in what they log.
    logging.disable(logging.CRITICAL)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            if layout == "files":
                files, unopened = walk(root)
                return Inspection(cases=len(files), complete=len(files), problems=_problems([], unopened))
            folder = find_any(root, layout)
            divide(root, folder.cases, Data(dataset="inspected"), 0)  # refuses a split.json that cannot be followed
            aside = set_aside(folder)
            folder = without_opt_outs(folder, Data(dataset="inspected"))
            folder = replace(folder, cases=tuple(case for case in folder.cases if not folder.is_unclassified(case)))
            folder = replace(folder, cases=tuple(case for case in folder.cases if case.name not in aside))
            found = with_common_dimensions(check(folder, folder.channels, lambda _, __: None))
    except RefusedError as refused:
        is_obstacle = refused.reason.value in tuple(Obstacle)
        return Inspection(obstacle=Obstacle(refused.reason.value) if is_obstacle else Obstacle.DATASET_FORMAT_UNKNOWN)
    except Exception:  # noqa: BLE001 - its text may name a file
        return Inspection(obstacle=Obstacle.DATASET_UNREADABLE)
    finally:
        logging.disable(logging.NOTSET)
    found = [each for each in found if each.copy_of is None]
    problems = [each.problem for each in found if each.problem is not None]
    return Inspection(
        cases=len(found),
        labelled=sum(each.values is not None for each in found),
        complete=len(found) - len(problems),
        problems=_problems(problems, folder.unopened),
    )


def _problems(found: list[RefusedError], unopened: int) -> dict[Problem, int]:
    counts = Counter(Problem(each.reason.value) for each in found)
    counts[Problem.FOLDER_UNREADABLE] = unopened
    # Sorted, because the order in which they were found is the order of the cases' names.
    return dict(sorted((problem, count) for problem, count in counts.items() if count))
