"""Single slices of a CT in Hounsfield units. The second axis points to the front."""

import json

import nibabel
import numpy as np

X, Y = np.ogrid[:96, :96]
RAS = np.diag([2.0, 2.0, 1.0, 1.0])


def disc(x, y, radius):
    return np.hypot(X - x, Y - y) < radius


def head(x=48, y=48, radius=32):
    tissues = np.select([disc(x, y, radius), disc(x, y, radius + 4)], [35, 1200], -1000)
    return tissues + np.random.default_rng(round(100 * radius)).normal(0, 1, tissues.shape) * (tissues != 35)


def save_slice(path, values, *, is_lps=False):
    """Store a slice on RAS axes, or on those of DICOM."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if is_lps:
        image = nibabel.Nifti1Image(values[::-1, ::-1].astype(np.int16), RAS * [-1, -1, 1, 1])
    else:
        image = nibabel.Nifti1Image(values.astype(np.int16), RAS)
    nibabel.save(image, f"{path}.nii")


def declare_ct(root):
    (root / "dataset.json").write_text(json.dumps({"channel_names": {"0": "CT"}}))
