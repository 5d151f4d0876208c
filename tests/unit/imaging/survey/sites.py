"""Write small CT datasets."""

import json
import zlib

import nibabel
import numpy as np

NAMES = tuple(f"case_{number}" for number in range(6))


def liver(tumour=2):
    mask = np.zeros((16, 16, 16), np.uint8)
    mask[3:13, 3:13, 3:13] = 1
    mask[6:10, 6:10, 6:10] = tumour
    return mask


def ct(name, mask):
    """Return air, tissue of 40 HU and labels of 140 HU, with noise of 10 HU that depends on the name."""
    image = np.random.default_rng(zlib.crc32(name.encode())).normal(40, 10, mask.shape) + 100 * (mask > 0)
    image[:, :2] = -1000
    return image.astype(np.float32)


def save(path, values, spacing=(1, 1, 1)):
    path.parent.mkdir(parents=True, exist_ok=True)
    nibabel.save(nibabel.Nifti1Image(values, np.diag([*spacing, 1.0])), path)


def describe(root, **fields):
    path = root / "dataset.json"
    path.write_text(json.dumps((json.loads(path.read_text()) if path.exists() else {}) | fields))


def site(root, names=NAMES, mask=None, spacing=(1, 1, 1), change=lambda image: image, channel="CT", **fields):
    """Write or add cases in nnU-Net's layout."""
    mask = liver() if mask is None else mask
    for name in names:
        save(root / f"imagesTr/{name}_0000.nii.gz", change(ct(name, mask)), spacing)
        save(root / f"labelsTr/{name}.nii.gz", mask, spacing)
    describe(root, **{"channel_names": {0: channel}, "labels": {"liver": 1, "tumour": 2}, **fields})
    return root


def masks(root, organs=None):
    for name in NAMES:
        save(root / name / "ct.nii.gz", ct(name, liver()))
        for organ, mask in (organs or {"liver": liver() == 1, "cyst": liver() == 2}).items():
            save(root / name / f"segmentations/{organ}.nii.gz", mask.astype(np.uint8))
    return root


def brats(root, enhancing=3, separator="-"):
    mask = liver()
    mask[7:9, 7:9, 7:9] = enhancing
    for name in NAMES:
        save(root / name / f"{name}{separator}seg.nii.gz", mask)
        for channel in ("t1c", "t1n", "t2w", "t2f"):
            save(root / name / f"{name}{separator}{channel}.nii.gz", ct(name + channel, mask) + 1000)
    return root


def ball(case):
    centre = np.random.default_rng(int(case)).uniform((6, 8, 15), (18, 18, 18))
    distances = np.linalg.norm(np.indices((24, 24, 24)).T - centre, axis=-1).T
    return (distances < 5.5).astype(np.uint8)
