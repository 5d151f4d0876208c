"""Write small datasets file by file."""

import json

import nibabel
import numpy as np
from PIL import Image

GRID = nibabel.affines.from_matvec(np.diag([2.0, 2, 3]), [-20, 10, 40])


def write(path, content, affine=GRID):
    path.parent.mkdir(parents=True, exist_ok=True)
    if path.suffix == ".json":
        path.write_text(json.dumps(content))
    elif path.suffix == ".nii":
        nibabel.save(nibabel.Nifti1Image(content, affine), path)
    elif path.suffix == ".png":
        Image.fromarray(content).save(path)
    else:
        path.write_text("\n".join(content) + "\n")


def scan_and_mask(seed, dimensions=2):
    """Return a noisy scan with a bright lesion that lies within the first 12 voxels of each axis."""
    random = np.random.default_rng(seed)
    mask = np.zeros((24, 24, 16)[:dimensions], np.uint8)
    mask[tuple(slice(start, start + 5) for start in random.integers(2, 8, dimensions))] = 1
    return random.uniform(20 + 80 * mask, 140 + 80 * mask).astype(np.uint8), mask


def write_pairs(root, scans="images/p{}.png", masks="masks/p{}.png", count=6, classes=(), **description):
    for number in range(count):
        scan, mask = scan_and_mask(number, 3 if scans.endswith(".nii") else 2)
        write(root / scans.format(number), scan)
        if masks:
            write(root / masks.format(number), mask)
    if classes:
        rows = [f"{scans.format(number)},{classes[number % len(classes)]}" for number in range(count)]
        write(root / "labels.csv", ["image,diagnosis", *rows])
    write(root / "dataset.json", {"oneCasePerPatient": True} | description)
    return root
