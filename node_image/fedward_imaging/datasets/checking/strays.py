"""Clean a mask whose blurred edges or scattered pixels have values or colours that belong to no label.

These pixels are called strays. Each gets the value of a label or of the background.
"""

from __future__ import annotations

from collections.abc import Set
from itertools import product
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.checking.census import SMALL_SHARE, Census, is_near
from fedward_imaging.datasets.checking.shades import FEW_PIXELS, NEAR, distance

_CORE = (3, 3, 1)
"""A value counts as drawn at a place, and not as part of a soft edge, if it fills a window of this size."""
_REACH = (9, 9, 1)
"""A pixel of a soft edge is taken to be a mix of the values that are drawn within a window of this size."""
_FAR = 256


def foreign_shades(census: Census, known: Set[int]) -> list[int]:
    """Return a mask's values or colours that belong to no `known` label, and cover too many pixels to be accidents."""
    if census.is_blurred:
        unknown = [shade for shade in census.counts if shade not in known]
        return [shade for shade in census.areas if not is_near(shade, known)] if _is_mostly(census, known) else unknown
    areas = [shade for shade in census.areas if shade not in known]
    specks = [shade for shade in census.specks if shade not in known]
    are_many = sum(census.counts[shade] for shade in specks) > max(FEW_PIXELS, SMALL_SHARE * census.drawn)
    return areas + specks if are_many else areas


def without_strays(shades: NDArray[Any], census: Census, known: Set[int]) -> NDArray[Any]:
    """Give each pixel of a mask (X, Y, Z) whose value or colour is not in `known` one that is.

    The caller must first check with `foreign_shades` that no unknown value covers a real area.
    """
    if census.is_blurred:
        return _sharpened(shades, sorted(known))
    return _filled_from_neighbours(shades, [shade for shade in census.counts if shade not in known], min(known))


def _is_mostly(census: Census, known: Set[int]) -> bool:
    """Return whether most pixels are close to a `known` value or colour, unlike those of a scan or an overlay."""
    counts = np.array(list(census.counts.values()))
    is_explained = np.any([distance(list(census.counts), shade) < NEAR for shade in known], axis=0)
    return bool(2 * counts[is_explained].sum() > counts.sum())


def _sharpened(shades: NDArray[Any], known: list[int]) -> NDArray[Any]:
    """Give each pixel of a blurred mask the closest `known` value or colour.

    Where areas meet, only their values are candidates. Otherwise a white area on black would get a rim of a grey label.
    """
    from scipy import ndimage  # slow to load, and few datasets need it

    cores = (ndimage.minimum_filter(distance(shades, shade) < NEAR, _CORE) for shade in known)
    reaches = [ndimage.maximum_filter(core, _REACH) for core in cores]
    is_border = np.sum(reaches, axis=0, dtype=np.uint16) > 1
    sharp = np.empty_like(shades)
    least = np.full(shades.shape, 2 * _FAR, np.int32)
    for shade, reach in zip(known, reaches, strict=True):
        cost = distance(shades, shade)
        cost[is_border & ~reach] += _FAR
        sharp[cost < least] = shade
        np.minimum(least, cost, out=least)
    return sharp


def _filled_from_neighbours(shades: NDArray[Any], strays: list[int], fallback: int) -> NDArray[Any]:
    """Give each pixel whose value is in `strays` the most similar value among its neighbours.

    A patch of such pixels is filled from its rim inwards.
    """
    filled = shades.copy(order="K")
    places = np.concatenate([np.argwhere(shades == shade) for shade in strays])
    steps = [sign * step for sign, step in product((1, -1), np.eye(3, dtype=int))]
    last = np.array(shades.shape) - 1
    while len(places):
        neighbours = np.array([filled[tuple((places + step).clip(0, last).T)] for step in steps])
        costs = np.where(np.isin(neighbours, strays), _FAR, distance(neighbours, filled[tuple(places.T)]))
        is_settled = costs.min(axis=0) < _FAR
        if not is_settled.any():
            return np.full_like(shades, fallback)
        closest = neighbours[costs.argmin(axis=0), np.arange(len(places))]
        filled[tuple(places[is_settled].T)] = closest[is_settled]
        places = places[~is_settled]
    return filled
