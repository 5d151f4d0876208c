"""Read a split from folders or files that are named train, val and test. The rule is the same for every task."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import compress
from pathlib import Path

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.split_names import (
    cohort_split,
    folder_split,
    is_container,
    plain_split_of,
    split_within,
)
from fedward_imaging.datasets.parsing.words import folders_of
from fedward_imaging.datasets.splits.patient_folders import is_class_of
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.splits import Split

_MIN_NAMED = 5
_MIN_SHARE = 0.1


def splits_of_folders(root: Path, cases: Sequence[Case]) -> list[Split | None]:
    """Return each case's split according to its folders' names, such as train or test; None where they name none.

    All results are None unless the folders hold out some labelled cases and leave others for training.

    A plain name such as test or val_images counts by itself. One with further words, such as stress_test, counts only
    beside the folder of another split. Another word, such as holdout, counts only beside a folder for training.
    """
    folders = [_folders(root, case) for case in cases]
    splits = list(map(folder_split, folders))
    if Split.TRAINING in splits:
        splits = [split or _held_out_by(names) for split, names in zip(splits, folders, strict=True)]
    if len(_of_labelled(cases, splits) - {None}) < 2:
        splits = [folder_split(list(filter(is_container, names))) for names in folders]
    return list(map(cohort_split, splits, folders)) if _is_divided(cases, splits) else [None] * len(cases)


def splits_of_file_names(cases: Sequence[Case]) -> list[Split | None]:
    """Return each case's split according to its file's name, such as test_007.png; None where that names none.

    All results are None unless most names give a split, and some of them training. Without that word, only plain names
    count, and only if they are too many for one patient who happens to be called Test or Val.
    """
    stems = _stems(cases)
    labelled = [case.is_labelled for case in cases]
    splits = [split_within(stem) or _held_out_by([stem]) for stem in stems]
    named = list(filter(None, compress(splits, labelled)))
    if Split.TRAINING not in named or 2 * len(named) <= sum(labelled):
        splits = [_held_out_by([stem]) for stem in stems]
        count = sum(map(bool, compress(splits, labelled)))
        titles = {re.sub(r"[\W\d_]", "", stem) for stem, split in zip(stems, splits, strict=True) if not split}
        if count < max(_MIN_NAMED, _MIN_SHARE * sum(labelled)) or len(titles) >= _MIN_NAMED:
            return [None] * len(cases)
    if not _is_divided(cases, splits):
        return [None] * len(cases)
    return [cohort_split(split, [stem]) for split, stem in zip(splits, stems, strict=True)]


def unfollowed_folder_notices(root: Path, cases: Sequence[Case]) -> tuple[SiteFinding, ...]:
    """Warn about cases that may be used for training although their folder or file name says validation or test."""
    folders = [_folders(root, case) for case in cases]
    splits = [folder_split(names) or _held_out_by(names) for names in folders]
    if not any(splits):
        splits = splits_of_file_names(cases)
    if not any(splits):
        splits = [_held_out_by([stem]) for stem in _stems(cases)]
    suspects = [
        case.name
        for case, split in zip(cases, splits, strict=True)
        if case.is_labelled
        and split in (Split.VALIDATION, Split.TEST)
        and case.split in (Split.TRAINING, Split.UNDECIDED)
    ]
    return finding_about(
        suspects if len(_of_labelled(cases, splits)) > 1 else [],
        Code.SPLIT_NOT_APPLIED,
        "cases may be trained on, although their folder or file is named like a validation or test split",
        'To hold them out, list them under "test" or "validation" in dataset.json, or write {split} for that name '
        'in "scanPath" and "maskPath".',
    )


def _is_divided(cases: Sequence[Case], splits: Sequence[Split | None]) -> bool:
    found = _of_labelled(cases, splits)
    return bool(found & {Split.VALIDATION, Split.TEST} and found & {Split.TRAINING, None})


def _stems(cases: Sequence[Case]) -> list[str]:
    return [_without_class(case, stem_of(case.files[0].name)) if case.files else "" for case in cases]


def _without_class(case: Case, stem: str) -> str:
    """Return a file's name without the words that are its class, which may be "valid"."""
    return " ".join(word for word in re.split(r"[\W_]+", stem) if not is_class_of(case, word))


def _held_out_by(names: Sequence[str]) -> Split | None:
    """Return the split of the first name such as holdout, eval or Testdata."""
    return next((split for split in map(plain_split_of, names) if split in (Split.VALIDATION, Split.TEST)), None)


def _folders(root: Path, case: Case) -> list[str]:
    names = folders_of(root, case.files[0]) if case.files else ()
    return [name for name in names if not is_class_of(case, name)]


def _of_labelled(cases: Sequence[Case], splits: Sequence[Split | None]) -> set[Split | None]:
    return {split for case, split in zip(cases, splits, strict=True) if case.is_labelled}
