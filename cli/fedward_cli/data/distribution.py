"""Assign the patients of a dataset to simulated hospitals and a test set. Nothing here reads or writes a file."""

from __future__ import annotations

import hashlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import islice, pairwise
from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray

from fedward_cli.errors import InputError
from fedward_cli.jobs.site_folders import as_name
from fedward_imaging.datasets import Case
from fedward_imaging.datasets.writing import split_within
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.letters import base_letters
from fedward_protocol.splits import Split
from fedward_protocol.text import listed

FIRST_SITES = ("north", "south", "east", "west")

_MIN_PATIENTS = 2
"""A site needs one patient to train on, and one to validate."""
_AMPLE_PATIENTS = 10
"""The patients that a skew leaves to each site, if that is at most half of the smallest share."""
_MAX_DRAWS = 100
_MAX_NAMED = 100
"""The faulty cases or patients that an error names. With more, the column is probably the wrong one."""

Patient: TypeAlias = str | None
Places: TypeAlias = dict[Patient, str]
"""The name of each patient's site."""


@dataclass(frozen=True, slots=True)
class Column:
    """A column of the dataset's table: its name, and the value of each case that has one, by the case's name."""

    name: str
    values: Mapping[str, str]

    def by_patient(self, cases: Iterable[Case]) -> dict[Patient, Counter[str]]:
        """Count the values of each patient's cases."""
        counts: dict[Patient, Counter[str]] = defaultdict(Counter)
        for case in cases:
            counts[case.patient].update([self.values[case.name]] if case.name in self.values else [])
        return dict(counts)


@dataclass(frozen=True, slots=True)
class _Patients:
    """The patients of a dataset in a seeded order, without those of the test set.

    Those who are declared for validation are distributed separately, so that each site gets its share of them.
    """

    training: list[Patient]
    validation: list[Patient]

    def members(self, lots: Mapping[Patient, Patient]) -> _Patients:
        """Return all patients who share the lot of one of these."""
        training, validation = set(self.training), set(self.validation)
        return _Patients(
            [patient for patient, lot in lots.items() if lot in training],
            [patient for patient, lot in lots.items() if lot in validation],
        )


def distribute(
    cases: Sequence[Case],
    shares: Sequence[float],
    *,
    test: float = 0.0,
    seed: int = 0,
    column: Column | None = None,
    skew: float | None = None,
    drawn_with: Mapping[str, str] | None = None,
) -> dict[str, list[Case]]:
    """Return the cases of each site, and then those of the test set if there is one. No patient is divided.

    Without a `column`, the sites get their `shares` at random. With one, they differ in it by `skew`, or else each of
    its values is a site. A patient in `drawn_with` shares the lot of the patient named there, unless that leaves a site
    without patients.

    Raises:
        InputError: The patients are too few, or the column does not give each one site.
    """
    if drawn_with:
        with suppress(InputError):  # the same error follows below if the lots are not its cause
            return _distribute(cases, shares, test, seed, column, skew, drawn_with)
    return _distribute(cases, shares, test, seed, column, skew, {})


def _distribute(
    cases: Sequence[Case],
    shares: Sequence[float],
    test: float,
    seed: int,
    column: Column | None,
    skew: float | None,
    drawn_with: Mapping[str, str],
) -> dict[str, list[Case]]:
    lots = {case.patient: drawn_with.get(case.patient or "", case.patient) for case in cases}
    joined = [replace(case, patient=lots[case.patient]) for case in cases]
    patients = _beside_test(joined, test, seed)
    if column is None:
        places = _of_members(_at_random(patients, shares), lots)
    elif skew is None:
        # The column declares each patient's site, so only the test set is drawn.
        places = _by_value(patients.members(lots), _untested(cases), column)
        if not test:
            places |= _sites_of_test_patients(places, cases, column)
    else:
        places = _of_members(_with_skew(patients, _untested(joined), column, shares, skew, seed), lots)
    groups: dict[str, list[Case]] = {name: [] for name in places.values()}
    for case in cases:
        if case.patient in places:
            groups[places[case.patient]].append(case)
        else:
            groups.setdefault(Split.TEST, []).append(replace(case, split=Split.UNDECIDED))
    return groups


def _untested(cases: Sequence[Case]) -> list[Case]:
    return [case for case in cases if case.split != Split.TEST]


def _of_members(places: Places, lots: Mapping[Patient, Patient]) -> Places:
    """Add the patients who share the lot of one who has a site."""
    return places | {patient: places[lot] for patient, lot in lots.items() if lot in places}


