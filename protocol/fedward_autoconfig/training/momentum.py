"""The momentum at the server (Hsu et al., 2019), for the networks of both tasks."""

from __future__ import annotations

from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.training.methods import wants_plain_mean

MOMENTUM_ROUNDS = 15
"""In fewer rounds, momentum at the server has no time to settle."""
MOMENTUM_REASON = "averaging shortens the progress of a round; momentum makes up for it"
_MOST_MOMENTUM = 0.6


def server_momentum(draft: Draft, samples: list[int], steps: list[int], rounds: int) -> float:
    """Return the momentum of FedAvgM, given each site's cases and steps in a round; 0 if the job should have none.

    Averaging advances the model by the mean of the sites' steps, whereas training on the pooled data would advance it
    by their sum. A momentum of β makes up for that, because it lengthens the advance by 1 / (1 - β).
    """
    if draft.has_noise or wants_plain_mean(draft) or rounds < MOMENTUM_ROUNDS:
        return 0
    mean_steps = sum(count * own for count, own in zip(samples, steps, strict=True)) / sum(samples)
    return round(min(1 - mean_steps / sum(steps), _MOST_MOMENTUM), 1)
