"""Which models the sites compare with their labels, and whether a result may leave them."""

from __future__ import annotations

from collections.abc import Iterable

from fedward_protocol.plan import Filter, GaussianNoise, Plan, SparseVector

_EARLIEST_COMPLETE = 6
"""Halfway through a shorter job, the model has learnt too little."""
_LATEST_SAMPLE = 20
_LATEST_COMPLETE = 50
"""A long training learns wrong labels by heart, so its checks take place no later than these rounds."""
_USUAL_STEPS = 250
"""Longer rounds count as several."""


def is_private(plan: Plan, required_filters: Iterable[Filter] = ()) -> bool:
    """Return whether any noise protects a site in this job. Exact figures about its labels would get around it."""
    filters = (*plan.privacy.filters, *required_filters)
    has_noisy_filter = any(isinstance(each, GaussianNoise | SparseVector) for each in filters)
    return has_noisy_filter or plan.training.differential_privacy is not None or plan.evaluation.noise is not None


def checks_labels(plan: Plan) -> bool:
    """Return whether a built-in task checks labels. A probe's pass over whole volumes would outlast its training."""
    return not plan.model.is_probe or len(plan.training.patch) == 2


def sample_round(plan: Plan) -> int:
    """Return the round whose model is compared with a sample of the cases. The hub has the result a round later."""
    return _validated_by(plan, min(plan.rounds.count // 3 - 1, _in_own_rounds(plan, _LATEST_SAMPLE)))


def complete_round(plan: Plan) -> int:
    """Return the round whose model is compared with all cases."""
    return _validated_by(
        plan, min(max(plan.rounds.count // 2, _EARLIEST_COMPLETE), _in_own_rounds(plan, _LATEST_COMPLETE))
    )


def _in_own_rounds(plan: Plan, usual_rounds: int) -> int:
    return usual_rounds * _USUAL_STEPS // max(plan.training.local_steps or 0, _USUAL_STEPS)


def _validated_by(plan: Plan, latest: int) -> int:
    """Return the last round up to `latest` whose model is trained and validated, or else the first after it."""
    if is_private(plan):  # noise slows the learning, and no early result could leave
        return plan.rounds.count
    every = plan.evaluation.every
    return min(max(every, latest - latest % every), plan.rounds.count)
