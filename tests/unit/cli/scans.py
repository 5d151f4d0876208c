"""Tiny CT datasets in nnU-Net's layout."""

import json
import zlib

import nibabel
import numpy as np

LABELS = {"spleen": 3, "liver": 7}
NAMES = ("ada", "bob", "cyd", "dan", "eve")


def write_site(folder, names=NAMES, spacing=(1, 1, 1), encoding="utf-8"):
    """Write a site whose cases have a dark spleen and a bright liver; return its option for `fedward run`."""
    labels = np.zeros((16, 16, 16), np.uint8)
    labels[2:6, 5:9, 5:9] = LABELS["spleen"]
    labels[8:14, 4:12, 4:12] = LABELS["liver"]
    for name in names:
        image = np.random.default_rng(zlib.crc32(f"{folder.name}/{name}".encode())).normal(40, 10, labels.shape)
        image += 200 * (labels == LABELS["liver"]) - 100 * (labels == LABELS["spleen"])
        image[:, :2] = image[:, -2:] = -1000
        for path, values in ((f"imagesTr/{name}_0000", image.astype(np.int16)), (f"labelsTr/{name}", labels)):
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            nibabel.save(nibabel.Nifti1Image(values, np.diag([*spacing, 1.0])), folder / f"{path}.nii.gz")
    description = {"channel_names": {"0": "CT"}, "labels": {"background": 0, **LABELS}, "file_ending": ".nii.gz"}
    (folder / "dataset.json").write_text(json.dumps(description), encoding=encoding)
    return f"--site={folder.name}={folder}"
