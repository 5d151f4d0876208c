"""Apply a network to a scan."""

from __future__ import annotations

from typing import Any

import torch
from monai.inferers import SlidingWindowInferer

from fedward_imaging.datasets.layouts import region_names
from fedward_imaging.segmentation.preprocessing import OVERLAP
from fedward_protocol.plan import Plan

_STITCHED_ON_GPU = 2**29
"""Logits; larger predictions are put together in main memory."""


def predict(network: torch.nn.Module, image: torch.Tensor, plan: Plan) -> Any:
    """Return where each region's probability is above one half (regions, X, Y, Z), for an image (channels, X, Y, Z)."""
    network.eval()
    device = next(network.parameters()).device
    on_gpu = _STITCHED_ON_GPU // len(region_names(plan.data))
    infer = SlidingWindowInferer(plan.training.patch, overlap=OVERLAP, mode="gaussian", cpu_thresh=on_gpu)
    with torch.inference_mode(), torch.autocast(device.type, enabled=plan.training.amp and device.type == "cuda"):
        return (infer(image[None].to(device), network)[0] > 0).cpu().numpy()
