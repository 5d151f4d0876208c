"""Tell from a file's name whether it may hold a split, a list of exclusions or a description."""

from __future__ import annotations

import difflib
import re
from dataclasses import dataclass
from enum import StrEnum
from functools import lru_cache
from pathlib import Path

from fedward_imaging.datasets.cases import TEST, VALIDATION
from fedward_imaging.datasets.splits.split_names import split_named
from fedward_imaging.datasets.words import folder_words, pieces_of
from fedward_protocol.datasets.opt_out_files import TEXTS

READABLE_ENDINGS = (*TEXTS, ".json", ".jsonl", ".jsonc", ".json5", ".jsn", ".yaml", ".yml", ".toml", ".xlsx", "")
_OTHER_ENDINGS = (".xls", ".ods", ".numbers", ".doc", ".docx", ".odt", ".rtf", ".pdf", ".xml", ".pkl", ".pickle")

_GLUED = re.compile(r"\b(exclu(?:ded?|sion)|ignore|skip|split|holdout|test|val)(list|ids|cases|patients|data|split)\b")
_EXAMINATION = re.compile(r"\b(blood|lab|pcr|stress|function|walk) test\b|\btest retest\b|\b(reader|quality) eval\b")
"""Matches the phrases in which the word for a split has another meaning."""
_HELD_OUT = re.compile(r"\bh[eo]ld ?outs?\b")
_SPLIT = re.compile(rf"\b(data|dataset|train(val)?(test)?)?splits?\b|\bpartitions?\b|{_HELD_OUT.pattern}")
_PERHAPS_SPLIT = re.compile(r"\b(k?folds?|data ?list|meta|trainval|traintest)\b")
_EXCLUSION = re.compile(
    r"\b(exclu(de[ds]?|sions?)|ignored?|skip(ped)?|omit(ted)?|(black|block|deny) ?list(ed)?|set ?aside|do ?not ?use"
    r"|(leave|left) ?out|withdraw(n|als?)?|ausschluss(liste)?|ausgeschlossen)\b"
)
_DESCRIPTION = re.compile(r"\bdata ?sets?\b")
_COPY = re.compile(r"\b(copy|kopie|of|new|final)\b")
_FILLER = re.compile(
    rf"{_COPY.pattern}|\b(case|patient|subject|image|scan|file|name|id|list|set|data|dataset|to|v)s?\b"
)
_OF_RESULTS = re.compile(r"\b(result|score|metric|prediction|submission|log)s?\b")
_OTHER_SPLIT_WORDS = {"holdout": TEST, "heldout": TEST, "dev": VALIDATION, "eval": VALIDATION}


class Kind(StrEnum):
    """What a file is named like."""

    SPLIT = "a split"
    EXCLUSIONS = "a list of excluded cases"
    DESCRIPTION = "a description"


@dataclass(frozen=True, slots=True)
class Suspect:
    """A file that is named like a declaration.

    Attributes:
        is_certain: The name has no other meaning, as with splits.json. A test_notes.txt needs a look at its content.
        split: The one split that the file is named after, if any.
    """

    path: Path
    kind: Kind
    is_certain: bool
    split: str | None = None


def suspect_of(root: Path, path: Path) -> Suspect | None:
    """Return what a file of the dataset in `root` is named like, or None if that is no declaration."""
    ending = path.suffix.lower()
    # Office's lock files, and the files that BIDS keeps for each subject, declare nothing.
    if ending not in (*READABLE_ENDINGS, *_OTHER_ENDINGS) or path.name.startswith(("~$", "sub-")):
        return None
    stem = path.stem
    while Path(stem).suffix and Path(stem).suffix.lower() in READABLE_ENDINGS:
        stem = Path(stem).stem
    name = _letters(stem)
    is_json = ".js" in path.name.lower()
    split = split_in_name(stem)
    for kind, pattern in ((Kind.EXCLUSIONS, _EXCLUSION), (Kind.SPLIT, _SPLIT)):
        if pattern.search(name):
            rest = _FILLER.sub("", pattern.sub("", name)).split()
            # A train_split.txt, like a train.txt, may be about scans that are not here.
            is_certain = all(map(split_named, rest)) and len(rest) != 1
            return Suspect(path, kind, is_certain, split)
    plain = _COPY.sub("", name).replace(" ", "")
    if is_json and sorted(plain) == sorted("split"):
        return Suspect(path, Kind.SPLIT, is_certain=True)
    if is_json and difflib.get_close_matches(plain, ["dataset"], cutoff=0.85):
        # MONAI's dataset_0.json is one of several lists of cases.
        return Suspect(path, Kind.DESCRIPTION, is_certain=not stem[-1].isdecimal())
    if _DESCRIPTION.search(name) or name == "description":
        return Suspect(path, Kind.DESCRIPTION, is_certain=False, split=split)
    is_among_splits = path.parent != root and _SPLIT.fullmatch(_letters(path.parent.name))
    is_like_split = is_among_splits or _PERHAPS_SPLIT.search(name) or any(map(split_of_word, name.split()))
    if is_like_split and not _OF_RESULTS.search(name):
        return Suspect(path, Kind.SPLIT, is_certain=False, split=split)
    return None


@lru_cache(maxsize=4096)
def split_of_word(word: str) -> str | None:
    """Return the split that a word such as "val", "testlist" or "hold-out" stands for."""
    plain = re.sub(r"[\W_]|(list|ids|cases|files)$", "", word.lower())
    return split_named(plain) or _OTHER_SPLIT_WORDS.get(plain)


@lru_cache(maxsize=4096)
def split_in_name(name: str) -> str | None:
    """Return the split that a name such as test_ids stands for; None if it has none or several."""
    splits = set(filter(None, map(split_of_word, _HELD_OUT.sub("holdout", _letters(name)).split())))
    return splits.pop() if len(splits) == 1 else None


def is_examination(text: str) -> bool:
    """Return whether a text is like "PCR test positive", which is about no split."""
    return bool(_EXAMINATION.search(text.lower()))


def _letters(name: str) -> str:
    words = " ".join(piece for word in folder_words(name) for piece in pieces_of(word) if not piece.isdecimal())
    return _EXAMINATION.sub("examination", _GLUED.sub(r"\1 \2", words))
