"""Recognise the names that folders, files and cells give the training, validation and test splits."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache

from fedward_imaging.datasets.cases import TEST, TRAINING, VALIDATION
from fedward_imaging.datasets.words import folder_words, pieces_of
from fedward_protocol.datasets.identifiers import caseless

OF_IMAGES = re.compile(r"(images?|imgs?|scans?|pictures?|volumes?|data|dataset)(tr|ts|va)?", re.IGNORECASE)

_SIDE_NAMES = {
    TRAINING: re.compile("train(ing)?(set)?"),
    VALIDATION: re.compile("val(id(ate|ating|ation)?)?(set)?"),
    TEST: re.compile("test(ing)?(set)?"),
}
_SHORT_SIDES = {"tr": TRAINING, "va": VALIDATION, "ts": TEST}


def side_named(name: str) -> str | None:
    """Return the side that a cell or a folder is named after, such as "Train" or "val"."""
    return next((side for side, pattern in _SIDE_NAMES.items() if pattern.fullmatch(caseless(name))), None)


@lru_cache(maxsize=4096)
def side_within(name: str) -> str | None:
    """Return the side that one word of a name stands for, as in train_images or "Test Set"."""
    words = [piece for word in folder_words(name) for piece in pieces_of(word)]
    sides = set(filter(None, map(side_named, words)))
    if len(words) == 2 and words[0] == "images":  # nnU-Net's imagesTr
        sides |= {side for short, side in _SHORT_SIDES.items() if words[1] == short}
    return sides.pop() if len(sides) == 1 else None


def folder_side(folders: Sequence[str]) -> str | None:
    """Return the side of the innermost folder that is named after one."""
    return next(filter(None, map(side_within, reversed(folders))), None)


@lru_cache(maxsize=4096)
def is_container(name: str) -> bool:
    """Return whether a folder's name says only that it holds images, or those of a side, as train_images does."""
    words = folder_words(name)
    is_plain = all(side_named(word) or OF_IMAGES.fullmatch(word) or word == "set" for word in words)
    return bool(side_named(name) or OF_IMAGES.fullmatch(name) or (len(words) > 1 and is_plain))


def side_of_text(text: str) -> str | None:
    """Return the side of a text that is known to name one, which may also be short, as nnU-Net's Tr and Ts."""
    return side_named(text) or side_within(text) or _SHORT_SIDES.get(caseless(text))
