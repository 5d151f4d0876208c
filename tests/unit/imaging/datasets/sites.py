"""Small datasets in which every case has other voxels."""

import json
import zlib

import nibabel
import numpy as np
from PIL import Image
from tests.loading import load
from tests.unit.imaging.datasets.found import find_cases

from fedward_imaging.datasets.checking import read_case
from fedward_imaging.datasets.regions import region_codes, region_names
from fedward_protocol.plan import Data

AFFINE = nibabel.affines.from_matvec(np.diag([-1.0, 2, 3]), (5, 6, 7))
NAMES = tuple(f"case{number}" for number in range(6))


def boxes(*values):
    """Return nested boxes of 1000, 512, 216 and 64 voxels."""
    labels = np.zeros((12, 12, 12), np.uint16)
    for depth, value in enumerate(values, 1):
        labels[(slice(depth, -depth),) * 3] = value
    return labels


def noise(name, shape=(12, 12, 12)):
    return np.random.default_rng(zlib.crc32(name.encode())).integers(1, 200, shape, np.uint8)


def save(path, values, affine=AFFINE):
    path.parent.mkdir(parents=True, exist_ok=True)
    nibabel.save(nibabel.Nifti1Image(values, affine), path)


def write(path, values=None):
    """Write a picture, or a volume of two equal slices; by default of noise."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if values is None:
        values = noise(str(path.parts[-4:]), (24, 32))
    if path.name.endswith((".nii", ".nii.gz")):
        nibabel.save(nibabel.Nifti1Image(np.dstack([values] * 2), np.eye(4)), path)
    else:
        Image.fromarray(values).save(path, quality=90)


def declare(root, **fields):
    path = root / "dataset.json"
    path.write_text(json.dumps((json.loads(path.read_text()) if path.exists() else {}) | fields))


def nnunet(root, names=NAMES, **fields):
    for name in names:
        save(root / f"imagesTr/{name}_0000.nii.gz", noise(name))
        save(root / f"labelsTr/{name}.nii.gz", boxes(1, 2))
    declare(root, **{"channel_names": {0: "CT"}, "labels": {"background": 0, "liver": 1, "tumour": 2}} | fields)
    return root


def entries(names, **fields):
    return [{"image": f"imagesTr/{name}.nii.gz", "label": f"labelsTr/{name}.nii.gz", **fields} for name in names]


def split_of(root, **fields):
    data = Data(dataset="site", modalities=find_cases(root).channels, **fields)
    return load(root, data, 0, lambda _: lambda case, _: case.name)


def warnings_of(root):
    return {notice.code: notice.count for notice in split_of(root).notices}


def masks_of(root, index=0, is_brats=False):
    """Return a case's mask of each region, as training derives it."""
    folder = find_cases(root)
    regions = {name.replace(" ", "_"): (name,) for name in folder.label_values}
    data = Data(dataset="site", regions=None if is_brats else regions)
    scan = read_case(folder, folder.cases[index], folder.channels)
    codes, parts = region_codes(scan.legend, data)
    return {name: parts[codes[scan.labels], column] == 1 for column, name in enumerate(region_names(data))}


def sizes_of(root, index=0, is_brats=False):
    return {name: mask.sum() for name, mask in masks_of(root, index, is_brats).items()}
