"""The public datasets of `bench hospitals`, each divided into sites and test patients."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Mapping
from pathlib import Path

import nibabel
import numpy as np
from scipy import ndimage

from bench.commands import FEDWARD, cpu_seconds
from fedward_cli.data.split import split_dataset
from fedward_imaging.datasets import Case, Selection
from fedward_imaging.datasets.opening import open_dataset

TEST_SHARE = 0.25
SHARES = {"north": 124, "south": 51, "east": 29, "west": 15}
"""The relative sizes of the unequal sites of `make_sites`."""
_UNEQUAL_TEST_SHARE = 0.18

Sites = Mapping[str, Path]
"""The data folder of each site. Its test patients are beside it in `test`."""


def hold_out_test_patients(source: Path, folder: Path) -> Path:
    """Return the folder of a hospital's other patients; its test patients are beside it in `test`."""
    if not folder.exists():
        split_dataset(source, folder, sites=1, test=TEST_SHARE)
    return folder / "north"


def make_sites(source: Path, folder: Path) -> Path:
    """Divide a dataset by patient into the sites and a test set; return their folder."""
    options = ("--shares", ",".join(map(str, SHARES.values())), "--test", _UNEQUAL_TEST_SHARE)
    cpu_seconds(*FEDWARD, "data", "split", with_patients(source, folder), folder / "sites", *options)
    return folder / "sites"


def with_patients(source: Path, folder: Path) -> Path:
    """Return the dataset, or a copy in `folder` that declares its patients."""
    if not (source / "dataset.json").exists():
        return source
    document = json.loads((source / "dataset.json").read_bytes())
    if document.get("name") == "Hippocampus":
        # Its cases 2k - 1 and 2k appear to be the two sides of one person, which the dataset does not declare.
        names = [case.name for case in open_dataset(source, Selection()).table.cases]
        document["patients"] = {name: f"person-{(int(name[-3:]) + 1) // 2}" for name in names}
        source = shutil.copytree(source, folder / "source", copy_function=shutil.copyfile)
        (source / "dataset.json").write_text(json.dumps(document))
    return source


def files_of(case: Case) -> dict[str, str]:
    assert case.label is not None
    return {"name": case.name, "image": str(next(iter(case.images.values())).path), "label": str(case.label.path)}


def hospitals_in(source: Path) -> list[Path]:
    """Return the datasets in a folder."""
    return sorted(path.parent for path in source.glob("*/dataset.json"))


def of_hospitals(source: Path, folder: Path) -> Sites:
    """Make a site of each dataset in `source`."""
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
