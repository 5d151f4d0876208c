"""Tell masks from scans by their values. Of files that are named alike, only a few are read."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.checking.cache.entries import current_record
from fedward_imaging.datasets.checking.shades import distinct_values, is_almost_black_and_white, tolerance_of
from fedward_imaging.datasets.parsing.words import Words, path_words, pieces_of
from fedward_imaging.io.formats import ending_of
from fedward_imaging.io.reading import read_file
from fedward_imaging.samples import evenly
from fedward_protocol.reasons import RefusedError

_FEW_VALUES = 4
"""An image with at most this many distinct values is a mask."""
_MAX_VALUES = 128
_MAX_EDGES = 0.3
"""An image with over `_FEW_VALUES` values is a mask only if at most this share of its drawn voxels is at an edge."""
_BLACK = 24
_MIN_BLACK = 0.01
_COMMON = 0.04
"""A word that occurs in at least this share of the paths names a kind of file, such as "mask", and not a case."""
_MAX_KINDS = 256
_SAMPLE = 24
_VOTES = 2
_MAX_VOXELS = 1 << 20


@dataclass(frozen=True, slots=True)
class Content:
    """What an image file holds.

    Attributes:
        values: the distinct values of a mask, or None for a scan. An almost black-and-white image has 0 and 255.
    """

    values: frozenset[int] | None
    shape: tuple[int, ...]

    @property
    def is_blank(self) -> bool:
        return self.values is not None and len(self.values) == 1


def mask_kinds(root: Path, images: Sequence[Path]) -> list[list[Path]]:
    """Return the groups of similarly named files that hold masks, judged by the values of a sample.

    A group of blank images counts as masks only if another group has masks that are not blank.
    """
    kinds = sorted(kinds_of(root, images), key=len, reverse=True)[:_MAX_KINDS]
    if len(kinds) < 2:
        return []
    verdicts = [_holds_masks(kind) for kind in kinds]
    return [kind for kind, verdict in zip(kinds, verdicts, strict=True) if verdict is not False and any(verdicts)]


def masks_by_content(root: Path, images: Sequence[Path]) -> set[Path]:
    """Return the files of all `mask_kinds`."""
    return {path for kind in mask_kinds(root, images) for path in kind}


def kinds_of(root: Path, images: Sequence[Path]) -> list[list[Path]]:
    """Group image files whose paths are equal except for numbers and for words that few of the paths contain."""
    names = [[_pieces(words) for words in path_words(root, path)] for path in images]
    counts = Counter(piece for folders, stem in names for piece in {*folders, *stem})
    fewest = max(2, _COMMON * len(images))
    common = {piece for piece, count in counts.items() if count >= fewest and not piece.isdecimal()}
    kinds = defaultdict(list)
    for path, parts in zip(images, names, strict=True):
        pattern = tuple(tuple(piece if piece in common else "" for piece in part) for part in parts)
        kinds[pattern, ending_of(path.name)].append(path)
    return list(kinds.values())


def content_of(path: Path) -> Content | None:
    """Read an image file, and return whether it is a mask and with which values; None if it cannot be read."""
    try:
        return current_record().about_file(path, Content, _content)
    except (OSError, RefusedError):  # reported when the case is checked
        return None


def _content(path: Path) -> Content:
    file = read_file(path)
    values = file.values.max(axis=3) if file.is_colour else file.values[..., 0]
    # A pale photograph is almost white too, but it lacks a black background.
    if file.is_raster and is_almost_black_and_white(values) and np.mean(values < _BLACK) >= _MIN_BLACK:
        return Content(frozenset({0, 255}), values.shape)
    return Content(_labels_in(values, tolerance_of(file)), values.shape)


def _labels_in(values: NDArray[Any], tolerance: float) -> frozenset[int] | None:
    # Sorting all voxels of a scan would take longer than reading it.
    sample = values.ravel(order="K")[:: math.ceil(values.size / _MAX_VOXELS)]
    if len(np.unique(sample)) > _MAX_VALUES or not np.isfinite(values).all():
        return None
    whole = np.rint(values) if values.dtype.kind == "f" else values
    if whole is not values and not np.allclose(whole, values, atol=tolerance):
        return None
    distinct = distinct_values(whole)
    return distinct if len(distinct) <= _FEW_VALUES or _has_areas(whole) else None


def _has_areas(values: NDArray[Any]) -> bool:
    edges = max(np.count_nonzero(values[1:] != values[:-1]), np.count_nonzero(values[:, 1:] != values[:, :-1]))
    return bool(edges <= _MAX_EDGES * np.count_nonzero(values != values.min()))


def _holds_masks(kind: Sequence[Path]) -> bool | None:
    """Return whether most of a sample of the files are masks; None if all are blank, like masks of healthy cases."""
    votes: Counter[bool] = Counter()
    has_blanks = False
    for path in evenly(kind, _SAMPLE):
        content = content_of(path)
        if content and content.is_blank:
            has_blanks = True
        elif content:
            votes[content.values is not None] += 1
        if _VOTES in votes.values():
            break
    return None if has_blanks and not votes else votes[True] > votes[False]


def _pieces(words: Words) -> list[str]:
    return [piece for word in words for piece in pieces_of(word)]
