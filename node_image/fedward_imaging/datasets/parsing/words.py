"""Cut the names of files and folders into words, by which they are compared."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Sequence
from functools import lru_cache
from pathlib import Path

from fedward_imaging.datasets.names import stem_of
from fedward_protocol.datasets.identifiers import caseless

Words = tuple[str, ...]

_NUMBERED = re.compile(r"(\D*)(\d+)(\D*)")


def words_of(text: str) -> Words:
    """Return the words between separators, in lower case."""
    return tuple(re.findall(r"[^\W_]+", caseless(text)))


@lru_cache(maxsize=4096)
def folder_words(name: str) -> Words:
    """Return the words of a folder's name, in which a capital letter starts a word too, as in imagesTr."""
    return words_of(re.sub(r"(?<=[a-z])(?=[A-Z])", " ", name))


def pieces_of(word: str) -> Words:
    """Split a word into its letters and numbers: img001 gives img and 001. A hash stays whole."""
    match = _NUMBERED.fullmatch(word)
    return tuple(filter(None, match.groups())) if match else (word,)


def folders_of(root: Path, path: Path) -> Words:
    """Return the names of the folders between a dataset's folder and a file."""
    depth = len(root.parts)
    if path.parts[:depth] == root.parts and ".." not in path.parts[depth:]:
        return path.parts[depth:-1]
    return Path(os.path.relpath(path, root)).parts[:-1]


def relative_path(root: Path, path: Path) -> str:
    """Return a file's path from a folder, as dataset.json and tables give it."""
    return "/".join((*folders_of(root, path), path.name))


def path_words(root: Path, path: Path) -> tuple[Words, Words]:
    """Return the words of a file's folders, and those of its name without the ending."""
    folders = tuple(word for name in folders_of(root, path) for word in folder_words(name))
    return folders, words_of(stem_of(path.name))


def all_words(root: Path, path: Path) -> Words:
    """Return the words of a file's folders, followed by those of its name without the ending."""
    folders, stem = path_words(root, path)
    return folders + stem


def word_set(root: Path, path: Path) -> frozenset[str]:
    """Return `all_words` without their order."""
    return frozenset(all_words(root, path))


def mentions(root: Path, path: Path, text: str) -> bool:
    """Return whether the words of `text` occur in a row in a file's path below `root`, including its ending."""
    folders, _ = path_words(root, path)
    words = (*folders, *words_of(path.name))
    return any(_contains(words, wanted) for wanted in (words_of(text), folder_words(text)))


def differ_only_in_numbers(names: Collection[str]) -> bool:
    """Return whether names are like fold_0 and fold_1."""
    return len(names) > 1 and len({re.sub(r"\d+", "0", caseless(name)) for name in names}) == 1


def _contains(words: Sequence[str], wanted: Words) -> bool:
    return any(words[start : start + len(wanted)] == wanted for start in range(len(words)))
