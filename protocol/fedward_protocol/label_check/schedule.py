"""Decide whether and in which rounds the sites compare their labels with the model's predictions.

This module also tells whether a job adds privacy noise, which exact results of that comparison would undermine.
"""

from __future__ import annotations

from collections.abc import Iterable

from fedward_protocol.plan import Filter, GaussianNoise, Plan, SparseVector

_EARLIEST_COMPLETE = 6
"""The earliest target round for comparing all labels with the model. An earlier model has learnt too little."""
_LATEST_SAMPLE = 20
_LATEST_COMPLETE = 50
"""The round by which all cases should be checked, because a long training learns wrong labels by heart."""
_USUAL_STEPS = 250
"""The local steps per round for which the round limits of label checks are set. Longer rounds lower these limits."""
_USUAL_EPOCHS = 8
"""The same for a job that counts in epochs."""


def is_private(plan: Plan, required_filters: Iterable[Filter] = ()) -> bool:
    """Return whether the job adds noise to a site's updates or scores.

    Exact figures about labels would undermine that.
    """
    filters = (*plan.privacy.filters, *required_filters)
    has_noisy_filter = any(isinstance(each, GaussianNoise | SparseVector) for each in filters)
    return has_noisy_filter or plan.training.differential_privacy is not None or plan.evaluation.noise is not None


def checks_labels(plan: Plan) -> bool:
    """Return whether a built-in task compares the sites' labels with the model's predictions.

    All do, except a DINOv2Probe on volumes, for which the comparison would take longer than the training. Nor does a
    job that only tests, because a test is biased once its labels were revised wherever the model disagrees.
    """
    if plan.only_tests:
        return False
    return not plan.model.network_row.is_probe or len(plan.training.patch) == 2


def early_sample(plan: Plan) -> int:
    """Return the number of a site's cases in the early label check, unless its `minCases` calls for more."""
    images, volumes = plan.model.network_row.early_label_check
    return images if len(plan.training.patch) == 2 else volumes


def sample_round(plan: Plan) -> int:
    """Return the round whose model is used for an early label check on a sample of each site's cases.

    The hub has the result a round later. With `evaluation.labelCheckCases`, no check precedes that of `complete_round`.
    """
    if plan.evaluation.label_check_cases:
        return complete_round(plan)
    return _validated_by(plan, min(plan.rounds.count // 3 - 1, _in_own_rounds(plan, _LATEST_SAMPLE)))


def complete_round(plan: Plan) -> int:
    """Return the round whose model is used to check the labels of all cases, or `evaluation.labelCheckCases`."""
    return _validated_by(
        plan, min(max(plan.rounds.count // 2, _EARLIEST_COMPLETE), _in_own_rounds(plan, _LATEST_COMPLETE))
    )


def _in_own_rounds(plan: Plan, usual_rounds: int) -> int:
    if plan.training.local_steps:
        return usual_rounds * _USUAL_STEPS // max(plan.training.local_steps, _USUAL_STEPS)
    return usual_rounds * _USUAL_EPOCHS // max(plan.training.local_epochs, _USUAL_EPOCHS)


def _validated_by(plan: Plan, latest: int) -> int:
    """Return the last round up to `latest` after which the model is validated, or else the first such round.

    For a job that adds privacy noise, the result is always its final round.
    """
    if is_private(plan):  # noise slows the learning, and no early result could leave
        return plan.rounds.count
    every = plan.evaluation.every
    return min(max(every, latest - latest % every), plan.rounds.count)
