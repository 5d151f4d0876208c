"""Small datasets for classification."""

import zlib

import nibabel
import numpy as np
from PIL import Image


def _noise(name, shape):
    return np.random.default_rng(zlib.crc32(name.encode())).integers(1, 255, shape, np.uint8)


def pictures(root, names):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(_noise(name, (6, 8))).save(root / name)
    return root


def volumes(root, names):
    """Write volumes, and return their voxels."""
    written = np.stack([_noise(name, (4, 5, 3)) for name in names])
    for name, values in zip(names, written, strict=True):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        nibabel.save(nibabel.Nifti1Image(values, np.eye(4)), root / name)
    return written


def table(root, text):
    (root / "labels.csv").write_text(text, encoding="utf-8")
    return root


def site(root, **columns):
    """Write a picture for each row of these columns."""
    rows = list(zip(*columns.values(), strict=True))
    names = [f"{root.name}{number:03}.png" for number in range(len(rows))]
    lines = [["image", *columns], *([name, *row] for name, row in zip(names, rows, strict=True))]
    return table(pictures(root, names), "".join(",".join(line) + "\n" for line in lines))
