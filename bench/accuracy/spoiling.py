"""Give a copy of a site's labels the faults that real hospitals have."""

from __future__ import annotations

import csv
import math
from collections.abc import Callable, Mapping
from pathlib import Path

import nibabel
import numpy as np
from PIL import Image
from scipy import ndimage

from bench.accuracy.scorer import read
from fedward_imaging.datasets import Case, Selection
from fedward_imaging.datasets.opening import open_dataset

REPLACED = "replaced"
_REPLACED_SHARE = 0.05
_WIDER = 1.5


def _wider(mask: np.ndarray) -> np.ndarray:
    """Add the nearest voxels of the same slice until the mask has 1.5 times its volume."""
    if not mask.any():
        return mask
    distances, nearest = ndimage.distance_transform_edt(mask == 0, (1, 1, 1000)[: mask.ndim], return_indices=True)
    distances += np.random.default_rng(0).uniform(0, 1e-3, mask.shape)  # decides between equally near voxels
    limit = np.quantile(distances, min(1, _WIDER * (mask > 0).mean()))
    return np.where(distances <= limit, mask[tuple(nearest)], 0)


FAULTS: Mapping[str, Callable[[np.ndarray], np.ndarray]] = {
    "MasksMirrored": lambda mask: mask[::-1],
    "MasksWider": _wider,
    "MasksShifted": lambda mask: np.roll(mask, 1, axis=2),
    "LabelsSwapped": lambda mask: np.select([mask == 1, mask == mask.max()], [mask.max(), 1], mask.astype(int)),
}
"""The faults of all masks of a site, by the code with which Fedward should name them."""


def spoil_masks(site: Path, fault: str) -> list[str]:
    """Change a site's masks, and return the cases that got those of another case."""
    cases = open_dataset(site, Selection()).table.cases
    if fault != REPLACED:
        for path in (path for case in cases for path in mask_files(case).values()):
            write_mask(path, FAULTS[fault](read(path)))
        return []
    chosen = _chosen(len(cases))
    for index in chosen:
        others = mask_files(cases[(index + len(cases) // 2) % len(cases)])
        for label, path in mask_files(cases[index]).items():
            other = read(others[label])
            write_mask(path, ndimage.zoom(other, np.divide(read(path).shape, other.shape), order=0))
    return [cases[index].name for index in chosen]


def spoil_classes(site: Path, fault: str, target: str) -> list[str]:
    """Give some cases the other of two classes and return them, or swap the classes of all cases."""
    path = site / "labels.csv"
    rows = list(csv.DictReader(path.read_text("utf-8-sig").splitlines()))
    one, other = sorted({row[target] for row in rows})
    changed = [rows[index] for index in _chosen(len(rows))] if fault == REPLACED else rows
    for row in changed:
        row[target] = other if row[target] == one else one
    with path.open("w", newline="", encoding="utf-8") as file:
        writer = csv.DictWriter(file, list(rows[0]))
        writer.writeheader()
        writer.writerows(rows)
    return [Path(row["image"]).stem.removesuffix("_0000") for row in changed] if fault == REPLACED else []


def _chosen(cases: int) -> list[int]:
    return np.random.default_rng(0).choice(cases, math.ceil(_REPLACED_SHARE * cases), replace=False).tolist()


def mask_files(case: Case) -> dict[str, Path]:
    return {"": case.label.path} if case.label else {label: each.path for label, each in case.masks.items()}


def write_mask(path: Path, mask: np.ndarray) -> None:
    if path.suffix == ".png":
        Image.fromarray(mask.astype(np.uint8)).save(path)
    else:
        nibabel.save(nibabel.Nifti1Image(mask.astype(np.uint8), nibabel.load(path).affine), path)
