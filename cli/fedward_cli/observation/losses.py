"""The privacy losses that `result.json` records of a run."""

from __future__ import annotations

from collections.abc import Sequence

from fedward_cli.records import PrivacyLoss
from fedward_cli.records.files import LARGEST
from fedward_cli.records.rounds import Release
from fedward_protocol.plan import Plan
from fedward_protocol.privacy.loss import Loss, held_out_loss, loss_of_updates, training_loss


def of_patients(plan: Plan, training_patients: int, image: str | None = None) -> PrivacyLoss | None:
    """Return the (ε, δ) that a job costs one training patient.

    Return None if training adds no noise, or if the job runs the researcher's own code, whose noise cannot be verified.
    """
    return None if plan.model.runs_foreign_code(image) else _record(training_loss(plan, training_patients))


def of_scores(plan: Plan) -> PrivacyLoss | None:
    return _record(held_out_loss(plan))


def of_updates(releases: Sequence[Release]) -> PrivacyLoss | None:
    """Return the total privacy loss of a site's updates; None unless its gateway gave a guarantee for each update."""
    return _record(loss_of_updates([(each.epsilon, each.delta) for each in releases]))


def _finite(epsilon: float | None) -> float | None:
    return epsilon if epsilon is not None and epsilon <= LARGEST else None


def _record(loss: Loss | None) -> PrivacyLoss | None:
    if loss is None:
        return None
    return PrivacyLoss(epsilon=_finite(loss.epsilon), delta=loss.delta, epsilon_of_change=_finite(loss.of_change))
