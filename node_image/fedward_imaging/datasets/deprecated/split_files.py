"""Offer the readers of split files of releases up to 0.7, on top of `splits.declared`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from fedward_imaging.datasets.cases import Folder, Notice
from fedward_imaging.datasets.description import DESCRIPTION, SPLIT, Description, find_description
from fedward_imaging.datasets.splits.declared import UNCHOSEN_FOLDS, lists_folds, with_declared_split
from fedward_imaging.datasets.splits.lists.search import WHOLE_TABLE
from fedward_imaging.datasets.splits.proposals import Proposal, Rank, Topic, propose
from fedward_imaging.datasets.splits.split_files import with_sides

_FOLDS = "splits_final.json"
SPLIT_FILES = (SPLIT, _FOLDS, WHOLE_TABLE)


def split_file_paths(root: Path, described: Path) -> set[Path]:
    """Return the usual paths of split files, if dataset.json lies in the folder `described`."""
    return {root / SPLIT, root / WHOLE_TABLE, *(described / name for name in SPLIT_FILES)}


def declared_split(folder: Folder, description: Description) -> list[Proposal]:
    """Return the split that the dataset's files declare; empty if the cases already have it."""
    divided = with_sides(folder, description)
    if divided.cases == folder.cases:
        return []
    source = divided.sources.get("split", DESCRIPTION)
    return propose(Topic.SPLIT, Rank.DECLARATION, source, [(case, case.side) for case in divided.cases])


def fold_notices(description: Description) -> tuple[Notice, ...]:
    """Return a warning if a dataset has cross-validation folds, but chooses none."""
    has_folds = lists_folds(description) or (description.folder / _FOLDS).exists()
    return (UNCHOSEN_FOLDS,) if has_folds and description.fold is None else ()


def with_unread_lists(folder: Folder, files: Sequence[Path]) -> Folder:
    """Follow files such as train.txt and val.txt, unless the cases already have a split."""
    assert folder.root is not None
    splits = [case.side for case in folder.cases]
    return folder if any(splits) else with_declared_split(folder, find_description(folder.root, files), files, splits)
