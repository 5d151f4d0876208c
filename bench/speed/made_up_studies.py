"""Write a site of many tiny made-up scans."""

from __future__ import annotations

import json
from pathlib import Path

import nibabel
import numpy as np
from PIL import Image


def write_volumes(folder: Path, count: int, random: np.random.Generator, side: int = 16, labels: int = 1) -> None:
    """Write noisy cubes of voxels with a bright box for each label, and their masks."""
    for part in ("imagesTr", "labelsTr"):
        (folder / part).mkdir(parents=True)
    for number in range(count):
        mask = np.zeros((side, side, side), np.uint8)
        for label in range(1, labels + 1):
            mask[tuple(slice(start, start + random.integers(4, 8)) for start in random.integers(1, 8, 3))] = label
        scan = (random.normal(300, 40, mask.shape) + 80.0 * mask).astype(np.int16)
        for name, voxels in ((f"imagesTr/p{number:04}_0000", scan), (f"labelsTr/p{number:04}", mask)):
            nibabel.save(nibabel.Nifti1Image(voxels, np.eye(4)), folder / f"{name}.nii.gz")
    organs = {f"organ{label}": label for label in range(2, labels + 1)}
    description = {"channel_names": {"0": "mri"}, "labels": {"background": 0, "lesion": 1, **organs}}
    (folder / "dataset.json").write_text(json.dumps(description))


def write_pictures(folder: Path, count: int, random: np.random.Generator, classes: int = 2) -> None:
    """Write noisy pictures of 32² pixels with a square whose brightness depends on the class, and their table."""
    folder.mkdir(parents=True)
    lines = ["image,patient,lesion"]
    for number in range(count):
        pixels = random.normal(110, 30, (32, 32))
        top, left = random.integers(0, 24, 2)
        pixels[top : top + 8, left : left + 8] += 60 * (number % classes) / (classes - 1)
        Image.fromarray(pixels.clip(0, 255).astype(np.uint8)).save(folder / f"c{number:05}.png")
        lines.append(f"c{number:05},p{number:05},{number % classes}")
    (folder / "labels.csv").write_text("\n".join(lines))
