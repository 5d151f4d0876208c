"""Rules for differentially private jobs in which each site sends one noisy sum of gradients in each round."""

from __future__ import annotations

import math
from collections.abc import Sequence

from fedward_autoconfig.spec.draft import Draft
from fedward_protocol.plan import DifferentialPrivacy
from fedward_protocol.privacy.gaussian import gaussian_mu

_MIN_WEIGHT_CAP = 1024


def signal_to_noise(draft: Draft, samples: Sequence[int], rounds: int, exponent: float | None = None) -> float:
    """Return the signal-to-noise ratio of the patients' summed gradients, if one round spent the whole privacy budget.

    Args:
        draft: A job with differential privacy.
        samples: The number of training patients at each site.
        rounds: The number of rounds to assume if the job has no `rounds.count`.
        exponent: The power of its patients by which a site counts; None for the job's own.
    """
    private = DifferentialPrivacy.model_validate(draft.get("training.differentialPrivacy"))
    parts = max(1, len(samples) - private.shared_noise.colluding_sites) if private.shared_noise else 1
    if private.target_epsilon:
        mu = gaussian_mu(private.target_epsilon, private.delta)
    else:
        mu = math.sqrt(draft.get("rounds.count") or rounds) / (private.noise_multiplier or 1)
    if exponent is None:
        exponent = draft.get("aggregation.weightExponent")
    return mu * math.sqrt(parts) / noise_of_mean(samples, 1 if exponent is None else exponent)


def noise_of_mean(samples: Sequence[int], exponent: float) -> float:
    """Return the standard deviation of the hub's mean if each site adds noise of 1 to its sum over patients.

    A site divides that sum by its number in `samples`, and has this number to the power `exponent` as its weight.
    """
    weights = [math.pow(count, exponent) for count in samples]
    return math.hypot(*(weight / count for weight, count in zip(weights, samples, strict=True))) / sum(weights)


def choose_secure_sum(draft: Draft, samples: Sequence[int]) -> None:
    """Turn on secure aggregation if each site adds only a share of the privacy noise.

    Its ranges are then fixed. So also choose a `training.weightCap`, which sets their scale, well above the largest
    site's number of samples.
    """
    has_shared_noise = draft.get("training.differentialPrivacy.sharedNoise") is not None
    if has_shared_noise:
        draft.choose("aggregation.secure", True, "shared noise protects only the sum of the updates")
    if draft.get("aggregation.secure") and has_shared_noise:
        reason = "high enough to weight every site by all of its cases, even if its dataset grows"
        # The rounding of the sum grows with the weight that the cap allows, so an exponent must not raise it.
        exponent = max(1, draft.get("aggregation.weightExponent") or 1)
        least = round(_MIN_WEIGHT_CAP ** (1 / exponent))
        # A study's approval fixes the cap, and a power of two seldom changes with a few more cases.
        cap = 2 ** math.ceil(math.log2(max(least, 4 * max(samples))))
        draft.choose("training.weightCap", cap, reason)
