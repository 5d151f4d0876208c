"""Tell the values or colours ("shades") that were drawn in a mask from artefacts of resizing, compression or slips."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.checking.shades import FEW_PIXELS, NEAR, count_values, distance, is_almost_black_and_white

VISIBLE = 64
"""A mask that reaches this brightness encodes labels as visible greys or colours. In a darker one they are numbers."""
SMALL_SHARE = 0.1
"""Stray pixels, whose value belongs to no label, may make up at most this share of a mask's foreground."""

_FEW_PAINTED_PIXELS = 256
"""In a mask of visible greys or colours, a value on at most this many pixels can be an accident.

Painting programs leave more stray pixels than annotation tools do.
"""
_SOLID = 0.25
"""A mask's value forms a solid area if this share of its pixels is the corner of a uniform 2 × 2 square.

The values of soft edges and noise do not.
"""
_MAX_SHARE_IN_LINES = 0.95
"""If two values make up more than this share of the pixels outside solid areas, these pixels are drawn lines.

Soft edges would spread over many values.
"""
_MANY_SHADES = 16
_DOMINANT = 0.2


@dataclass(frozen=True, slots=True)
class Census:
    """The values or colours ("shades") of one mask, sorted into drawn areas, small specks and the remaining noise.

    Attributes:
        counts: the number of pixels of each shade, the commonest first.
        areas: the shades that were plainly drawn, and the background.
        specks: the shades of only a few pixels, which are a label only if many masks have them.
        is_painted: the shades are brightness or colour, so that close ones look alike.
        is_blurred: whether the mask has soft edges or compression noise.
    """

    counts: Mapping[int, int]
    areas: tuple[int, ...]
    specks: tuple[int, ...]
    is_painted: bool = False
    is_blurred: bool = False

    @property
    def drawn(self) -> int:
        """The number of pixels that do not have the mask's commonest value or colour."""
        return _drawn(self.counts)


def take_census(shades: NDArray[Any], *, is_raster: bool, is_lossy: bool, known: Collection[int] = ()) -> Census:
    """Sort the values or colours ("shades") of a mask into drawn areas, small specks and noise.

    Args:
        shades: the mask (X, Y, Z), as `numbers_of` or `colours_of` returns it.
        is_raster: the file is a 2D image, or a stack of them.
        is_lossy: whether the file's format changes values, as JPEG does.
        known: shades of labels, which are no sign of soft edges however thin they are.
    """
    exact = census_of_numbers(count_values(shades))
    counts = exact.counts
    is_visible = bool(distance(list(counts), 0).max() >= VISIBLE)
    if not is_lossy and not (is_raster and shades.dtype != np.uint16 and is_visible):
        return exact
    small = SMALL_SHARE * _drawn(counts)
    few = max(FEW_PIXELS, min(_FEW_PAINTED_PIXELS, small))
    solid = _solid_shades(shades, counts)
    if len(counts) > _MANY_SHADES and is_almost_black_and_white(shades):
        areas, specks = _by_size(_dominant_greys(solid, counts), counts, few)
        return Census(counts, (0, 255, *areas), specks, is_painted=True, is_blurred=True)
    thin = counts.keys() - {*solid, *known}
    has_edges = len(solid) > 1 or len(counts) > _MANY_SHADES
    if is_lossy or (has_edges and len(thin) >= len(solid) and _are_soft_edges([counts[shade] for shade in thin])):
        sizes = {shade: counts[shade] for shade in solid} | _plateaus(shades, counts)
        largest_first = sorted(sizes, key=lambda shade: -sizes[shade])
        return Census(counts, *_by_size(without_near(largest_first), sizes, few), is_painted=True, is_blurred=True)
    faint = {shade for shade in thin if counts[shade] <= max(few, small) and is_near(shade, solid)}
    return Census(counts, *_by_size([shade for shade in counts if shade not in faint], counts, few), is_painted=True)


def census_of_numbers(counts: Mapping[int, int]) -> Census:
    """Return the census of a mask whose values are exact numbers, given the voxels of each."""
    ordered = dict(sorted(counts.items(), key=lambda item: -item[1]))
    return Census(ordered, *_by_size(ordered, ordered, FEW_PIXELS))


def is_near(shade: int, others: Collection[int]) -> bool:
    """Return whether a value or colour is so close to one of `others` that compression could explain the difference."""
    return bool((distance(list(others), shade) < NEAR).any())


def without_near(shades: Iterable[int], kept: Iterable[int] = ()) -> list[int]:
    """Return `kept`, followed by those `shades` that differ from all earlier ones by more than compression could.

    Shades are the grey values or colours of a mask.
    """
    distinct = list(kept)
    for shade in shades:
        if not is_near(shade, distinct):
            distinct.append(shade)
    return distinct


def _drawn(counts: Mapping[int, int]) -> int:
    return sum(counts.values()) - max(counts.values())


def _by_size(shades: Collection[int], counts: Mapping[int, int], few: float) -> tuple[tuple[int, ...], tuple[int, ...]]:
    areas = tuple(shade for shade in shades if counts[shade] > few)
    specks = tuple(shade for shade in shades if counts[shade] <= few)
    return areas, specks


def _solid_shades(shades: NDArray[Any], counts: Mapping[int, int]) -> list[int]:
    corner = shades[:-1, :-1]
    begins_square = (corner == shades[1:, :-1]) & (corner == shades[:-1, 1:]) & (corner == shades[1:, 1:])
    squares = count_values(corner[begins_square])
    return [shade for shade, count in counts.items() if squares.get(shade, 0) >= _SOLID * count]


def _plateaus(shades: NDArray[Any], counts: Mapping[int, int]) -> dict[int, int]:
    """Return the pixel count of each nearly uniform area of a mask, by the area's commonest value or colour.

    The result is empty if two areas have similar values, as in the gradients of a scan.
    """
    corner = shades[:-2, :-2]
    is_even = (distance(corner, shades[2:, :-2]) < NEAR) & (distance(corner, shades[:-2, 2:]) < NEAR)
    evens = count_values(corner[is_even])
    remaining = np.array([(shade, count, evens.get(shade, 0)) for shade, count in counts.items()])
    plateaus: dict[int, int] = {}
    while remaining[:, 2].sum() > FEW_PIXELS:
        shade = int(remaining[remaining[:, 2].argmax(), 0])
        is_close = distance(remaining[:, 0], shade) < NEAR
        _, pixels, even = remaining[is_close].sum(axis=0).tolist()
        if even > max(FEW_PIXELS, pixels / 2):
            if (distance(list(plateaus), shade) < 2 * NEAR).any():
                return {}
            plateaus[shade] = pixels
        remaining = remaining[~is_close]
    return plateaus


def _dominant_greys(solid: Iterable[int], counts: Mapping[int, int]) -> list[int]:
    """Return those of the `solid` grey values that make up a large share of all pixels between black and white.

    Being solid is not enough, because enlarging a mask also turns the greys of a soft edge into solid areas.
    """
    greys = {shade: count for shade, count in counts.items() if NEAR <= shade <= 255 - 2 * NEAR}
    total = sum(greys.values())
    return [shade for shade in solid if greys.get(shade, 0) > _DOMINANT * total]


def _are_soft_edges(counts: list[int]) -> bool:
    return sum(counts) > FEW_PIXELS and sum(sorted(counts)[-2:]) <= _MAX_SHARE_IN_LINES * sum(counts)
