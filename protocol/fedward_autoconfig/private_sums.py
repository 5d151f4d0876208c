"""Rules for differentially private jobs in which each site sends one noisy sum of gradients in each round."""

from __future__ import annotations

import math
from collections.abc import Sequence

from fedward_autoconfig.draft import Draft
from fedward_protocol.plan import DifferentialPrivacy
from fedward_protocol.privacy.gaussian import gaussian_mu

_LEAST_WEIGHT_CAP = 1024


def signal_to_noise(draft: Draft, samples: Sequence[int], rounds: int) -> float:
    """Return the signal-to-noise ratio of the patients' summed gradients, if one round spent the whole privacy budget.

    Args:
        draft: A job with differential privacy.
        samples: The number of training patients at each site.
        rounds: The number of rounds to assume if the job has no `rounds.count`.
    """
    private = DifferentialPrivacy.model_validate(draft.get("training.differentialPrivacy"))
    noisy_sites: float = len(samples)
    if private.shared_noise:
        noisy_sites /= max(1, len(samples) - private.shared_noise.colluding_sites)
    if private.target_epsilon:
        mu = gaussian_mu(private.target_epsilon, private.delta)
    else:
        mu = math.sqrt(draft.get("rounds.count") or rounds) / (private.noise_multiplier or 1)
    return sum(samples) * mu / math.sqrt(noisy_sites)


def choose_secure_sum(draft: Draft, samples: Sequence[int]) -> None:
    """Turn on secure aggregation if each site adds only a share of the privacy noise.

    For any job with secure aggregation, also choose a `training.weightCap` well above the largest site's number of
    samples.
    """
    if draft.get("training.differentialPrivacy.sharedNoise") is not None:
        draft.choose("aggregation.secure", True, "shared noise protects only the sum of the updates")
    if draft.get("aggregation.secure"):
        reason = "every site counts with all its cases, also if they become more"
        draft.choose("training.weightCap", max(_LEAST_WEIGHT_CAP, 4 * max(samples)), reason)
