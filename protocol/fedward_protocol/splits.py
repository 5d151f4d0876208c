"""Name the splits of a site's cases, and draw them. Built-in tasks and programs both call `draw`.

Patients are ranked by a seeded hash, so every machine and every restart draws the same, and an added patient changes
the split of at most one other.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import chain, zip_longest


class Split(StrEnum):
    """The use that a case has. The values are stored in cohorts and pools, and shown to users."""

    TRAINING = "training"
    VALIDATION = "validation"
    TEST = "test"
    UNUSED = "unused"
    """The case is unreadable, a duplicate, or left out."""
    UNDECIDED = "undecided"
    """The dataset declares no split for the case, so each job draws one."""

    @property
    def is_used(self) -> bool:
        return self in USED_SPLITS


USED_SPLITS = (Split.TRAINING, Split.VALIDATION, Split.TEST)
HELD_OUT_SPLITS = (Split.VALIDATION, Split.TEST)


@dataclass(frozen=True, slots=True)
class DrawSettings:
    """What a job asks of the split.

    Attributes:
        withheld_fraction: The share of the patients that is drawn for validation, before the test is taken.
        validates: These patients validate. Otherwise they train, and the test is the same as if they did.
        has_test: The job tests the declared test cases.
        test_fraction: The share of the patients that is tested if the dataset declares no test case.
        fold: The number of the fold that is tested instead, counted from 1, and the number of all folds.
    """

    seed: int
    withheld_fraction: float
    validates: bool = True
    has_test: bool = False
    test_fraction: float | None = None
    fold: tuple[int, int] | None = None


def draw(patients: Sequence[str], declared: Sequence[Split], usable: set[str], settings: DrawSettings) -> list[Split]:
    """Return each case's split, which is never UNDECIDED. No patient has cases in two of the used splits.

    Args:
        patients: The patient of each case, or the name of the group with which that patient is drawn.
        declared: The split that the dataset gives each case. Its held-out patients belong to no fold.
        usable: The patients with a usable case. The others are drawn too, so that a damaged file or an opt-out moves
            nobody, unless a split would otherwise be empty.
        settings: What the job asks for.
    """

    def patients_in(*splits: Split) -> set[str]:
        return {patient for patient, split in zip(patients, declared, strict=True) if split in splits}

    listed_validation = patients_in(Split.VALIDATION)
    listed_test = patients_in(Split.TEST)
    free = patients_in(Split.TRAINING, Split.UNDECIDED) - listed_validation - listed_test
    undecided = patients_in(Split.UNDECIDED) & free

    test: set[str] = set()
    if settings.fold:
        number, count = settings.fold
        folds = Folds(free, usable, count, settings.seed)
        withheld = folds.validation(number, undecided, settings.withheld_fraction)
        test = folds.test(number)
    else:
        withheld = validation_patients(undecided, usable, settings.withheld_fraction, settings.seed)
        if settings.test_fraction and not listed_test:
            size = round(settings.test_fraction * len(free | listed_validation))
            test = reserve_for_test(free - withheld, usable, size, settings.seed)
    validation = withheld if settings.validates else set()
    tests_listed = settings.has_test and not settings.fold

    def split_of(patient: str, own: Split) -> Split:
        if own is Split.TEST:
            # A patient who helps to choose the model is no test patient.
            return Split.TEST if tests_listed and patient not in listed_validation else Split.UNUSED
        if own in (Split.VALIDATION, Split.UNUSED):
            return own
        if patient not in free:
            return Split.UNUSED
        if patient in validation:
            # A case that is declared for training does not validate.
            return Split.VALIDATION if own is Split.UNDECIDED else Split.UNUSED
        return Split.TEST if patient in test else Split.TRAINING

    return list(map(split_of, patients, declared))


def validation_patients(patients: set[str], usable: set[str], fraction: float, seed: int) -> set[str]:
    """Choose a `fraction` of the patients for validation, by a seeded hash.

    Of two or more usable patients, at least one is chosen, and never all.
    """
    return _first(_ranked(patients, seed), usable, round(fraction * len(patients)))


def reserve_for_test(patients: set[str], usable: set[str], count: int, seed: int) -> set[str]:
    """Choose about `count` of `patients` for the test split, by a seeded hash.

    `usable` are those among them whose cases can be used. Of two or more of these, at least one is chosen,
    and never all.
    """
    return _first(rank_for_test(patients, seed), usable, count)


def rank_for_test(patients: Iterable[str], seed: int) -> list[str]:
    """Return the patients in the order in which the test takes them. The validation draws from the other end."""
    return _ranked(patients, seed)[::-1]


class Folds:
    """The partition of a site's patients into `count` folds, whose sizes differ by at most one.

    Each fold is a stretch of the shuffled patients, so an added patient moves at most one other from each fold.
    Patients who are not `usable` take part in the draw, so that a damaged file or an opt-out moves nobody.
    """

    def __init__(self, patients: set[str], usable: set[str], count: int, seed: int) -> None:
        # With the order of an ordinary split, a fold could differ from that job's test by a single patient.
        ranked = _ranked(patients, f"{seed}/{count}")
        self._usable = usable & patients
        self._count = count
        self._folds: dict[int, list[str]] = {}
        for rank, patient in enumerate(ranked):
            self._folds.setdefault(rank * count // len(ranked) + 1, []).append(patient)

    def test(self, number: int) -> set[str]:
        """Return the patients of a fold, counted from 1. If it has all usable patients, one is left to train."""
        tested = set(self._folds.get(number, ()))
        if self._usable and self._usable <= tested:
            tested.remove(min(self._usable))
        return tested

    def validation(self, number: int, among: set[str], fraction: float) -> set[str]:
        """Choose a `fraction` of the patients `among` to validate the model of a fold, as `validation_patients` does.

        They come evenly from the other folds, and each fold takes other ones. Two groups that differed by a single
        patient would reveal that patient's diagnosis through their counts of classes.
        """
        dealt = [each for each in chain.from_iterable(zip_longest(*self._folds.values())) if each in among]
        start = (number - 1) * len(dealt) // self._count
        tested = self.test(number)
        ranked = [each for each in dealt[start:] + dealt[:start] if each not in tested]
        return _first(ranked, self._usable, round(fraction * len(dealt)))


def _first(ranked: list[str], usable: set[str], count: int) -> set[str]:
    """Return the first `count` patients, but of two or more usable ones at least one, and never all."""
    chosen = set(ranked[:count])
    if candidates := [patient for patient in ranked if patient in usable]:
        chosen.add(candidates[0])
        chosen.discard(candidates[-1])
    return chosen


def _ranked(patients: Iterable[str], seed: int | str) -> list[str]:
    return sorted(patients, key=lambda each: hashlib.sha256(f"{seed}:{each}".encode(errors="surrogatepass")).digest())
