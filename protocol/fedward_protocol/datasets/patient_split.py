"""Choose validation and test patients by a hash, so that every machine and every restart chooses the same."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from itertools import chain, zip_longest


def seed_of_split(job_seed: int, split_seed: int | None) -> int:
    """Return the seed that draws a job's validation and test patients: `data.splitSeed`, or else the job's `seed`."""
    return job_seed if split_seed is None else split_seed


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


def estimate_training(size: int, held_out: float) -> int:
    """Estimate how many of `size` patients or cases are left for training if the share `held_out` is held out."""
    return max(1, round(size * (1 - held_out)))
