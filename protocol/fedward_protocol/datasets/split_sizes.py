"""How many of a site's patients train, validate and test. The trainer, the plan and the review share these rules."""

from __future__ import annotations

from dataclasses import dataclass

from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.plan.data import Data


@dataclass(frozen=True, slots=True)
class SplitSizes:
    """The number of patients in each split of one site."""

    training: int
    validation: int
    test: int

    @property
    def patients(self) -> int:
        return self.training + self.validation + self.test


def split_sizes(patients: int, data: Data, min_cases: int = 0) -> SplitSizes:
    """Return the sizes of the split that a new job draws at a training site.

    They are exact unless the dataset declares a split, or has near-duplicates, unusable cases or opt-outs.

    Args:
        patients: The number of the site's patients.
        data: The `data` section of the job.
        min_cases: The `minCases` of the hospital's policy.
    """
    wanted_validation = round(data.withheld_from_test * patients)
    if data.fold:
        start = _patients_in_folds(patients, data.fold.number - 1, data.fold.count)
        end = _patients_in_folds(patients, data.fold.number, data.fold.count)
        test = min(end - start, max(patients - 1, 0))
        validation = _some_but_not_all(wanted_validation, patients - test)
    else:
        validation = _some_but_not_all(wanted_validation, patients)
        test = _some_but_not_all(round(data.test_share * patients), patients - validation) if data.test_share else 0
    if not data.validation_fraction:
        validation = 0
    drawn = SplitSizes(patients - validation - test, validation, test)
    return fit_sizes(drawn, min_cases) if data.fits_split else drawn


def fit_sizes(
    drawn: SplitSizes, min_cases: int, *, keeps_validation: bool = False, keeps_test: bool = False
) -> SplitSizes:
    """Resize the held-out groups whose scores could not leave the site, as `data.fitSplit` requests.

    A test of at least half of `min_cases` grows to `min_cases`, provided that as many patients still train. Any other
    undersized group trains. Only counts decide, so the sizes reveal nothing about a patient's scans or labels.

    Args:
        drawn: The sizes that follow from the job's fractions and the dataset's declarations.
        min_cases: The `minCases` of the hospital's policy.
        keeps_validation: Whether the validation patients are declared, and so must stay.
        keeps_test: Whether the test patients are declared.
    """
    validation = drawn.validation
    if is_small_group(validation, min_cases) and not keeps_validation:
        validation = 0
    test = drawn.test
    if is_small_group(test, min_cases) and not keeps_test:
        is_half = 2 * test >= min_cases
        can_still_train = drawn.patients - validation - min_cases >= min_cases
        test = min_cases if is_half and can_still_train else 0
    return SplitSizes(drawn.patients - validation - test, validation, test)


def _patients_in_folds(patients: int, folds: int, count: int) -> int:
    return -(-patients * folds // count)


def _some_but_not_all(wanted: int, available: int) -> int:
    if available < 2:
        return 0
    return min(max(wanted, 1), available - 1)
