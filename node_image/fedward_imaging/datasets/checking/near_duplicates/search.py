"""Search many signatures for near-duplicates.

A matrix product of coarse outlines gives each scan its most similar others. Only these are compared in detail.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from statistics import median
from typing import NamedTuple, TypeVar

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.checking.near_duplicates.signatures import SIDE, Planes, planes_of
from fedward_imaging.datasets.checking.near_duplicates.similarity import Template, Transform, outlines_of
from fedward_imaging.progress import phase

_Key = TypeVar("_Key", bound=Hashable)

_ALIKE = 0.35
"""The least similarity of near-duplicates."""
_MARGIN = 0.1
"""Near-duplicates exceed a scan's usual similarity by at least this."""
_PICTURE_SIDE = 16
_VOLUME_SIDE = 32
"""The size of the outlines. Volumes need finer ones than 2D images, because many were registered to one atlas."""
_MAX_CANDIDATES = 32
_MAX_MISSES = 2
"""The search for one scan's copies ends when so many of its candidates were none."""
_BATCH = 24
"""The number of scans whose outlines are compared with all others at a time."""
_BACKGROUND = 100
"""The number of ordinary scans that show how alike a dataset's scans are, in a search for the copies of a few."""
_CROP = 10
"""The pixels that a cropped view of a signature lacks along each axis."""


class Pair(NamedTuple):
    """The positions of two scans that are near-duplicates, with their similarity of at most 1."""

    first: int
    second: int
    similarity: float


@dataclass(frozen=True, slots=True)
class _View:
    """A square part of a signature that a copy may show."""

    top: int = 0
    left: int = 0
    size: int = SIDE
    is_mirrored: bool = False

    def of(self, planes: Planes) -> Planes:
        part = planes[..., self.top : self.top + self.size, self.left : self.left + self.size]
        return np.ascontiguousarray(np.flip(part, axis=-2) if self.is_mirrored else part)

    def transform(self) -> Transform:
        """Return the transform that lays such a copy onto the whole signature."""
        transform = np.array([[SIDE, 0, -self.top], [0, SIDE, -self.left], [0, 0, self.size]]) / self.size
        if self.is_mirrored:
            transform[0] = transform[2] - transform[0]
        return transform


