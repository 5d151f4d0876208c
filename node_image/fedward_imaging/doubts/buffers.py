"""The tensors of `training.predictionChecks` in a network."""

from __future__ import annotations

from collections.abc import Mapping

import torch

from fedward_imaging.doubts import limits, profile
from fedward_imaging.doubts.pooling import Floats
from fedward_protocol.plan import Plan
from fedward_protocol.profiles import COVARIANCE_PROFILE_LENGTH, PROFILES, SCAN_PROFILE, VALIDATION_PROFILE


def add_profiles(network: torch.nn.Module, plan: Plan, regions: int = 0) -> None:
    """Give a new network empty profiles, if its job has them."""
    if plan.training.prediction_checks:
        length = profile.LENGTH if plan.training.coarse_profile else COVARIANCE_PROFILE_LENGTH
        network.register_buffer(SCAN_PROFILE, torch.zeros(length))
        network.register_buffer(VALIDATION_PROFILE, torch.from_numpy(limits.first_rows(regions)))


def read_profiles(network: torch.nn.Module) -> dict[str, Floats]:
    """Return copies of the profiles that a network has, by their names."""
    buffers = network.named_buffers(recurse=False)
    return {name: values.cpu().numpy().copy() for name, values in buffers if name in PROFILES}


def write_profiles(network: torch.nn.Module, profiles: Mapping[str, Floats]) -> None:
    """Replace the profiles of a network."""
    for name, values in profiles.items():
        network.get_buffer(name).copy_(torch.from_numpy(values))
