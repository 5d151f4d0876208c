"""Write the hippocampus at 2 mm for equal sites, so that two cores can train 3D networks on it for long."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import nibabel
import numpy as np

from bench.accuracy.data_sets import Sites
from bench.accuracy.heart_slices import TEST

LABELS = {"background": 0, "anterior": 1, "posterior": 2}
_PLACES = (TEST, "north", "south", "east")


def write_sites(source: Path, folder: Path) -> Sites:
    """Return the folders of three sites. Every fourth patient is beside them in `TEST`."""
    if not folder.exists():
        partial = folder.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        masks = sorted(source.glob("labelsTr/hippocampus_*.nii.gz"))
        patients = sorted({_patient_of(mask) for mask in masks})
        for position, place in enumerate(_PLACES):
            own = patients[position :: len(_PLACES)]
            _write_site([mask for mask in masks if _patient_of(mask) in own], partial / place)
        partial.rename(folder)
    return {name: folder / name for name in _PLACES if name != TEST}


def _number_of(mask: Path) -> int:
    return int(mask.name.removesuffix(".nii.gz").rpartition("_")[2])


def _patient_of(mask: Path) -> str:
    # Cases 2k - 1 and 2k appear to be the two sides of one person.
    return f"person{(_number_of(mask) + 1) // 2:03}"


def _write_site(masks: list[Path], site: Path) -> None:
    for kind in ("imagesTr", "labelsTr"):
        (site / kind).mkdir(parents=True)
    affine = np.diag([2.0, 2.0, 2.0, 1.0])
    patients = {}
    for mask in masks:
        name = f"{_patient_of(mask)}_side{_number_of(mask) % 2}"
        patients[name] = _patient_of(mask)
        scan = _halved(nibabel.load(mask.parent.with_name("imagesTr") / mask.name).get_fdata())
        labels = nibabel.load(mask).get_fdata()
        drawn = np.argmax([_halved(labels == value) for value in LABELS.values()], axis=0)
        nibabel.save(nibabel.Nifti1Image(scan.astype(np.float32), affine), site / "imagesTr" / f"{name}_0000.nii.gz")
        nibabel.save(nibabel.Nifti1Image(drawn.astype(np.uint8), affine), site / "labelsTr" / f"{name}.nii.gz")
    description = {"channel_names": {"0": "MRI"}, "labels": LABELS, "file_ending": ".nii.gz", "patients": patients}
    (site / "dataset.json").write_text(json.dumps(description))


def _halved(values: np.ndarray) -> np.ndarray:
    """Return the mean of each block of 2 × 2 × 2 voxels."""
    x, y, z = (length // 2 for length in values.shape)
    return values[: 2 * x, : 2 * y, : 2 * z].reshape(x, 2, y, 2, z, 2).mean(axis=(1, 3, 5))
