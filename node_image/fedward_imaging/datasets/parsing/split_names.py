"""Recognise the names that folders, files, keys and cells give the training, validation and test splits."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from functools import lru_cache

from fedward_imaging.datasets.parsing.words import Words, folder_words, pieces_of
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.splits import Split

OF_IMAGES = re.compile(r"(images?|imgs?|scans?|pictures?|volumes?|data|dataset)(tr|ts|va)?", re.IGNORECASE)

_SPLIT_NAMES = {
    Split.TRAINING: re.compile("train(ing)?(set)?"),
    Split.VALIDATION: re.compile("val(id(ate|ating|ation)?)?(set)?"),
    Split.TEST: re.compile("test(ing)?(set)?"),
}
_SHORT_SPLITS = {"tr": Split.TRAINING, "va": Split.VALIDATION, "ts": Split.TEST}
_SYNONYMS = {
    **dict.fromkeys(("holdout", "heldout"), Split.TEST),
    **dict.fromkeys(("dev", "eval", "evaluation", "tune", "tuning"), Split.VALIDATION),
    "development": Split.UNDECIDED,
}
_GLUED = re.compile(
    r"\b(train|val|test|holdout)(?=(val(id)?|test|list|ids|cases|patients|files|images|data|set|split)+\b)"
)
_FILLER = re.compile(
    r"(case|patient|subject|image|img|scan|volume|vol|file|filename|path|name|id|key|list|set|subset|data|dataset"
    r"|label|split|fold|cohort|group)s?|internal|external|independent|public|private|official|final|txt|csv|json|\w"
)
_METRIC = re.compile(
    r"\b(dice|dsc|m?iou|jaccard|hausdorff|assd|nsd|auc|auroc|logits?|metrics?|predictions?|submission|doubt)\b"
    r"|^(y |model |mean )?(preds?|predicted|probs?|proba|probability|loss|accuracy|hd)\b"
)
_OF_LISTS = re.compile(r"(list|split|fold|partition|imageset|meta|metadata|annotation|label|doc|config|txt|csv)s?|sets")
_OF_EXPERIMENTS = re.compile(r"(run|exp|experiment|debug|old|backup|bak|te?mp|scratch|checkpoint)s?")
_OUTPUT = re.compile(r"(result|score|log|error|output)s?")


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


@lru_cache(maxsize=4096)
def _words(text: str) -> Words:
    letters = re.sub(r"\d+", " ", " ".join(folder_words(text)))
    return tuple(_GLUED.sub(r"\1 ", re.sub(r"\b(h[eo]ld) out\b", r"\1out", letters)).split())


@lru_cache(maxsize=4096)
def _split_of_word(word: str) -> Split | None:
    return split_named(word) or _SYNONYMS.get(word)


@lru_cache(maxsize=4096)
def split_of(text: str) -> Split | None:
    """Return the split that a text such as "test_ids" stands for; None if it names none, or test beside another.

    "trainval" and "development" give UNDECIDED, because another list or a job's draw still divides their cases.
    """
    words = _words(text)
    splits = set(filter(None, map(split_named, words)))
    splits = splits or set(filter(None, map(_split_of_word, words)))
    if splits == {Split.TRAINING, Split.VALIDATION}:
        return Split.UNDECIDED
    if splits == {Split.VALIDATION} and "external" in words:  # the clinical term for the untouched test
        return Split.TEST
    return splits.pop() if len(splits) == 1 else None


def cohort_split(split: Split | None, names: Iterable[str]) -> Split | None:
    """Correct the split of a path that has a name such as external_validation among its `names`."""
    is_external = split == Split.VALIDATION and any(
        split_within(name) == split and split_of(name) == Split.TEST for name in names
    )
    return Split.TEST if is_external else split


def split_of_cell(cell: str) -> Split | None:
    """Return the split that a cell stands for in a column of splits, where even "Tr" is clear."""
    split = None if re.search(r"\.[A-Za-z]", cell) else split_of(cell) or split_of_text(cell)
    return Split.TRAINING if split == Split.UNDECIDED else split


def is_plain(text: str) -> bool:
    """Return whether a text has only words for splits and lists, as "test_ids" has, unlike "test_notes"."""
    return all(_split_of_word(word) or _FILLER.fullmatch(word) for word in _words(text))


def plain_split_of(text: str) -> Split | None:
    """Return the split of a text that can mean nothing else."""
    return split_of(text) if is_plain(text) else None


def without_split(text: str) -> str:
    """Return what the lists of one split have in common: fold1_train and fold1_test_ids both give "1"."""
    return " ".join([*(word for word in _words(text) if not is_plain(word)), *re.findall(r"\d+", text)])


def cohort_of(cell: str) -> Words:
    """Return the words that distinguish two cohorts of one split, such as "temporal" in "temporal validation"."""
    return tuple(word for word in _words(cell) if len(word) > 1 and not _split_of_word(word))


def mentions_split(text: str) -> bool:
    """Return whether a text is like "official split" or "train_test"."""
    words = _words(text)
    return bool({"split", "splits", "datasplit", "partition"} & {*words}) or {Split.TRAINING, Split.TEST} <= {
        *map(split_of, words)
    }


def is_place_of_lists(folders: Iterable[str]) -> bool:
    """Return whether folders are named like ImageSets/Main or splits, and none of them like runs or old_splits."""
    words = [word for folder in folders for word in _words(folder)]
    if any(_OF_EXPERIMENTS.fullmatch(word) or _OUTPUT.fullmatch(word) for word in words):
        return False
    return any(_OF_LISTS.fullmatch(word) or _split_of_word(word) for word in words)


def names_metric(text: str) -> bool:
    """Return whether a heading or a name stands for a model's output or score, as "val_dice" does."""
    return bool(_METRIC.search(" ".join(word for word in _words(text) if not _split_of_word(word))))


def names_output(text: str) -> bool:
    """Return whether the name of a file or a key is like "val_dice" or "test_results"."""
    return names_metric(text) or any(map(_OUTPUT.fullmatch, _words(text)))
