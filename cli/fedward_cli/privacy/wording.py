"""The phrases for privacy losses and secure aggregation that all pages share."""

from __future__ import annotations

from collections.abc import Sequence

from fedward_operator.hub.masking import Unmasked
from fedward_protocol.plan import Plan
from fedward_protocol.privacy.loss import DEFAULT_DELTA, MEANINGFUL_DELTA, MEANINGFUL_EPSILON, Loss

WHOLE_SITE = "the whole dataset"


def shown(loss: Loss) -> str:
    """Format a privacy loss as its ε and δ, such as "ε = 3, δ = 1e-05"."""
    if loss.epsilon is None:
        return f"an unknown ε, δ = {loss.delta:g}"
    return f"ε {'≈' if loss.is_estimate else '='} {loss.epsilon:.3g}, δ = {loss.delta:g}"


def change_of(loss: Loss) -> str:
    """Format the ε that applies if a patient's data change, such as "6 for a changed diagnosis"."""
    return f"{'more' if loss.of_change is None else f'{loss.of_change:.3g}'} for a changed diagnosis"


def flaw_of(loss: Loss) -> str | None:
    """Return why a privacy loss gives no meaningful guarantee, or None if it does."""
    if loss.is_meaningful:
        return None
    if loss.epsilon is None:
        return "its ε is not known here, and may be in the hundreds; a job can fix it with targetEpsilon"
    if not loss.has_large_delta:
        return f"ε is too large to protect anyone ({shown(loss)}; the limit is {MEANINGFUL_EPSILON:g})"
    text = f"ε = {loss.epsilon:.3g} rests on δ = {loss.delta:g}, which is above {MEANINGFUL_DELTA:g}"
    if loss.at_default_delta is not None:
        text += f"; at δ = {DEFAULT_DELTA:g}, ε is {loss.at_default_delta:.3g}"
    return text


def collusion(sites: int) -> str:
    """Return a phrase such as "at most 2 other sites collude with the hub".

    If the sites each add only a share of the privacy noise, their ε holds under this condition.
    """
    others = "one other site colludes" if sites == 1 else f"{sites} other sites collude"
    return f"at most {others} with the hub"


def summed_sites(quorum: int, sites: int) -> str:
    """Return a phrase for the fewest sites whose masked updates the hub can sum and read, such as "all 4 sites"."""
    return f"all {sites} sites" if quorum >= sites else f"as few as {quorum} of the {sites} sites"


def joined(parts: Sequence[str]) -> str:
    """Join phrases as in "a, b and c"."""
    return f"{', '.join(parts[:-1])} and {parts[-1]}" if len(parts) > 1 else "".join(parts)


def masking_state(plan: Plan, unmasked: Unmasked | None) -> str:
    """Say whether a job's updates are masked, and what that demands of the sites or why they are not."""
    if not plan.aggregation.is_secure:
        return f"off, because {unmasked.cause}" if unmasked else "off"
    sites = f"{plan.rounds.quorum} of the {len(plan.training_sites)} training sites"
    state = f"on, so a round waits until {sites} are connected at the same time"
    if plan.training.weight_cap is None:
        state += f"; for the sake of version 0.12, no site counts for more than {plan.weight_cap:,} training cases"
    return state
