"""Random cases of BraTS' size with the settings of full effort, for benchmarks of speed."""

from __future__ import annotations

from typing import Any

import numpy as np
import torch

from fedward_protocol.plan import Plan

SHAPE = (140, 171, 137)
"""The shape of a typical scan without its empty margin."""
CHANNELS = 4


def full_plan(side: int = 128) -> Plan:
    network = {"kernel_size": [3] * 5, "strides": [1, 2, 2, 2, 2], "upsample_kernel_size": [2] * 4}
    changes = {"probability": 0.2, "rotation": 30, "scaling": 0.3, "gamma": 0.3, "noise": 0.1, "intensity": 0.1}
    return Plan.model_validate(
        {
            "federation": "fedward.bench",
            "job": {"name": "bench", "namespace": "bench", "uid": "0123456789"},
            "sites": ["north"],
            "model": {"network": {"name": "DynUNet", "args": network}},
            "data": {"dataset": "brats"},
            "training": {"patch": [side] * 3, "batchSize": 2, "augmentation": changes, "foregroundFraction": 0.33},
            "rounds": {"count": 1, "quorum": 1, "deadlineS": 60, "graceS": 0},
        }
    )


def prepared_case() -> dict[str, Any]:
    """Return a case with three nested regions, as `fedward_imaging.segmentation.cases.Item` does."""
    distance = np.linalg.norm(np.indices(SHAPE) - 70, axis=0)
    label = np.select([distance < 12, distance < 18, distance < 30], [3, 2, 1], 0).astype(np.uint8)
    return {
        "image": torch.randn(CHANNELS, *SHAPE, generator=torch.Generator().manual_seed(0)),
        "label": torch.from_numpy(label)[None],
        "parts": torch.ones(4, 3, dtype=torch.uint8).tril(-1),
        "indices": [torch.from_numpy(np.flatnonzero(label == part)[::10]) for part in range(4)],
        "spacing": [1.0, 1.0, 1.0],
    }
