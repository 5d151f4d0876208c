"""Predict the rest of a job from the times of its rounds and of its last validation."""

from __future__ import annotations

from statistics import median_low

from fedward_protocol.workload import (
    CaseCounts,
    finally_validated,
    label_checks,
    scoring_passes,
    tested,
    validations_after,
)
from fedward_server.state import JobState, TimedValidation


def rounds_left_s(state: JobState) -> float:
    """Return the seconds of the open round and the later ones, without their scoring. A round must have ended."""
    rounds = max(0, state.last_round - _closed_rounds(state))
    if state.plan.evaluation.train_alone:
        rounds += state.last_round
    # A median, so that one round which has waited for an outage or in a queue does not set the pace.
    return rounds * median_low(each.seconds - each.scoring_s for each in state.recent_rounds)


def scoring_left_s(state: JobState) -> float | None:
    """Return the seconds of the validations, label checks and the test to come; None until a validation is timed."""
    timed = state.timed_validation
    cases = _case_counts(state, timed) if timed else None
    if timed is None or cases is None:
        return None
    plan = state.plan
    # In scored cases, because the label check does not predict mirror images.
    checks = {number: count / scoring_passes(plan) for number, count in label_checks(plan, cases).items()}
    case_s = timed.seconds / (cases.sampled + checks.get(timed.model_round, 0))

    closed = _closed_rounds(state)
    validations = validations_after(plan, closed - 1) if closed < state.last_round else 1
    left: float = validations * cases.sampled + finally_validated(plan, cases) + tested(plan, cases)
    left += sum(count for number, count in checks.items() if number >= closed)
    if plan.evaluation.train_alone:
        left += plan.validations * cases.sampled + tested(plan, cases)
    return left * case_s


def _closed_rounds(state: JobState) -> int:
    return state.latest.round if state.latest else 0


def _case_counts(state: JobState, timed: TimedValidation) -> CaseCounts | None:
    """Return the cases of the site whose validation was timed. The plan's shares stand in for withheld counts."""
    reported = state.sites[timed.site].cases
    data = state.plan.data
    training_share = 1 - data.validation_fraction - data.test_share
    if reported is None or training_share <= 0:
        return None
    validation = reported.validation or round(reported.training * data.validation_fraction / training_share)
    if not validation:
        return None
    sampled = min(timed.cases or validation, validation) if state.plan.compares_on_samples else validation
    test = round((reported.training + validation) * data.test_share / (1 - data.test_share))
    return CaseCounts(reported.training, validation, sampled, test)
