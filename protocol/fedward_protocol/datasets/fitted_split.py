"""Choose the patients who change their split under `data.fitSplit`."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.datasets.split_sizes import SplitSizes, fit_sizes
from fedward_protocol.plan.data import Data
from fedward_protocol.splits import Split, rank_for_test

ClassifiedCases = Iterable[tuple[str, Mapping[str, str]]]
"""For each case, its patient and its class by target."""


@dataclass(frozen=True, slots=True)
class DrawnPatient:
    """A usable patient and their split. The patients of one `group`, such as near-duplicates, stay together."""

    name: str
    group: str
    split: Split


def fit_split(
    patients: Iterable[DrawnPatient],
    declared: Collection[Split],
    data: Data,
    min_cases: int,
    seed: int,
    *,
    is_program: bool = False,
) -> dict[str, Split]:
    """Return the new split of each group that has to move, so that the splits get the sizes of `fit_sizes`.

    Args:
        patients: The patients as they were drawn. Repeated entries count once.
        declared: The splits that the dataset declares. Their patients stay held out.
        data: The `data` section of the job.
        min_cases: The `minCases` of the hospital's policy.
        seed: The seed of the split.
        is_program: Whether a researcher's program trains.
    """
    distinct = set(patients)
    training = Counter(each.group for each in distinct if each.split == Split.TRAINING)
    validation = Counter(each.group for each in distinct if each.split == Split.VALIDATION)
    test = Counter(each.group for each in distinct if each.split == Split.TEST)
    drawn = SplitSizes(training.total(), validation.total(), test.total())
    fitted = fit_sizes(
        drawn,
        data,
        min_cases,
        keeps_validation=Split.VALIDATION in declared,
        keeps_test=Split.TEST in declared,
        is_program=is_program,
    )

    moves: dict[str, Split] = {}
    if not fitted.validation:
        moves.update(dict.fromkeys(validation, Split.TRAINING))
        training += validation
    if fitted.test != drawn.test:
        added = _draw_further(training, fitted.test - drawn.test, min_cases, seed) if fitted.test else []
        moves.update(dict.fromkeys(added, Split.TEST))
        for group in added:
            del training[group]
        if not added and (not is_program or drawn.test < min_cases):
            moves.update(dict.fromkeys(test, Split.TRAINING))
            training += test
    if fitted.validation > drawn.validation:
        added = _draw_further(training, fitted.validation - drawn.validation, min_cases, seed)
        moves.update(dict.fromkeys(added, Split.VALIDATION))
    return moves


def has_scorable_class(cases: ClassifiedCases, min_cases: int) -> bool:
    """Return whether the gateway can release the scores of at least one class of these held-out cases.

    If not, a drawn group trains as a whole. The hub learns the same from that as from the withheld scores. Drawing
    further patients until each class is large enough would instead reveal the class of the last one.
    """
    return any(_are_classes_large(cases, min_cases))


def has_small_class(cases: ClassifiedCases, min_cases: int) -> bool:
    """Return whether a class has so few of these held-out cases that the gateway withholds all means."""
    return not all(_are_classes_large(cases, min_cases))


def _are_classes_large(cases: ClassifiedCases, min_cases: int) -> Iterator[bool]:
    """Yield for each class that occurs whether enough patients have it, and either none or enough have another."""
    by_target: defaultdict[str, defaultdict[str, set[str]]] = defaultdict(lambda: defaultdict(set))
    for patient, classes in cases:
        for target, name in classes.items():
            by_target[target][name].add(patient)
    for by_class in by_target.values():
        for name, positives in by_class.items():
            negatives = set().union(*(patients for other, patients in by_class.items() if other != name))
            yield not is_small_group(len(positives), min_cases, others=len(negatives))


def _draw_further(training: Counter[str], wanted: int, min_cases: int, seed: int) -> list[str]:
    """Draw `wanted` training patients, in the order of the test. Return none if fewer than `min_cases` would train."""
    spare = training.total() - min_cases
    groups = []
    taken = 0
    for group in rank_for_test(training, seed):
        if taken + training[group] > spare:
            continue
        groups.append(group)
        taken += training[group]
        if taken >= wanted:
            return groups
    return []
