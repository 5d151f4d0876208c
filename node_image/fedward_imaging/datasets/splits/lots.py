"""Decide which patients share their split because they are suspects or near-duplicates, and whom to leave out."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import pairwise

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.checking.near_duplicates.search import groups_of
from fedward_protocol.datasets.seen_patients import inflates_score
from fedward_protocol.splits import USED_SPLITS, Split


def shared_lots(patients: Sequence[str], declared: Sequence[Split], groups: Iterable[set[int]]) -> dict[str, str]:
    """Return the patients whose split is drawn together, each with the one whose name stands for all of them.

    Nothing that the dataset declares changes, so patients are drawn together only if their declared split is the same.

    Args:
        patients: The patient of each case.
        declared: The declared split of each case.
        groups: The positions of the cases that should stay together.
    """
    splits = defaultdict(set)
    for patient, split in zip(patients, declared, strict=True):
        splits[patient].add(split)
    links: list[tuple[str, str]] = []
    for group in groups:
        members = sorted({patients[position] for position in group})
        for split in (Split.UNDECIDED, Split.TRAINING, Split.VALIDATION):
            links += pairwise(patient for patient in members if splits[patient] == {split})
    lots: dict[str, str] = {}
    for joined in groups_of(links):
        lots |= dict.fromkeys(joined, min(joined))
    return lots


def copies_of_held_out(table: CaseTable, splits: Sequence[Split], groups: Iterable[set[int]]) -> set[int]:
    """Return the positions of the cases to leave out, because they would make a near-duplicate's score too high.

    The scored case stays, so that a published test set remains whole. None is left out if a split would become empty,
    or training would lose a class.
    """
    kept = list(splits)
    for group in groups:
        # A declared test case must stay fit for a test, even if this job has none.
        scored = {Split.TEST if table.cases[position].split == Split.TEST else splits[position] for position in group}
        for position in group:
            if any(inflates_score(splits[position], split) for split in scored):
                kept[position] = Split.UNUSED

    def classes_in_training(of_cases: Sequence[Split]) -> set[tuple[str, str]]:
        pairs = zip(table.cases, of_cases, strict=True)
        return {each for case, split in pairs if split == Split.TRAINING for each in case.classes.items()}

    empties_split = any(split in splits and split not in kept for split in USED_SPLITS)
    if empties_split or classes_in_training(kept) != classes_in_training(splits):
        return set()
    return {position for position, split in enumerate(splits) if split != kept[position]}