_VIEWS = (
    _View(),
    _View(is_mirrored=True),
    _View(_CROP // 2, _CROP // 2, SIDE - _CROP),
    *(_View(top, left, SIDE - _CROP) for top in (0, _CROP) for left in (0, _CROP)),
)


def find_near_copies(
    signatures: Sequence[bytes], owners: Sequence[str], wanted: Collection[int] | None = None
) -> list[Pair]:
    """Return pairs of near-duplicates, the most similar first. There are just enough pairs to connect each group.

    Args:
        signatures: the signature of each scan. Empty ones are skipped.
        owners: the patient or the site of each scan. Scans of one owner are not compared.
        wanted: the positions of the scans whose near-duplicates matter; by default all. Pairs of two other scans may
            then be missing, and the time grows only linearly with their number.
    """
    is_wanted = np.full(len(signatures), wanted is None)
    is_wanted[list(wanted or ())] = True
    pairs = []
    for size in sorted(set(map(len, signatures)) - {0}):  # 2D images and volumes
        chosen = [position for position, each in enumerate(signatures) if len(each) == size]
        of_size = [signatures[index] for index in chosen]
        with phase("searching for near-duplicates", len(chosen)) as advance:
            found = _search(of_size, [owners[index] for index in chosen], is_wanted[chosen], advance)
            pairs += [Pair(chosen[each.first], chosen[each.second], each.similarity) for each in found]
    return sorted(pairs, key=lambda pair: -pair.similarity)


def groups_of(pairs: Iterable[tuple[_Key, _Key]]) -> list[set[_Key]]:
    """Return the groups that the pairs connect."""
    group_of: dict[_Key, set[_Key]] = {}
    for pair in pairs:
        smaller, larger = sorted((group_of.setdefault(each, {each}) for each in pair), key=len)
        larger |= smaller
        group_of |= dict.fromkeys(smaller, larger)
    return list({id(group): group for group in group_of.values()}.values())


def _search(
    signatures: Sequence[bytes], owners: Sequence[str], is_wanted: NDArray[np.bool_], advance: Callable[[], None]
) -> Iterator[Pair]:
    _, owner_numbers = np.unique(owners, return_inverse=True)
    if not owner_numbers.any() or not is_wanted.any():
        return
    outlines = Outlines(signatures)
    groups = np.arange(len(signatures))
    for scans, compared in _comparisons(is_wanted):
        compared_signatures = [signatures[index] for index in compared]
        compared_owners = owner_numbers[compared]
        for scan, matches in zip(scans, outlines.matches(scans, compared), strict=True):
            others = np.flatnonzero(compared_owners != owner_numbers[scan])
            if others.size:
                candidates = _Candidates(signatures[scan], compared_signatures, matches, others)
                yield from _join_copies(scan, candidates, compared, groups)
            advance()


def _comparisons(is_wanted: NDArray[np.bool_]) -> Iterator[tuple[list[int], list[int]]]:
    """Yield sets of scans, each with the scans among which their copies are looked for."""
    wanted = np.flatnonzero(is_wanted).tolist()
    yield wanted, list(range(len(is_wanted)))
    rest = np.flatnonzero(~is_wanted).tolist()
    if rest:
        # A cropped copy is found from its original, so the others must look among the wanted scans too.
        background = rest[:: math.ceil(len(rest) / _BACKGROUND)]
        yield rest, sorted([*wanted, *background])


def _join_copies(
    scan: int, candidates: _Candidates, positions: Sequence[int], groups: NDArray[np.intp]
) -> Iterator[Pair]:
    """Yield the pairs that connect a scan with its copies, and merge their `groups` in place.

    `positions` gives the position among all scans for each of the scans that `candidates` compares.
    """
    misses = 0
    for candidate in candidates.closest():
        other = positions[candidate]
        if groups[other] == groups[scan]:
            continue
        similarity = candidates.similarity(candidate)
        if candidates.is_of_copy(similarity):
            groups[groups == groups[other]] = groups[scan]
            yield Pair(min(scan, other), max(scan, other), similarity)
            continue
        misses += 1
        if misses == _MAX_MISSES:
            return


class _Candidates:
    """The `others` with which one scan may be compared, given how well their outlines match each of its views."""

    def __init__(
        self, own: bytes, signatures: Sequence[bytes], matches: NDArray[np.float32], others: NDArray[np.intp]
    ) -> None:
        self._signatures = signatures
        self._template = Template(own)
        self._matches = matches
        self._others = others
        self._distances = 1 - matches.max(axis=0)[others]
        self._usual: float | None = None

    def closest(self) -> list[int]:
        last = min(_MAX_CANDIDATES, len(self._others)) - 1
        chosen = np.flatnonzero(self._distances <= np.partition(self._distances, last)[last])
        in_order = chosen[np.argsort(self._distances[chosen], kind="stable")]
        return list(self._others[in_order[:_MAX_CANDIDATES]].tolist())

    def similarity(self, other: int) -> float:
        view = _VIEWS[self._matches[:, other].argmax()]
        return self._template.similarity(self._signatures[other], view.transform())

    def is_of_copy(self, similarity: float) -> bool:
        if similarity < _ALIKE:
            return False
        if self._usual is None:
            self._usual = self._usual_similarity()
        # Where any two scans are somewhat alike, the closest strangers are about three times as alike.
        needed = 1 - (1 - _ALIKE) * (1 - self._usual) ** 3
        return similarity >= max(needed, self._usual + _MARGIN)

    def _usual_similarity(self) -> float:
        """Return the median similarity to the scans at the quartiles of the ranking, apart from the closest one."""
        rest = self._others[np.argsort(self._distances, kind="stable")[1:]]
        if not rest.size:
            return 0.0
        ordinary = [rest[quarter * rest.size // 4] for quarter in (1, 2, 3)]
        of_anatomy = median(map(self.similarity, ordinary))
        of_overlay = median(self._template.similarity(self._signatures[each], None) for each in ordinary)
        return max(of_anatomy, of_overlay)


class Outlines:
    """The outlines of whole scans, without what all of them share."""

    def __init__(self, signatures: Sequence[bytes]) -> None:
        self._signatures = signatures
        batches = self._batches(range(len(signatures)))
        self._whole = np.concatenate([_outlines(batch, _VIEWS[:1])[:, 0] for batch in batches])
        self._shared = self._whole.mean(axis=0)
        _standardise(self._whole, self._shared)

    def matches(self, scans: Sequence[int], compared: Sequence[int]) -> Iterator[NDArray[np.float32]]:
        """Yield for each of the `scans` how its views correlate with the `compared` ones, which are in order."""
        whole = self._whole
        if len(compared) < len(whole):
            whole = whole[list(compared)]
        for batch in self._batches(scans):
            views = _outlines(batch, _VIEWS).reshape(-1, self._shared.size)
            _standardise(views, self._shared)
            yield from (views @ whole.T).reshape(len(batch), len(_VIEWS), -1)

    def _batches(self, scans: Sequence[int]) -> Iterator[list[bytes]]:
        for start in range(0, len(scans), _BATCH):
            yield [self._signatures[scan] for scan in scans[start : start + _BATCH]]


def _outlines(signatures: Sequence[bytes], views: Sequence[_View]) -> NDArray[np.float32]:
    """Return the coarse outlines of some scans, as (scans, views, pixels)."""
    planes = np.stack([planes_of(each) for each in signatures])
    side = _PICTURE_SIDE if planes.shape[1] == 1 else _VOLUME_SIDE
    return np.stack([outlines_of(view.of(planes), side).reshape(len(planes), -1) for view in views], axis=1)


def _standardise(rows: NDArray[np.float32], mean: NDArray[np.float32]) -> None:
    """Subtract `mean` from each row and scale it to the length 1, in place."""
    rows -= mean
    rows /= np.sqrt(np.einsum("ij,ij->i", rows, rows))[:, None] + 1e-6
