"""Prepare a site's cases for training and evaluation."""

from __future__ import annotations

import itertools
import secrets
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

import torch
from monai import transforms
from monai.data import MetaTensor
from monai.transforms.utils import map_classes_to_indices

from fedward_imaging.datasets.dataset import Scan, Split, load, patients_of, read_labels, read_scan, region_codes
from fedward_imaging.datasets.layouts import Case, Folder, wanted_channels
from fedward_imaging.segmentation.preprocessing import preprocessing
from fedward_protocol.plan import Plan

_CROP_CENTRES = 10_000
"""Voxels of each label, evenly spaced, among which the centres of crops are drawn."""
Item: TypeAlias = Callable[[], dict[str, Any]]
"""Returns a prepared case, from memory or from its files.

image: float32 (channels, X, Y, Z); label: uint8 (1, X, Y, Z), the parts of `region_codes`; parts: uint8 (parts,
regions); indices: voxels of each part; spacing: millimetres between voxels.
"""


def load_cases(folders: Sequence[Path], plan: Plan, threads: int) -> Split[Item]:
    """Check and prepare the cases of all folders; each folder is divided by itself.

    With differential privacy, a training item is a patient: it returns any of the patient's cases.

    Raises:
        RefusedError: a data set cannot be used.
    """
    splits = [load(folder, plan.data, plan.seed, partial(_preparation, plan), threads) for folder in folders]
    training = [split.training for split in splits]
    if plan.training.differential_privacy:
        training = [_by_patient(cases, plan.data.patient_pattern) for cases in training]
    return Split(
        [item for cases in training for _, item in cases],
        [item for split in splits for _, item in split.validation],
        sum(split.skipped for split in splits),
    )


def _by_patient(cases: Sequence[tuple[str, Item]], pattern: str | None) -> list[tuple[str, Item]]:
    items: dict[str, list[Item]] = {}
    for patient, (_, item) in zip(patients_of([name for name, _ in cases], pattern), cases, strict=True):
        items.setdefault(patient, []).append(item)
    return [(patient, lambda own=own: secrets.choice(own)()) for patient, own in items.items()]  # type: ignore[misc]


def _preparation(plan: Plan, folder: Folder) -> Callable[[Case, Scan], tuple[str, Item]]:
    """Return what prepares a folder's cases and keeps the job's share of them in memory.

    CacheDataset would read every case a second time, because it cannot leave out those that prove to be damaged.
    """
    codes, parts = region_codes(folder.labels, plan.data)
    steps = preprocessing(plan, has_label=True)
    transform = transforms.Compose([getattr(transforms, name)(**options) for name, options in steps])
    cached = itertools.count()

    def prepare(scan: Scan) -> dict[str, Any]:
        label, affine = codes[scan.labels][None], torch.from_numpy(scan.affine)
        data: dict[str, Any] = transform(
            {
                "image": MetaTensor(scan.image, affine=affine),
                "label": MetaTensor(label, affine=affine),
                # Labels outside the brain are rare and have to count in the metrics.
                "foreground": scan.image.any(axis=0, keepdims=True) | (label > 0),
            }
        )
        label = data["label"].as_tensor().to(torch.uint8)
        return {
            "image": data["image"].as_tensor().contiguous(),
            "label": label.contiguous(),
            "parts": torch.from_numpy(parts),
            "indices": map_classes_to_indices(label, len(parts), max_samples_per_class=_CROP_CENTRES),
            "spacing": data["image"].pixdim.tolist(),
        }

    def keep(case: Case, scan: Scan) -> tuple[str, Item]:
        if next(cached) < plan.training.cache_rate * len(folder.cases):
            item = prepare(scan)
            return case.name, lambda: item
        return case.name, lambda: prepare(read_scan(case, wanted_channels(plan.data), *read_labels(case)))

    return keep
