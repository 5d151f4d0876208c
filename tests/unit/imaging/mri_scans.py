"""Build MRI scans with outlying intensities, and a plan for them."""

import numpy as np
from tests.unit.node.trainer import brats_folders as folders


def tissue(shape=(48, 44, 20)):
    return np.random.default_rng(0).uniform(20, 200, shape).astype(np.float32)


def spoilt(place, value, scan=None):
    scan = tissue() if scan is None else scan.copy()
    scan[place] = value
    return scan


def mri_plan(axes=3, **training):
    return folders.a_plan(
        data={"dataset": "organs", "modalities": ["T1"], "regions": {"lesion": ["lesion"]}},
        training={"patch": [16] * axes, "normalization": [{"method": "zscore"}]} | training,
    )