def _beside_test(cases: Sequence[Case], test: float, seed: int) -> _Patients:
    """Set the declared test patients aside, or without any the share `test` of all patients, and return the others."""
    if tested := {case.patient for case in cases if case.split == Split.TEST}:
        return _beside_test([case for case in cases if case.patient not in tested], 0, seed)
    held_out = {case.patient for case in cases if case.split == Split.VALIDATION}
    validation = _shuffled(held_out, seed)
    training = _shuffled({case.patient for case in cases} - held_out, seed)
    test_count = max(1, round(test * (len(training) + len(validation)))) if test else 0
    of_validation = int(test * len(validation))
    return _Patients(training[test_count - of_validation :], validation[of_validation:])


def _at_random(patients: _Patients, shares: Sequence[float]) -> Places:
    """Give each site its share of the patients, whatever their classes."""
    _check_enough(patients, len(shares), 1, "a patient each to train on")
    places: Places = {}
    for group in (patients.training, patients.validation):
        counts = _apportion(len(group), shares)
        slots = [name for name, count in zip(_site_names(len(shares)), counts, strict=True) for _ in range(count)]
        places.update(zip(group, slots, strict=True))
    return places


def _by_value(patients: _Patients, cases: Sequence[Case], column: Column) -> Places:
    """Make a site for each value of a column.

    Raises:
        InputError: A patient has no value or several, or a site would have nobody to train on.
    """
    origin = f"--by {column.name}"
    counts = column.by_patient(cases)
    if faults := list(_faults_of_values(counts, cases)):
        raise InputError(*(f"{origin}: {fault}" for fault in faults))
    values = {patient: next(iter(own)) for patient, own in counts.items()}
    names = _names_of_values(column.name, sorted(set(values.values()), key=class_name))
    if unused := sorted(names.keys() - {values[patient] for patient in patients.training}):
        raise InputError(
            f"{origin}: no patient with the value {listed(unused)} is left to train on; "
            "join it with another value, lower --test, or choose another --seed"
        )
    everyone = [*patients.training, *patients.validation]
    return {patient: name for value, name in names.items() for patient in everyone if values[patient] == value}


def _faults_of_values(counts: Mapping[Patient, Counter[str]], cases: Sequence[Case]) -> Iterator[str]:
    """Yield a message on the cases without a value, and one on the patients with several, so that one edit will do."""
    if lacking := [case.name for case in cases if not counts[case.patient]]:
        yield f"these cases have no value: {listed(lacking, _MAX_NAMED)}; fill in the column"
    if divided := [f"{patient} ({listed(sorted(own))})" for patient, own in counts.items() if len(own) > 1]:
        yield (
            f"these patients have several values, but can be at only one site: {listed(divided, _MAX_NAMED)}; "
            "give all their cases the same value"
        )


def _sites_of_test_patients(places: Places, cases: Sequence[Case], column: Column) -> Places:
    """Return the site of each declared test patient, if each has one and every site gets some.

    Otherwise the result is empty, and they form the test set. A site without any would draw test patients of its own.
    """
    values = {patient: frozenset(own) for patient, own in column.by_patient(cases).items()}
    sites = {values[patient]: site for patient, site in places.items()}
    tested = {patient: own for patient, own in values.items() if patient not in places}
    return {patient: sites[own] for patient, own in tested.items()} if set(tested.values()) == set(sites) else {}


def _with_skew(
    patients: _Patients, cases: Sequence[Case], column: Column, shares: Sequence[float], alpha: float, seed: int
) -> Places:
    """Divide each class among the sites in proportions from a Dirichlet distribution (Yurochkin et al., 2019).

    With equal `shares`, every parameter of the distribution is `alpha`. A patient counts as their commonest class, and
    those without any form a class of their own. Proportions that leave a site too few patients are drawn again. If
    every draw does, the largest sites make up for what the best one lacks.
    """
    sites = len(shares)
    _check_enough(patients, sites, _MIN_PATIENTS, f"{_MIN_PATIENTS} patients each to train and to validate")
    weights = np.array(shares, float) / sum(shares)
    fewest = max(_MIN_PATIENTS, min(_AMPLE_PATIENTS, int(len(patients.training) * weights.min() / 2)))
    counts = column.by_patient(cases)
    classes = {patient: max(sorted(own), key=own.__getitem__, default="") for patient, own in counts.items()}
    of_training, of_validation = (_by_class(group, classes) for group in (patients.training, patients.validation))

    def shortfall(proportions: NDArray[np.float64]) -> int:
        sizes = np.diff(_boundaries(of_training, proportions)).sum(axis=0)
        return int(np.maximum(0, fewest - sizes).sum())

    best = min(islice(_dirichlet(alpha * sites * weights, len(of_training), seed), _MAX_DRAWS), key=shortfall)
    training = _dealt(of_training, best)
    for site in training:
        while len(site) < fewest:
            site.append(max(training, key=len).pop())
    named = zip(_site_names(sites), training, _dealt(of_validation, best), strict=True)
    return {patient: name for name, own, held_out in named for patient in (*own, *held_out)}


