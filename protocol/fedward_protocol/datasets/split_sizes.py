"""How many of a site's patients train, validate and test. The trainer, the plan and the review share these rules."""

from __future__ import annotations

from dataclasses import dataclass

from pydantic import Field

from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.datasets.statistics import Count
from fedward_protocol.plan.base import Frozen
from fedward_protocol.plan.data import Data
from fedward_protocol.tasks import task_of_job


@dataclass(frozen=True, slots=True)
class SplitSizes:
    """The number of patients in each split of one site."""

    training: int
    validation: int
    test: int

    @property
    def patients(self) -> int:
        return self.training + self.validation + self.test


class DeclaredSplit(Frozen):
    """The usable patients of a dataset by the split that it declares for them. The counts stay at the hospital."""

    training: Count = Field(0, description="Patients listed for training")
    validation: Count = Field(0, description="Patients listed for validation")
    test: Count = Field(0, description="Patients listed for the test")
    drawn: Count = Field(0, description="Patients whose split each job draws")


def split_sizes(
    patients: int, data: Data, min_cases: int = 0, declared: DeclaredSplit | None = None, *, is_program: bool = False
) -> SplitSizes:
    """Return the sizes of the split that a new job has at a training site.

    They are exact unless the dataset has near-duplicates, unusable cases or opt-outs. A classifier's drawn group can
    also train because of its classes; see `fitted_split`.

    Args:
        patients: The number of the site's patients.
        data: The `data` section of the job.
        min_cases: The `minCases` of the hospital's policy.
        declared: The dataset's own split. Without it, all `patients` are drawn.
        is_program: Whether a researcher's program trains.
    """
    declared = declared or DeclaredSplit.model_construct(drawn=patients)  # a forecast may exceed the largest count
    available = declared.training + declared.drawn
    validation = _some_but_not_all(round(data.withheld_from_test * declared.drawn), declared.drawn)
    test = 0
    if data.fold:
        start = _patients_in_folds(available, data.fold.number - 1, data.fold.count)
        end = _patients_in_folds(available, data.fold.number, data.fold.count)
        test = min(end - start, max(available - 1, 0))
        validation = min(validation, max(available - test - 1, 0))
    elif data.test_fraction and not declared.test:
        wanted = round(data.test_fraction * (available + declared.validation))
        test = _some_but_not_all(wanted, available - validation)
    if not data.validation_fraction:
        validation = 0
    training = available - validation - test
    if data.test_fraction:
        test += declared.test
    sizes = SplitSizes(training, validation + declared.validation, test)
    if not data.fits_split:
        return sizes
    return fit_sizes(
        sizes,
        data,
        min_cases,
        keeps_validation=declared.validation > 0,
        keeps_test=declared.test > 0,
        is_program=is_program,
    )


def fit_sizes(
    drawn: SplitSizes,
    data: Data,
    min_cases: int,
    *,
    keeps_validation: bool = False,
    keeps_test: bool = False,
    is_program: bool = False,
) -> SplitSizes:
    """Resize the held-out groups whose scores could not leave the site, as `data.fitSplit` requests.

    A test should have `min_cases` patients, and without `data.smallTest` a classifier's three times as many. One of at
    least half that size grows to it, provided that `min_cases` patients still train. Any other undersized group trains.
    Only counts decide, so the sizes reveal nothing about a patient's scans or labels.

    A program may divide by the size of its validation, which therefore grows in the same way or stays as it is. It may
    also report a metric that needs no class, so its test is kept whenever it can have `min_cases` patients.

    Args:
        drawn: The sizes that follow from the job's fractions and the dataset's declarations.
        data: The `data` section of the job.
        min_cases: The `minCases` of the hospital's policy.
        keeps_validation: Whether the validation patients are declared, and so must stay.
        keeps_test: Whether the test patients are declared.
        is_program: Whether a researcher's program trains.
    """
    if min_cases <= 1:
        return drawn
    task = task_of_job(None, has_targets=bool(data.targets))
    fewest = min_cases if is_program else task.scored_groups * min_cases
    spare = drawn.patients - min_cases
    validation = drawn.validation
    if is_small_group(validation, fewest) and not (keeps_validation or is_program):
        validation = 0
    test = drawn.test
    if not keeps_test:
        if not data.small_test:
            test = _grow(test, task.grown_test_groups * min_cases, spare - validation)
        needs_no_classes = is_program or data.small_test
        if needs_no_classes:
            test = _grow(test, min_cases, spare - validation)
        if test < (min_cases if needs_no_classes else fewest):
            test = 0
    if is_program and not keeps_validation:
        validation = _grow(validation, min_cases, spare - test)
    return SplitSizes(drawn.patients - validation - test, validation, test)


def _grow(size: int, wanted: int, available: int) -> int:
    """Return `wanted` for a smaller group of at least half that size, if so many patients are available."""
    return wanted if size < wanted <= min(2 * size, available) else size


def _patients_in_folds(patients: int, folds: int, count: int) -> int:
    return -(-patients * folds // count)


def _some_but_not_all(wanted: int, available: int) -> int:
    if available < 2:
        return 0
    return min(max(wanted, 1), available - 1)
