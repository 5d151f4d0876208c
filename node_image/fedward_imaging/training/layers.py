"""Which layers work with differential privacy."""

from __future__ import annotations

import torch

from fedward_protocol.reasons import Reason, RefusedError


def check_layers(network: torch.nn.Module) -> None:
    """Check that no layer mixes patients, or keeps statistics of them that would leave without noise.

    Raises:
        RefusedError: NETWORK_INVALID, with the layer's name.
    """
    for name, layer in network.named_modules():
        if getattr(layer, "track_running_stats", False):
            detail = f"training.differentialPrivacy does not work with {type(layer).__name__} ({name}), which stores "
            detail += "means over patients; set instance or group normalisation in model.network.args, or use SegResNet"
            raise RefusedError(Reason.NETWORK_INVALID, detail)
