"""Write the heart's slices as pictures at three sites, and score the predictions of such pictures as volumes."""

from __future__ import annotations

import json
import shutil
from collections import defaultdict
from pathlib import Path
from statistics import fmean

import numpy as np
from PIL import Image

from bench.accuracy.data_sets import Sites, hospitals_in
from bench.accuracy.scorer import read

LABELS = (1, 2, 3)
TEST = "test"
_SITES = {"dilated": "north", "hypertrophic": "south", "normal": "east", "right": "east"}
TESTED_EVERY = 4
_SHAPE = (112, 112)
_MIDDLE = (slice(4, 100), slice(12, 108))
"""The 96 × 96 pixels around the hearts."""


def write_sites(source: Path, folder: Path, side: int) -> Sites:
    """Return the sites' folders, with pictures of `side` pixels. Every fourth patient is beside them in `TEST`."""
    if not folder.exists():
        partial = folder.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        for hospital in hospitals_in(source):
            masks = sorted(hospital.glob("labelsTr/*.nii.gz"))
            tested = sorted({patient_of(mask.name) for mask in masks})[::TESTED_EVERY]
            description = json.loads((hospital / "dataset.json").read_text()) | {"file_ending": ".png"}
            for mask in masks:
                site = partial / (TEST if patient_of(mask.name) in tested else _SITES[hospital.name])
                _write_slices(mask, site, side)
                (site / "dataset.json").write_text(json.dumps(description))
        partial.rename(folder)
    return {name: folder / name for name in _SITES.values()}


def dice_by_patient(test: Path, predictions: Path) -> dict[str, float]:
    """Stack the slices of each volume, and return each patient's mean Dice over volumes and labels."""
    volumes = defaultdict(list)
    for mask in sorted(test.glob("labelsTr/*.png")):
        volumes[mask.stem.rpartition("_")[0]].append((read(mask), read(predictions / mask.name)))
    scores = defaultdict(list)
    for name, pairs in volumes.items():
        for label in LABELS:
            drawn, found = np.stack(pairs, axis=1) == label
            scores[patient_of(name)].append(2 * np.sum(drawn & found) / (drawn.sum() + found.sum()))
    return {patient: fmean(values) for patient, values in scores.items()}


def patient_of(name: str) -> str:
    return name.partition("_")[0]


def _write_slices(mask: Path, site: Path, side: int) -> None:
    name = mask.name.removesuffix(".nii.gz")
    scan = read(mask.parent.with_name("imagesTr") / f"{name}_0000.nii.gz")[_MIDDLE]
    labels = read(mask)
    if labels.shape[:2] != _SHAPE:  # the crop would miss the heart
        raise SystemExit(f"{mask} needs slices of {_SHAPE} pixels; bench/README.md says how to prepare ACDC")
    labels = labels[_MIDDLE]
    for kind in ("imagesTr", "labelsTr"):
        (site / kind).mkdir(parents=True, exist_ok=True)
    for number in range(scan.shape[2]):
        grey = resized(scan[..., number] / scan.max() * 255, side).round()
        drawn = np.argmax([resized(labels[..., number] == label, side) for label in (0, *LABELS)], axis=0)
        Image.fromarray(grey.astype(np.uint8)).save(site / "imagesTr" / f"{name}_slice{number}_0000.png")
        Image.fromarray(drawn.astype(np.uint8)).save(site / "labelsTr" / f"{name}_slice{number}.png")


def resized(values: np.ndarray, side: int) -> np.ndarray:
    return np.asarray(Image.fromarray(values.astype(np.float32)).resize((side, side), Image.Resampling.BILINEAR))
