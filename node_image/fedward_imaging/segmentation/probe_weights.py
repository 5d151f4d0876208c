"""Find the weights file of the frozen DINOv2 backbone on which a DINOv2Probe, a linear head, segments.

A bundle has its own copy of that file, so that prediction needs no download.
"""

from __future__ import annotations

from pathlib import Path

from fedward_imaging.training.pretrained import find_copy
from fedward_protocol.pretrained import DINOV2_SMALL

BACKBONE = "dinov2-small.safetensors"
"""The file name of the backbone's copy, which lies beside the bundle's own weights."""


def find_backbone(model: Path | None = None) -> Path:
    """Return the file of the pretrained DINOv2 backbone: its copy beside the weights `model`, or else the original.

    Raises:
        RefusedError: neither is available.
    """
    return find_copy(DINOV2_SMALL, BACKBONE, model)
