"""Store and read a network's "profiles": the buffers with the statistics behind `training.predictionChecks`.

One describes the training scans, and the other gives the limits beyond which a prediction is flagged.
"""

from __future__ import annotations

from collections.abc import Mapping

import torch

from fedward_imaging.arrays import Floats
from fedward_imaging.prediction_checks import limits, profile
from fedward_protocol.plan import Plan
from fedward_protocol.profiles import COVARIANCE_PROFILE_LENGTH, PROFILES, SCAN_PROFILE, VALIDATION_PROFILE


def add_profiles(network: torch.nn.Module, plan: Plan, regions: int = 0) -> None:
    """If the job has `training.predictionChecks`, add zeroed buffers for the statistics that these checks need."""
    if plan.training.prediction_checks:
        length = profile.LENGTH if plan.training.coarse_profile else COVARIANCE_PROFILE_LENGTH
        network.register_buffer(SCAN_PROFILE, torch.zeros(length))
        network.register_buffer(VALIDATION_PROFILE, torch.from_numpy(limits.first_rows(regions)))


def read_profiles(network: torch.nn.Module) -> dict[str, Floats]:
    """Return copies of a network's buffers with the statistics for prediction checks, by their names."""
    buffers = network.named_buffers(recurse=False)
    return {name: values.cpu().numpy().copy() for name, values in buffers if name in PROFILES}


def write_profiles(network: torch.nn.Module, profiles: Mapping[str, Floats]) -> None:
    """Overwrite a network's buffers with the statistics for prediction checks."""
    for name, values in profiles.items():
        network.get_buffer(name).copy_(torch.from_numpy(values))
