"""Choose the crops ("windows") of each patient's scans on which a DINOv2Probe trains, and cache their features.

A DINOv2Probe is a linear head on a frozen DINOv2 backbone. The choice depends only on that patient's own cases, so
clipping the patient's gradient still bounds their influence.
"""

from __future__ import annotations

import hashlib
import logging
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

import torch

from fedward_imaging.boxes import Box
from fedward_imaging.segmentation.cases import INSIDE, UNKNOWN, Item, cases_of, open_for_crops
from fedward_imaging.segmentation.dinov2_probe import DINOv2Probe, Features
from fedward_imaging.segmentation.inference import slices_of, window_boxes
from fedward_imaging.segmentation.resampling import cut
from fedward_imaging.training.cache import Cache
from fedward_imaging.training.case_files import Arrays
from fedward_protocol.plan import Plan

_WINDOWS_PER_STRATUM = 4
_MAX_WINDOWS = 16
"""The most windows per patient, unless more are needed to show each region. This bounds time and memory."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Window:
    """One crop of a 2D image or slice, as a training example for the linear head on frozen DINOv2 features.

    Attributes:
        read: returns the window's features, and its target (regions, X, Y): outside (0), inside (1) or unknown (2).
        weight: the number of the patient's crops that this one represents, because only a sample of them is used.
    """

    read: Callable[[], tuple[Features, torch.Tensor]]
    weight: float


class _Place(NamedTuple):
    case: Item
    box: Box


class WindowStore:
    """Caches the frozen backbone's features of training crops ("windows").

    Features for which the cache has no room are computed again each time they are used.
    """

    def __init__(self, network: DINOv2Probe, plan: Plan, cache: Cache) -> None:
        self._network = network
        self._plan = plan
        self._cache = cache
        self._by_picture: dict[bytes, Callable[[], Arrays]] = {}
        self._uncached = 0

    def windows_of(self, patients: Sequence[Item]) -> list[list[Window]]:
        """Choose each patient's training crops, compute their features, and cache these while there is room."""
        windows = [[self._keep(*chosen) for chosen in _choose_places(each, self._plan)] for each in patients]
        if self._uncached:
            text = "the cache has no room for the features of %d windows, which slows training; %s"
            _log.warning(text, self._uncached, self._cache.remedy())
        return windows

    def recall(self, picture: torch.Tensor) -> Features | None:
        """Return the cached features of a 2D image that equals one of the training windows; otherwise None."""
        read = self._by_picture.get(_digest(picture))
        return _unpack(read)[0] if read else None

    def _keep(self, place: _Place, weight: float) -> Window:
        read = self._cache.keep(self._compute(place))
        if read:
            self._by_picture[_digest(self._picture(open_for_crops(place.case), place.box))] = read
        else:
            self._uncached += 1
        return Window(partial(_unpack, read or partial(self._compute, place)), weight)

    def _picture(self, case: dict[str, Any], box: Box) -> torch.Tensor:
        return slices_of(cut(case["image"], box).float(), self._plan)[0]

    def _compute(self, place: _Place) -> Arrays:
        case = open_for_crops(place.case)
        tokens, filters = self._network.describe(self._picture(case, place.box))
        regions = slices_of(_regions(case, place.box), self._plan)[0].contiguous()
        return {"tokens": tokens.cpu().numpy(), "filters": filters.cpu().numpy(), "regions": regions.numpy()}


def _choose_places(patient: Item, plan: Plan) -> Iterator[tuple[_Place, float]]:
    """Yield a stratified sample of the crops of a patient's scans, each with the number of crops that it represents.

    A crop's stratum is the rarest region that it shows, or else the background, so that no small region is missed.
    """
    places = []
    shown: list[list[int]] = []
    for item in cases_of(patient):
        case = item()
        for box in window_boxes(case["image"], plan):
            parts = case["parts"][case["label"][0][_within(box)].unique().long()]
            if (parts != UNKNOWN).any():
                places.append(_Place(item, box))
                shown.append((parts == INSIDE).any(dim=0).nonzero()[:, 0].tolist())
    counts = Counter(region for regions in shown for region in regions)
    strata: dict[int | None, list[_Place]] = {}
    for place, regions in zip(places, shown, strict=True):
        strata.setdefault(min(regions, key=counts.__getitem__, default=None), []).append(place)
    for members in strata.values():
        chosen = _evenly_spaced(members, max(1, min(_WINDOWS_PER_STRATUM, _MAX_WINDOWS // len(strata))))
        yield from ((place, len(members) / len(chosen)) for place in chosen)


def _evenly_spaced(members: Sequence[_Place], most: int) -> list[_Place]:
    count = min(most, len(members))
    return [members[int((number + 0.5) * len(members) / count)] for number in range(count)]


def _within(box: Box) -> Box:
    return tuple(slice(max(0, side.start), side.stop) for side in box)


def _regions(case: dict[str, Any], box: Box) -> torch.Tensor:
    """Return a window's target (regions, X, Y, Z). Voxels beyond the scan's edges are marked as unknown."""
    label = case["label"]
    regions: torch.Tensor = case["parts"].T[:, cut(label, box)[0].long()]
    is_scanned = cut(torch.tensor(True).expand(label.shape), box)
    return regions.masked_fill(~is_scanned, UNKNOWN)


def _unpack(read: Callable[[], Arrays]) -> tuple[Features, torch.Tensor]:
    tensors = {name: torch.from_numpy(values) for name, values in read().items()}
    return Features(tensors["tokens"], tensors["filters"]), tensors["regions"]


def _digest(picture: torch.Tensor) -> bytes:
    return hashlib.sha256(str(picture.shape).encode() + picture.cpu().numpy().tobytes()).digest()
