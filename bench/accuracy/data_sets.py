"""The public data sets of `bench hospitals`, each divided into sites and test patients."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping
from pathlib import Path

import nibabel
import numpy as np
from scipy import ndimage

from bench.accuracy.accuracy import SHARES, make_sites
from fedward_cli.data.split import split_dataset

TEST_SHARE = 0.25

Sites = Mapping[str, Path]
"""The data folder of each site. Its test patients are beside it in `test`."""


def hold_out_test_patients(source: Path, folder: Path) -> Path:
    """Return the folder of a hospital's other patients; its test patients are beside it in `test`."""
    if not folder.exists():
        split_dataset(source, folder, sites=1, test=TEST_SHARE)
    return folder / "north"


def hospitals_in(source: Path) -> list[Path]:
    """Return the data sets in a folder."""
    return sorted(path.parent for path in source.glob("*/dataset.json"))


def of_hospitals(source: Path, folder: Path) -> Sites:
    """Make a site of each data set in `source`."""
    return {each.name: hold_out_test_patients(each, folder / each.name) for each in hospitals_in(source)}


def _of_one_collection(source: Path, folder: Path) -> Sites:
    (collection,) = hospitals_in(source)
    out = folder / collection.name
    if not out.exists():
        split_dataset(collection, out, sites=2, test=TEST_SHARE)
    return {name: out / name for name in ("north", "south")}


def of_folders(source: Path, folder: Path) -> Sites:
    """Make a site of each folder in `source`."""
    return {each.name: hold_out_test_patients(each, folder / each.name) for each in sorted(source.glob("*/"))}


def _of_hippocampus(source: Path, folder: Path) -> Sites:
    if not folder.exists():
        make_sites(source, folder)
    return {name: folder / "sites" / name for name in SHARES}


def _with_thin_slices(source: Path, folder: Path) -> Sites:
    """Make the same sites as `of_hospitals`, and interpolate each scan until its voxels are cubes."""
    if not folder.exists():
        partial = folder.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        of_hospitals(source, partial)
        for path in partial.rglob("*.nii.gz"):
            _interpolate(path, is_mask=path.parent.name == "labelsTr")
        partial.rename(folder)
    return of_hospitals(source, folder)


def _interpolate(path: Path, *, is_mask: bool) -> None:
    scan = nibabel.load(path)
    width, _, thickness = scan.header.get_zooms()
    count = round(scan.shape[2] * thickness / width)
    step = scan.shape[2] / count
    positions = np.arange(count) * step + (step - 1) / 2
    # Each new slice is a weighted sum of the old ones.
    weights = [ndimage.map_coordinates(row, [positions], order=1, mode="nearest") for row in np.eye(scan.shape[2])]
    values = scan.get_fdata(dtype=np.float32) @ np.array(weights, np.float32)
    to_old = np.diag([1, 1, step, 1])
    to_old[2, 3] = positions[0]
    thin = (values > 0.5 if is_mask else values.round()).astype(np.int16)
    path.unlink()  # it may be a link to the source
    nibabel.save(nibabel.Nifti1Image(thin, scan.affine @ to_old), path)


DATA_SETS: Mapping[str, tuple[str, Callable[[Path, Path], Sites]]] = {
    "ultrasound": ("breast-ultrasound", of_hospitals),
    "heart": ("heart", of_hospitals),
    "brain": ("brain-tumour", of_hospitals),
    "head-neck": ("head-neck", of_folders),
    "vessels": ("vessels", _of_one_collection),
    "brain-thin": ("brain-tumour", _with_thin_slices),
    "hippocampus": ("hippocampus", _of_hippocampus),
}
"""By name: the folder of the data, and what divides it into sites."""
