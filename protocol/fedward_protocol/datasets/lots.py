"""Draw a split in which some patients stay together, such as near-duplicates and suspected visits of one person.

A *lot* is the name under which such a group is drawn. Its members remain different patients for opt-outs, counts and ε.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping, Sequence

from fedward_protocol.splits import USED_SPLITS, Split

_MAX_DRAWS = 30


def choose_lots(
    patients: Sequence[str],
    drawn_with: Mapping[str, str],
    draw: Callable[[Sequence[str]], Sequence[Split]],
    classes: Sequence[Collection[Hashable]],
) -> list[str]:
    """Return the name under which each case is drawn.

    Grouping must neither empty a split nor take a class from training. If it does, the lots are drawn again under other
    names: first all of them, and then only those with a missing class. If no draw helps, each patient is drawn alone.

    Args:
        patients: The patient of each case.
        drawn_with: The lot of each patient who has one.
        draw: Returns each case's split, given the name under which it is drawn.
        classes: The classes of each case, as far as they may decide the split.
    """
    lots = [drawn_with.get(patient, patient) for patient in patients]
    if lots == list(patients):
        return lots

    def outcome(names: Sequence[str]) -> tuple[set[Split], set[Hashable]]:
        splits = draw(names)
        trained = {name for own, split in zip(classes, splits, strict=True) if split == Split.TRAINING for name in own}
        return {split for split in splits if split in USED_SPLITS}, trained

    needed_splits, needed_classes = outcome(patients)
    of_lots = {name for patient, own in zip(patients, classes, strict=True) if patient in drawn_with for name in own}
    acceptable: list[str] = []
    names = lots
    for attempt in range(1, 2 * _MAX_DRAWS + 1):
        splits, trained = outcome(names)
        if splits >= needed_splits and trained >= needed_classes:
            if trained >= of_lots:
                return names
            # The missing class would not train without the lots either.
            acceptable = acceptable or names
        again = set(lots)
        if attempt >= _MAX_DRAWS and splits >= needed_splits:
            # With many rare classes, hardly any draw of all lots keeps each of them in training.
            missing = (needed_classes | of_lots) - trained
            again = {lot for lot, own in zip(lots, classes, strict=True) if not missing.isdisjoint(own)}
        names = [f"{lot}\0{attempt}" if lot in again else name for lot, name in zip(lots, names, strict=True)]
    return acceptable or list(patients)


def choose_lots_of_folds(patients: Sequence[str], drawn_with: Mapping[str, str], divided: set[str]) -> list[str]:
    """Return the name under which each case is dealt to the folds, which take the `divided` patients.

    Every fold must decide alike, or a patient would be tested twice. So only the number of lots counts.
    """
    lots = {drawn_with.get(patient, patient) for patient in divided}
    if len(lots) < len(USED_SPLITS):
        return list(patients)
    return [drawn_with.get(patient, patient) for patient in patients]
