"""Describe in plain language what a gateway's `Allowance` lets leave."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from fedward_node.gateway.disclosure import PROGRESS_PER_SECOND, Allowance
from fedward_node.gateway.quota import planned_validations
from fedward_operator.api.policy import Exported, Privacy, SitePolicySpec
from fedward_protocol.plan import Exclude, Filter, GaussianNoise, NormClip, Percentile, Plan, SparseVector

_EXPORTS = {"casesPerSecond": "cases per second", "gpuUtilisation": "the GPU's load"}


@dataclass(frozen=True, slots=True)
class Leaving:
    """One kind of thing that leaves the hospital.

    Attributes:
        facts: the fields of audit records that hold it; none if it is not audited.
        most: how often it leaves in a job without interruptions; None if that is not fixed.
    """

    what: str
    how_often: str
    protection: str
    facts: tuple[str, ...] = ()
    most: int | None = None


def allowance_of(plan: Plan, site: str, policy: SitePolicySpec | None) -> Allowance:
    """Return what the gateway will enforce; without a policy, the job's own protection."""
    privacy = policy.privacy if policy else Privacy()
    return Allowance.of(
        plan,
        site,
        min_cases=privacy.min_cases,
        required_filters=privacy.required_filters,
        limits=privacy.evaluation,
        exports=(policy.export if policy else Exported()).metrics,
    )


def what_leaves(plan: Plan, allowance: Allowance, *, is_foreign: bool = False) -> Iterator[Leaving]:
    """Yield everything that leaves through the gateway, the most revealing first.

    With `is_foreign`, the researcher's code runs, so what the gateway cannot check is marked as that code's claim.
    """
    rounds = plan.rounds.count
    counted = "cases or patients, as the foreign code counts them" if is_foreign else "patients"
    groups = f"only for groups of {allowance.min_cases} or more {counted}" if allowance.min_cases > 1 else "none"
    if allowance.has_updates and rounds:
        each_round = f"each round, {_times(rounds)}"
        protection = _protection_of_updates(plan, allowance, is_foreign)
        yield Leaving("What the model has learnt here (the update)", each_round, protection, ("digest",), rounds)
        facts = ("samples", "steps", "loss")
        yield Leaving("Number of training cases and steps, mean training error", each_round, groups, facts, rounds)
    if allowance.has_updates:
        yield from _scores(allowance, "validation", planned_validations(plan), groups)
    if allowance.has_test:
        yield from _scores(allowance, "test", 1, groups)
        if allowance.has_gains and allowance.has_updates:
            what = "How much better the model is than one trained here alone"
            yield Leaving(what, "once", groups, ("gains",), 1)
    facts = ("training_cases", "validation_cases", "skipped_cases")
    yield Leaving("Numbers of training, validation and unreadable cases", "at each connection", groups, facts)
    exported = "".join(f", {_EXPORTS[name]}" for name in sorted(allowance.exports))
    how_often = f"up to {PROGRESS_PER_SECOND:g} times a second"
    yield Leaving(
        f"Progress, durations, error codes, your filters and spent ε{exported}",
        how_often,
        "no free text",
        ("seconds", "reason"),
    )


def _scores(allowance: Allowance, split: str, times: int, groups: str) -> Iterator[Leaving]:
    parts = {}
    if allowance.most_metrics:
        parts["metrics"] = f"up to {allowance.most_metrics} means"
    if allowance.most_metrics and allowance.has_moments:
        parts["moments"] = "sums for confidence intervals"
    # Segmentation sends none, but the gateway would let them pass.
    if allowance.most_classes:
        parts["histograms"] = "of a classifier, histograms"
    if parts:
        what = f"Scores on your {split} patients: {'; '.join(parts.values())}"
        yield Leaving(what, _times(times), groups, tuple(parts), times)


def _protection_of_updates(plan: Plan, allowance: Allowance, is_foreign: bool) -> str:
    parts = [_describe(rule) for rule in allowance.filters]
    if plan.training.differential_privacy:
        claim = "the foreign code claims to add noise for each patient"
        noise = "trained with noise that protects each patient"
        if plan.training.differential_privacy.shared_noise:
            noise = "trained with your part of the noise that protects each patient in the sum"
        parts.insert(0, claim if is_foreign else noise)
    parts.append("the hub sees only the sum of all sites" if allowance.is_masked else "the hub sees yours alone")
    if plan.model.local:
        parts.append("some layers stay here")
    return "; ".join(parts) if len(parts) > 1 or allowance.is_masked else f"none; {parts[0]}"


def _describe(rule: Filter) -> str:
    match rule:
        case NormClip():
            return f"its size is limited to {rule.max_norm:g}"
        case Percentile():
            return f"only the largest {rule.keep:.0%} leave"
        case GaussianNoise():
            return f"noise of {rule.multiplier:g} times its limited size is added"
        case SparseVector():
            return f"only {rule.keep:.0%} leave, with weak noise"
        case Exclude():
            return "some layers are removed"


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"
