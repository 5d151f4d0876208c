"""Tell a folder of several datasets from one dataset whose sub-folders are its patients, classes or splits."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from fedward_imaging.datasets.description import DESCRIPTION
from fedward_imaging.datasets.parsing.split_names import split_named, split_within
from fedward_imaging.datasets.tables.label_table import TABLE
from fedward_protocol.datasets.unopened import is_present
from fedward_protocol.splits import Split


def is_described(folder: Path) -> bool:
    """Return whether a folder shows that it is a dataset, by its own dataset.json or labels.csv."""
    return any(is_present(folder / name) for name in (DESCRIPTION, TABLE))


def is_test_part(folder: Path) -> bool:
    """Return whether a folder is named as the test part of a collection."""
    return split_named(folder.name) == Split.TEST


def training_sets(folders: Sequence[Path]) -> list[Path]:
    """Return the sub-folders of one folder without its test part, or none if they could be parts of one dataset."""
    training = [folder for folder in folders if not is_test_part(folder)]
    are_separate = all(map(is_described, folders)) and not any(split_within(folder.name) for folder in training)
    return training if are_separate else []
