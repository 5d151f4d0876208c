"""How many rounds a linear head without noise needs. Its middle penalty is final if no validation score selects one."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from fedward_protocol.classifier import middle_stage, rounds_per_penalty
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import Plan

ROUNDS_PER_PENALTY = 20
"""The rounds that a penalty needs if the fit continues from that of a stronger one."""
ROUNDS_TO_CONVERGE = 60
"""The rounds in which a linear head converges from zero. The biases of rare classes are the last to settle."""


def needed_per_penalty(penalties: Sequence[float]) -> int:
    """Return the rounds that each of these penalties should get."""
    return max(ROUNDS_PER_PENALTY, math.ceil(ROUNDS_TO_CONVERGE / middle_stage(len(penalties))))


def is_cut_short(rounds: int | None, penalties: Sequence[float] | None) -> bool:
    """Return whether these rounds end the fit of a linear head before it converges."""
    if not (penalties and rounds):
        return False
    return middle_stage(len(penalties)) * rounds_per_penalty(rounds, penalties) < ROUNDS_TO_CONVERGE


def short_fit_warning(plan: Plan) -> Iterator[Finding]:
    """Yield a warning if a plan has too few rounds for its linear head."""
    penalties = plan.training.penalties or ()
    if is_cut_short(plan.rounds.count, penalties):
        statement = f"the linear head may not converge in {plan.rounds.count} rounds, so its decisions can be far off"
        yield doubt(statement, f"set rounds.count to {needed_per_penalty(penalties) * len(penalties)}")
