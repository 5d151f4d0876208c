"""Summarise a job's limits and privacy settings for the audit log, which does not contain the plan."""

from __future__ import annotations

from pydantic import JsonValue

from fedward_node.gateway.limits.quota import most_updates, most_validations
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.privacy.loss import DEFAULT_DELTA, training_loss


def terms_of(token: JobToken, plan: Plan) -> dict[str, JsonValue]:
    """Return a job's limits, quorum and privacy settings as audit fields, which `fedward audit export` reads."""
    trains = not plan.is_external(token.site)
    loss = training_loss(plan) if trains else None
    return {
        "built_in": plan.model.is_built_in,
        "most_updates": most_updates(plan) if trains and plan.rounds.count else 0,
        "most_validations": most_validations(plan) if trains else 0,
        "sites": len(plan.training_sites),
        "quorum": plan.rounds.quorum,
        "initial": plan.model.initial,
        "min_cases": token.min_cases,
        "epsilon_of_change": loss.of_change if loss else None,
        "same_patients": list(token.same_patients),
        "spent_delta": token.budget.delta if token.budget else DEFAULT_DELTA,
    }
