"""Choose the patients who change their split under `data.fitSplit`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from fedward_protocol.datasets.cohort import Part
from fedward_protocol.datasets.patient_split import rank_for_test
from fedward_protocol.datasets.split_sizes import SplitSizes, fit_sizes


@dataclass(frozen=True, slots=True)
class DrawnPatient:
    """A usable patient and their split. The patients of one `group`, such as near-duplicates, stay together."""

    name: str
    group: str
    split: str


def fit_split(
    patients: Iterable[DrawnPatient], declared: Collection[object], min_cases: int, seed: int
) -> dict[str, Part]:
    """Return the new split of each group that has to move, so that the splits get the sizes of `fit_sizes`.

    Args:
        patients: The patients as they were drawn. Repeated entries count once.
        declared: The names of the splits that the dataset declares. Their patients stay held out.
        min_cases: The `minCases` of the hospital's policy.
        seed: The seed of the split.
    """
    distinct = set(patients)
    training = Counter(each.group for each in distinct if each.split == "training")
    validation = Counter(each.group for each in distinct if each.split == "validation")
    test = Counter(each.group for each in distinct if each.split == "test")
    drawn = SplitSizes(training.total(), validation.total(), test.total())
    fitted = fit_sizes(drawn, min_cases, keeps_validation="validation" in declared, keeps_test="test" in declared)

    moves: dict[str, Part] = {}
    if not fitted.validation:
        moves.update(dict.fromkeys(validation, "training"))
        training += validation
    if fitted.test == drawn.test:
        return moves
    added = _next_for_test(training, fitted.test - drawn.test, min_cases, seed) if fitted.test else []
    if added:
        moves.update(dict.fromkeys(added, "test"))
    else:
        moves.update(dict.fromkeys(test, "training"))
    return moves


def _next_for_test(training: Counter[str], wanted: int, min_cases: int, seed: int) -> list[str]:
    """Continue the draw of the test by `wanted` patients. Return no group if fewer than `min_cases` would train."""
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
