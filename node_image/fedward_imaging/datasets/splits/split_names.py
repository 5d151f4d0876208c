"""Recognise the names that folders, files and cells give the training, validation and test splits."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache

from fedward_imaging.datasets.words import folder_words, pieces_of
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.splits import Split

OF_IMAGES = re.compile(r"(images?|imgs?|scans?|pictures?|volumes?|data|dataset)(tr|ts|va)?", re.IGNORECASE)

_SPLIT_NAMES = {
    Split.TRAINING: re.compile("train(ing)?(set)?"),
    Split.VALIDATION: re.compile("val(id(ate|ating|ation)?)?(set)?"),
    Split.TEST: re.compile("test(ing)?(set)?"),
}
_SHORT_SPLITS = {"tr": Split.TRAINING, "va": Split.VALIDATION, "ts": Split.TEST}


def split_named(name: str) -> Split | None:
    """Return the split that a cell or a folder is named after, such as "Train" or "val"."""
    return next((split for split, pattern in _SPLIT_NAMES.items() if pattern.fullmatch(caseless(name))), None)


@lru_cache(maxsize=4096)
def split_within(name: str) -> Split | None:
    """Return the split that one word of a name stands for, as in train_images or "Test Set"."""
    words = [piece for word in folder_words(name) for piece in pieces_of(word)]
    splits = set(filter(None, map(split_named, words)))
    if len(words) == 2 and words[0] == "images":  # nnU-Net's imagesTr
        splits |= {split for short, split in _SHORT_SPLITS.items() if words[1] == short}
    return splits.pop() if len(splits) == 1 else None


def folder_split(folders: Sequence[str]) -> Split | None:
    """Return the split of the innermost folder that is named after one."""
    return next(filter(None, map(split_within, reversed(folders))), None)


@lru_cache(maxsize=4096)
def is_container(name: str) -> bool:
    """Return whether a folder has a generic name for images or a split, such as images or train_images."""
    words = folder_words(name)
    is_plain = all(split_named(word) or OF_IMAGES.fullmatch(word) or word == "set" for word in words)
    return bool(split_named(name) or OF_IMAGES.fullmatch(name) or (len(words) > 1 and is_plain))


def split_of_text(text: str) -> Split | None:
    """Return the split that a text names, accepting also short forms such as nnU-Net's Tr and Ts."""
    return split_named(text) or split_within(text) or _SHORT_SPLITS.get(caseless(text))
