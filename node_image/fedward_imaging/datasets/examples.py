"""Load a data set for classification, through the same checks, cohort and split as one for segmentation."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Generic

from fedward_imaging.datasets.cases import TEST, TRAINING, VALIDATION, Case, Checked, Folder, T
from fedward_imaging.datasets.dataset import Listed, Split, load_checked
from fedward_imaging.datasets.discovery.classified import find_classified
from fedward_imaging.datasets.discovery.layouts import wanted_channels
from fedward_imaging.datasets.voxels.checks import check
from fedward_imaging.datasets.voxels.scans import Scan
from fedward_protocol.datasets.classes import Wanted
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError


@dataclass(frozen=True, slots=True)
class Example(Generic[T]):
    """A usable case.

    Attributes:
        classes: for each target, the position of the case's class among the target's; None where it is unknown.
        kept: what was made of its scan.
    """

    case: Case
    patient: str
    classes: tuple[int | None, ...]
    kept: T


def load_examples(
    root: Path,
    data: Data,
    targets: Wanted,
    seed: int,
    prepare: Callable[[Case, Scan], T],
    threads: int = 1,
    *,
    is_external: bool = False,
) -> Split[Example[T]]:
    """Find, check and divide the cases that have a class of at least one target.

    Args:
        root: the data set's folder.
        data: the job's section.
        targets: the job's, each with its classes.
        seed: of the split.
        prepare: makes of each scan what is kept. The scan's `labels` are zero.
        threads: number of cases read at a time.
        is_external: make every usable case a test case.

    Raises:
        RefusedError: as `dataset.load`.
    """

    def check_wanted(wanted: Folder) -> list[Checked[T]]:
        return check(wanted, wanted_channels(data), prepare, threads)

    return load_checked_examples(root, data, targets, seed, check_wanted, is_external=is_external)


def load_checked_examples(
    root: Path,
    data: Data,
    targets: Wanted,
    seed: int,
    check_wanted: Callable[[Folder], list[Checked[T]]],
    *,
    is_external: bool,
    is_private: bool = False,
) -> Split[Example[T]]:
    """Load as `load_examples` does; `check_wanted` is as for `dataset.load_checked`.

    The job chooses the classes and the split, so a number of cases that left out other classes would show a diagnosis.
    Such cases are therefore divided too. If the job `is_private`, so are the rows whose target is empty: a column such
    as a tumour's grade is filled for one diagnosis only.
    """

    def check_with_cases(wanted: Folder) -> list[Checked[tuple[Case, T]]]:
        found: list[Checked[Any]] = check_wanted(wanted)
        return [replace(each, kept=(each.case, each.kept)) if each.is_usable else each for each in found]

    def examples(prepared: Sequence[tuple[Case, T]], patients: Sequence[str]) -> list[Example[T]]:
        pairs = zip(prepared, patients, strict=True)
        return [Example(case, patient, _positions(case, targets), kept) for (case, kept), patient in pairs]

    folder = find_classified(root, targets, data.format)
    cases = [
        replace(case, is_counted=case.has_other_class or (is_private and bool(case.lines))) for case in folder.cases
    ]
    split = load_checked(replace(folder, cases=tuple(cases)), data, seed, check_with_cases, is_external=is_external)
    sides = {TRAINING: examples(split.training, split.patients)}
    for side, prepared in ((VALIDATION, split.validation), (TEST, split.test)):
        sides[side] = examples(prepared, [patient for _, patient in split.names.get(side, [])])
    classified = {side: [each for each in own if each.case.classes] for side, own in sides.items()}
    # A private job goes on, because this refusal would show that the only such patient is held out.
    if not (classified[TRAINING] or is_external or is_private):
        raise RefusedError(Reason.DATASET_EMPTY, "no training case has one of the job's classes; add labels or classes")
    return Split(
        training=classified[TRAINING],
        validation=classified[VALIDATION],
        test=classified[TEST],
        skipped=split.skipped,
        patients=[each.patient for each in classified[TRAINING]],
        set_aside=split.set_aside,
        notices=split.notices,
        listed=[
            Listed(each.folder, each.case, each.patient, each.split, examples([each.kept], [each.patient])[0])
            for each in split.listed
            if each.case.classes
        ],
        names={side: [(each.case.name, each.patient) for each in classified[side]] for side in split.names},
        unclassified={side: [each for each in own if not each.case.classes] for side, own in sides.items()},
    )


def _positions(case: Case, targets: Wanted) -> tuple[int | None, ...]:
    return tuple(
        classes.index(case.classes[target]) if target in case.classes else None for target, classes in targets.items()
    )
