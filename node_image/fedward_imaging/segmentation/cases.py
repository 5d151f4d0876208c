"""Prepare a site's cases for training and evaluation."""

from __future__ import annotations

import itertools
import logging
import secrets
import zlib
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

import numpy as np
import torch
from numpy.typing import NDArray

from fedward_imaging.datasets.cases import TEST, VALIDATION
from fedward_imaging.datasets.dataset import Scan, Split, load, read_case, region_codes, undrawn_regions
from fedward_imaging.datasets.discovery.layouts import Case, Folder, region_names, wanted_channels
from fedward_imaging.segmentation.preparation import prepare
from fedward_imaging.segmentation.specification import is_softmax
from fedward_imaging.training.cache import Arrays, Cache
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError

INSIDE = 1
UNKNOWN = 2
"""In `parts`: the voxels are marked to be ignored, or the site has not drawn the region."""
_CROP_CENTRES = 10_000
"""Voxels of each part, evenly spaced, among which the centres of crops are drawn."""

Item: TypeAlias = Callable[[], dict[str, Any]]
"""Returns a prepared case, from the cache or from its files.

image: float32 (channels, X, Y, Z); label: (1, X, Y, Z), the parts of `region_codes`; parts: uint8 (parts, regions), 0,
`INSIDE` or `UNKNOWN`; indices: voxels of each part; spacing: millimetres between voxels; origin: the scan's own grid;
truth: for `original_parts`.
"""

_log = logging.getLogger(__name__)


def load_cases(
    folders: Sequence[Path], plan: Plan, threads: int, cache_folder: Path | None = None, *, is_external: bool = False
) -> Split[Item]:
    """Check and prepare the cases of all folders; each folder is divided by itself.

    With differential privacy, a training item is a patient: it returns any of the patient's cases.

    Raises:
        RefusedError: a data set cannot be used.
    """
    preparation = _Preparation(plan, Cache(cache_folder))
    splits = [
        load(folder, plan.data, plan.seed, preparation.of_folder, threads, is_external=is_external)
        for folder in folders
    ]
    used = [item for split in splits for item in split.training + split.validation]
    if overlap := next(filter(None, map(preparation.overlaps.get, used)), None):
        detail = f"the regions {' and '.join(overlap)} overlap; set training.activation to sigmoid"
        raise RefusedError(Reason.LABEL_CONVENTION, detail)
    if preparation.uncached:
        _log.warning("the cache has no room for %d cases, which slows training; free disk space", preparation.uncached)
    is_private = plan.training.differential_privacy is not None
    return Split(
        [item for split in splits for item in (_by_patient(split) if is_private else split.training)],
        [item for split in splits for item in split.validation],
        sum(split.skipped for split in splits),
        test=[item for split in splits for item in split.test],
        names={side: [name for split in splits for name in split.names.get(side, ())] for side in (VALIDATION, TEST)},
    )


def label_parts(scan: Scan, folder: Folder, plan: Plan) -> tuple[NDArray[Any], NDArray[np.uint8]]:
    """Return the part of each voxel (X, Y, Z), and the table (parts, regions) of 0, `INSIDE` or `UNKNOWN`."""
    codes, parts = region_codes(scan.legend, plan.data)
    parts = np.where(undrawn_regions(folder, plan.data), UNKNOWN, parts).astype(np.uint8)
    return codes.astype(np.uint8 if len(parts) <= 256 else np.int32)[scan.labels], parts


def original_parts(case: dict[str, Any]) -> NDArray[Any]:
    """Return a prepared case's parts (X, Y, Z) on the scan's own grid."""
    values = np.frombuffer(zlib.decompress(case["truth"]), case["label"].numpy().dtype)
    return values.reshape(case["origin"].shape)


def _by_patient(split: Split[Item]) -> list[Item]:
    items: dict[str, list[Item]] = {}
    for patient, item in zip(split.patients, split.training, strict=True):
        items.setdefault(patient, []).append(item)
    return [partial(_any_of, own) for own in items.values()]


def _any_of(items: Sequence[Item]) -> dict[str, Any]:
    return secrets.choice(items)()


class _Preparation:
    """Prepares cases while they are checked. MONAI's data sets would read every case a second time.

    Attributes:
        overlaps: for a case, two regions that share a voxel although the job uses softmax.
        uncached: number of cases for which the cache had no room.
    """

    def __init__(self, plan: Plan, cache: Cache) -> None:
        self._plan = plan
        self._cache = cache
        self.overlaps: dict[Item, list[str]] = {}
        self.uncached = 0

    def of_folder(self, folder: Folder) -> Callable[[Case, Scan], Item]:
        """Return what prepares each case of a folder.

        Raises:
            RefusedError: LABEL_CONVENTION if the folder lacks the job's labels.
        """
        data = self._plan.data
        region_codes(folder.labels, data, may_list=not folder.named_by)
        if all(undrawn_regions(folder, data)):
            detail = "the data set declares all regions of the job as undrawn; leave this site out of the job"
            raise RefusedError(Reason.LABEL_CONVENTION, detail)
        numbers = itertools.count()

        def store(case: Case, arrays: Arrays, geometry: dict[str, Any]) -> Item:
            if next(numbers) < self._plan.training.cache_rate * len(folder.cases):
                if read := self._cache.keep(arrays):
                    return lambda: _item(read(), geometry)
                self.uncached += 1
            return lambda: _item(*self._prepare(read_case(folder, case, wanted_channels(data)), folder))

        def keep(case: Case, scan: Scan) -> Item:
            arrays, geometry = self._prepare(scan, folder)
            item = store(case, arrays, geometry)
            if is_softmax(self._plan):
                self.overlaps[item] = self._find_overlap(arrays["parts"][arrays["counts"] > 0])
            return item

        return keep

    def _prepare(self, scan: Scan, folder: Folder) -> tuple[Arrays, dict[str, Any]]:
        truth, parts = label_parts(scan, folder, self._plan)
        prepared = prepare(scan.image, scan.affine, self._plan, truth)
        assert prepared.label is not None
        label = np.ascontiguousarray(prepared.label.numpy(), truth.dtype)
        centres = [_spread(np.flatnonzero(label == part)) for part in range(len(parts))]
        counts = np.array([len(each) for each in centres])
        arrays = {
            "image": prepared.image.numpy(),
            "label": label,
            "parts": parts,
            "centres": np.concatenate(centres),
            "counts": counts,
            "truth": np.frombuffer(zlib.compress(truth.tobytes(), level=1), np.uint8),
        }
        return arrays, {"spacing": prepared.spacing, "origin": prepared.origin}

    def _find_overlap(self, parts: NDArray[np.uint8]) -> list[str]:
        for part in parts:
            names = list(itertools.compress(region_names(self._plan.data), part == INSIDE))
            if len(names) > 1:
                return names[:2]
        return []


def _spread(indices: NDArray[np.intp]) -> NDArray[np.intp]:
    if len(indices) <= _CROP_CENTRES:
        return indices
    return indices[np.linspace(0, len(indices) - 1, _CROP_CENTRES).round().astype(np.intp)]


def _item(arrays: Arrays, geometry: dict[str, Any]) -> dict[str, Any]:
    tensors = {name: torch.from_numpy(arrays[name]) for name in ("image", "label", "parts")}
    indices = torch.split(torch.from_numpy(arrays["centres"]), arrays["counts"].tolist())
    return {**tensors, **geometry, "indices": list(indices), "truth": arrays["truth"]}
