"""Build a CT of a body in air, and a plan that segments its slices."""

import numpy as np
from tests.unit.node.trainer import brats_folders as folders


def slice_plan(patch=(32, 32, 1), **training):
    return folders.a_plan(
        model={"network": {"name": "MobileNetUNet"}},
        data={"dataset": "organs", "modalities": ["CT"], "regions": {"liver": ["liver"]}},
        training={"patch": patch} | training,
    )


def body_in_air(slices=6):
    """Return a CT whose body needs two windows along the first axis and one along the second, in up to two slices."""
    image = np.full((96, 64, slices), -1000, np.float32)
    body = image[9:85, 15:55, slices // 2 :][..., :2]
    body[:] = np.random.default_rng(0).normal(0, 300, body.shape)
    return image