def _by_class(patients: Sequence[Patient], classes: Mapping[Patient, str]) -> list[list[Patient]]:
    """Return those of `patients` in each class that occurs in `classes`, in the order of the classes' names."""
    members: dict[str, list[Patient]] = {name: [] for name in sorted(set(classes.values()))}
    for patient in patients:
        members[classes[patient]].append(patient)
    return list(members.values())


def _boundaries(classes: Sequence[Sequence[Patient]], proportions: NDArray[np.float64]) -> NDArray[np.int64]:
    """Return for each class where the sites' parts of its patients begin and end, as (classes, sites + 1)."""
    sizes = np.array([[len(members)] for members in classes])
    ends = np.rint(np.cumsum(proportions, axis=1) * sizes).astype(np.int64)
    return np.pad(ends, ((0, 0), (1, 0)))


def _dealt(classes: Sequence[Sequence[Patient]], proportions: NDArray[np.float64]) -> list[list[Patient]]:
    """Return each site's patients, given its proportion of each class as (classes, sites)."""
    sites: list[list[Patient]] = [[] for _ in range(proportions.shape[1])]
    for members, boundaries in zip(classes, _boundaries(classes, proportions), strict=True):
        for site, (start, end) in zip(sites, pairwise(boundaries), strict=True):
            site.extend(members[start:end])
    return sites


def _dirichlet(parameters: NDArray[np.float64], rows: int, seed: int) -> Iterator[NDArray[np.float64]]:
    """Yield arrays without end, of which each row is a draw from a Dirichlet distribution."""
    # Unlike its successor, NumPy's RandomState promises the same numbers in every version.
    random = np.random.RandomState(list(hashlib.sha256(f"skew:{seed}".encode()).digest()))
    size = (rows, len(parameters))
    while True:
        # These are the logarithms of gamma variates, which would themselves underflow for small parameters.
        logs = np.log(random.gamma(parameters + 1, size=size)) - random.exponential(size=size) / parameters
        variates = np.exp(logs - logs.max(axis=1, keepdims=True))
        yield variates / variates.sum(axis=1, keepdims=True)


def _check_enough(patients: _Patients, sites: int, each: int, need: str) -> None:
    if len(patients.training) < each * sites:
        raise InputError(
            f"{sites} sites need {need}, and there are {len(patients.training)}; "
            "lower --sites or --test, or check --patient-pattern"
        )


def _site_names(count: int) -> list[str]:
    return [*FIRST_SITES[:count], *(f"site-{number}" for number in range(len(FIRST_SITES) + 1, count + 1))]


def _names_of_values(column: str, values: Sequence[str]) -> dict[str, str]:
    """Name a site after each value, such as st-mary or centre-3. Number all sites if a value gives no suitable name."""
    titles = [f"{column} {value}" if value[0].isdecimal() else value for value in values]
    names = [as_name(base_letters(title.lower())) for title in titles]
    if not all(names) or len(set(names)) < len(names) or any(map(split_within, names)):
        names = [f"site-{number}" for number in range(1, len(values) + 1)]
    return dict(zip(values, names, strict=True))


def _shuffled(patients: Iterable[str | None], seed: int) -> list[str | None]:
    # The prefix keeps this order independent of the one in which a site holds patients out.
    return sorted(patients, key=lambda patient: hashlib.sha256(f"sites:{seed}:{patient!a}".encode()).digest())


def _apportion(total: int, shares: Sequence[float]) -> list[int]:
    """Divide `total` into whole numbers in proportion to `shares`, with at least one each if `total` allows."""
    quotas = [share / sum(shares) * total for share in shares]
    counts = [0] * len(shares)
    for _ in range(total):
        neediest = max(range(len(shares)), key=lambda index: (counts[index] == 0, quotas[index] - counts[index]))
        counts[neediest] += 1
    return counts
