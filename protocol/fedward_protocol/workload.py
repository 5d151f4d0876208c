"""Count the cases that a site scores in a job of a built-in task.

The estimate multiplies these counts by assumed speeds, and the aggregator by measured ones.
"""

from __future__ import annotations

from dataclasses import dataclass

from fedward_protocol.label_check.schedule import checks_labels, complete_round, early_sample, sample_round
from fedward_protocol.plan import Plan


@dataclass(frozen=True, slots=True)
class CaseCounts:
    """A site's cases by split. `sampled` are the validation cases on which the rounds' models are compared."""

    training: int
    validation: int
    sampled: int
    test: int

    @property
    def total(self) -> int:
        return self.training + self.validation + self.test


def validations_after(plan: Plan, model_round: int) -> int:
    """Return how many models of later rounds than `model_round` are validated."""
    last = plan.rounds.count
    periodic = range(0, last, plan.evaluation.every)
    special = {0, 1, last}
    # Counted without a loop, because the aggregator does this for every status that it sends.
    first_ordinary = max(model_round, 1) // periodic.step + 1
    count = len(periodic[first_ordinary:])
    return count + sum(model_round < number <= last and plan.validates(number) for number in special)


def finally_validated(plan: Plan, cases: CaseCounts) -> int:
    """Return the cases that a site predicts for the final model's validation, after its sample."""
    return cases.validation * _ablations(plan) + cases.validation - cases.sampled


def tested(plan: Plan, cases: CaseCounts) -> int:
    """Return the cases that a site predicts for one model's test."""
    return cases.test * (1 + _ablations(plan))


def label_checks(plan: Plan, cases: CaseCounts) -> dict[int, int]:
    """Return the cases of each label check, by the round of the model that it uses."""
    if not checks_labels(plan):
        return {}
    checks = {sample_round(plan): min(cases.total, early_sample(plan))}
    checks[complete_round(plan)] = min(cases.total, plan.evaluation.label_check_cases or cases.total)
    return checks


def mirror_passes(*, in_network: bool, in_prediction: bool) -> int:
    """Return how many times scoring passes a window through the network. Each kind of mirroring doubles that."""
    passes = 2 if in_network else 1
    return 2 * passes if in_prediction else passes


def scoring_passes(plan: Plan) -> int:
    """Return how many times a plan's validation and test predict each window. The label check does so once."""
    network = plan.model.network
    return mirror_passes(
        in_network=network is not None and network.args.get("mirror_axis") is not None,
        in_prediction=bool(plan.training.mirror_prediction and plan.training.mirror),
    )


def _ablations(plan: Plan) -> int:
    """Return how many more times the final model predicts a case, each time without one of its channels."""
    channels = len(plan.data.modalities)
    return channels if plan.training.channel_dropout and channels > 1 and plan.evaluation.noise is None else 0
