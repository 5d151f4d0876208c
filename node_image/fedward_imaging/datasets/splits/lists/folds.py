"""Choose among the folds that a dataset has published, by "validationFold" in dataset.json."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from fedward_imaging.datasets.description import Description, invalid
from fedward_imaging.datasets.splits.lists.search import Source, disputed_cases
from fedward_protocol.splits import Split


def lists_folds(description: Description) -> bool:
    """Return whether dataset.json gives its training cases the numbers of folds."""
    entries = description.document.get("training")
    if not isinstance(entries, list):
        return False
    return any(isinstance(entry, dict) and "fold" in entry for entry in entries)


def choose_fold(sources: Sequence[Source], description: Description) -> tuple[list[Source], bool]:
    """Return the sources with only the chosen one of any folds, and whether there are folds of which none is chosen.

    Folds are sources that differ only in a number, and divide the same cases differently. If none is chosen, only
    a test set that they share counts.
    """
    families = defaultdict(list)
    for source in sources:
        families[source.family].append(source)
    # The folds of dataset.json were read, and one was chosen, together with the cases.
    has_folds = lists_folds(description)
    is_chosen = has_folds
    kept: list[Source] = []
    for family in families.values():
        are_folds = _are_folds(family)
        has_folds |= are_folds
        chosen = _with_number(family, description.fold)
        # A dataset may have kept only the chosen one of its folds.
        if chosen and (are_folds or len(family) == 1):
            is_chosen = True
            kept += [*chosen, _as_own_validation(chosen[0])]
        elif not are_folds:
            kept += family
        elif not _take_turns_in_test(family):
            kept += [_without_validation(fold) for fold in family if fold.cases_in(Split.TEST)]

    if description.fold is None:
        return kept, has_folds
    if is_chosen:
        return kept, False
    if has_folds:
        raise invalid('has a "validationFold" that no case belongs to', "choose another")
    raise invalid('has a "validationFold", but there are no folds', "put splits_final.json beside it")


def _are_folds(family: Sequence[Source]) -> bool:
    """Return whether sources that differ only in a number are folds, and not the parts of one split."""
    if len(family) < 2:
        return False
    if disputed_cases(family):
        return True
    # Folds that list only their validation cases never contradict each other.
    for source in family:
        if set(source.splits.values()) != {Split.VALIDATION}:
            return False
        if "fold" not in str(source.paths).lower():
            return False
    return True


def _with_number(family: Sequence[Source], number: int | None) -> list[Source]:
    if number is None:
        return []
    return [source for source in family if _number(source, family) == number]


def _number(source: Source, family: Sequence[Source]) -> int | None:
    """Return the last number in which a fold's name differs from those of the others."""
    numbers = [re.findall(r"\d+", fold.group) for fold in [source, *family]]
    last = None
    for own, *others in zip(*numbers, strict=True):
        # A single fold has no other to differ from.
        if len(family) == 1 or set(others) != {own}:
            last = int(own)
    return last


def _as_own_validation(fold: Source) -> Source:
    """Return the validation cases of the fold that dataset.json chooses, which overrule other sources."""
    validation = dict.fromkeys(fold.cases_in(Split.VALIDATION), Split.VALIDATION)
    return replace(fold, splits=validation, is_own=True, is_complete=False)


def _take_turns_in_test(folds: Sequence[Source]) -> bool:
    """Return whether most cases that a fold tests are used by another, as those of BreaKHis are."""
    if "fold" not in f"{folds[0].group} {folds[0].paths[0].name}".lower():
        # Lists such as split_v1.json and split_v2.json are no cross-validation, and must agree on their tests.
        return False
    tested = {position for fold in folds for position in fold.cases_in(Split.TEST)}
    return 2 * len(tested & disputed_cases(folds)) > len(tested)


def _without_validation(fold: Source) -> Source:
    return replace(
        fold, splits={**fold.splits, **dict.fromkeys(fold.cases_in(Split.TRAINING, Split.VALIDATION), Split.UNDECIDED)}
    )
