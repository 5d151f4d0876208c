"""Count the patients of a built-in task by split, class and subgroup. The gateway decides which counts leave."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from fedward_protocol.datasets.patient_counts import Characteristic, CountsBySplit, PatientCounts, characteristics_of
from fedward_protocol.plan import Plan
from fedward_protocol.splits import USED_SPLITS, Split


class CountedCase(NamedTuple):
    """A case that a job uses. `classes` has the position of its class in each target, or None if that is unknown.

    A segmentation has one target: 1 if the mask has a finding, and otherwise 0. `regions` are those of that mask.
    """

    name: str
    patient: str
    split: Split
    classes: Sequence[int | None]
    regions: Collection[str] = ()


def count_patients(cases: Iterable[CountedCase], groups: Mapping[str, Mapping[str, str]], plan: Plan) -> CountsBySplit:
    """Return the counts of each split that has patients. `groups` has each case's subgroup, by column and name."""
    by_split: dict[Split, dict[str, list[CountedCase]]] = {split: defaultdict(list) for split in USED_SPLITS}
    for case in cases:
        by_split[case.split][case.patient].append(case)
    return {split: _count(list(patients.values()), groups, plan) for split, patients in by_split.items() if patients}


def _count(
    patients: Sequence[Sequence[CountedCase]], groups: Mapping[str, Mapping[str, str]], plan: Plan
) -> PatientCounts:
    characteristics = characteristics_of(plan)
    targets = [each for each in characteristics if each.is_class and not each.is_of_labels]
    labels = [each for each in characteristics if each.is_of_labels]
    columns = [each for each in characteristics if not each.is_class]
    by_row = {row: 0 for each in characteristics for row in each.rows}
    unscored: dict[int, Counter[int]] = defaultdict(Counter)
    for cases in patients:
        unscored_targets = []
        for number, target in enumerate(targets):
            classes = {own for case in cases if (own := case.classes[number]) is not None}
            is_scored = bool(classes)
            if not plan.data.has_classes:
                # One finding outweighs a patient's other scans, and only findings are sure to have a Dice.
                classes = {max(classes)}
                is_scored = classes == {1}
            for own in classes:
                by_row[target.rows[own]] += 1
            if not is_scored:
                unscored_targets.append(number)
        for label in labels:
            for region in {region for case in cases for region in case.regions}:
                by_row[label.rows[label.values.index(region)]] += 1
        for column in columns:
            row = _row_of_subgroup(cases, column, groups.get(column.name, {}))
            if row is not None:
                by_row[row] += 1
                unscored[row].update(unscored_targets)
    fewest = {row: min(by_target.values()) for row, by_target in unscored.items() if by_target}
    return PatientCounts(patients=len(patients), by_row=by_row, unscored=fewest)


def _row_of_subgroup(cases: Sequence[CountedCase], column: Characteristic, groups: Mapping[str, str]) -> int | None:
    """Return the subgroup of a patient. As in the scores, all of their cases must be in it."""
    first, *others = (groups.get(case.name) for case in cases)
    if first is None or any(other != first for other in others):
        return None
    return column.rows[column.values.index(first)]
