"""Add noise to the evaluation scores of a differentially private job, so that its ε also covers held-out patients."""

from __future__ import annotations

import math

from fedward_autoconfig.spec.draft import Draft
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import Data, DifferentialPrivacy, Plan, ScoreNoise, Training, metric_name
from fedward_protocol.plan.evaluation import MOST_SCORE_DELTA, SCORE_EPSILONS
from fedward_protocol.privacy.gaussian import gaussian_epsilon
from fedward_protocol.privacy.score_noise import can_have_noise
from fedward_protocol.tasks import BuiltInTask


def choose_score_noise(draft: Draft, task: BuiltInTask, patients: int) -> None:
    """Choose the noise on a differentially private job's scores, `evaluation.noise`, and how often it validates.

    The number of rounds must already be chosen.

    Args:
        patients: The number of training patients at the largest site.
    """
    if draft.is_private and _can_add_noise(draft, task):
        private = DifferentialPrivacy.model_validate(draft.get("training.differentialPrivacy"))
        delta = min(private.delta, MOST_SCORE_DELTA)
        epsilon = private.target_epsilon or gaussian_epsilon(_least_mu(draft, task, patients), delta)
        if private.target_epsilon is None:
            epsilon = math.floor(100 * epsilon) / 100
        noise = ScoreNoise(epsilon=min(max(epsilon, SCORE_EPSILONS[0]), SCORE_EPSILONS[1]), delta=delta)
        reason = "held-out patients are not used for training, so the same ε can also cover their scores"
        draft.choose("evaluation.noise", noise.model_dump(), reason)
    if draft.get("evaluation.noise") is not None and draft.get("rounds.patience") is None:
        reason = "each extra validation would make all validation scores noisier"
        if draft.get("data.validationFraction") == 0:
            reason = "the job holds out no validation patients, so it does not compare checkpoints"
        draft.choose("evaluation.every", max(1, draft.get("rounds.count")), reason)


def exact_scores_warning(plan: Plan) -> Finding | None:
    """Return a warning if a differentially private job has a metric that cannot take noise, or else None."""
    task = plan.model.built_in_task
    if task is None or plan.training.differential_privacy is None or plan.evaluation.noise:
        return None
    metric = plan.evaluation.metric or task.default_metric
    if can_have_noise(task, metric, tuple(plan.data.regions or ())):
        return None
    return doubt(
        "the scores leave the sites without noise, so the job's ε does not cover them, because no noise can be added "
        f"to {metric}",
        f"set evaluation.metric to {task.default_metric}",
    )


def _can_add_noise(draft: Draft, task: BuiltInTask) -> bool:
    """Return whether the job has a trained model, and a metric that can take noise."""
    metric = metric_name(draft.get("evaluation.metric") or task.default_metric)
    regions = tuple(Data.model_validate(draft.get("data")).regions or ())
    is_trained = bool(draft.get("rounds.count") or draft.get("model.initial"))
    return is_trained and can_have_noise(task, metric, regions)


def _least_mu(draft: Draft, task: BuiltInTask, patients: int) -> float:
    """Estimate the Gaussian-DP μ of training with a fixed noise multiplier at the largest site, where μ is smallest."""
    training = Training.model_validate(draft.get("training"))
    assert training.differential_privacy is not None
    multiplier = training.differential_privacy.noise_multiplier
    assert multiplier is not None
    rounds: int = max(1, draft.get("rounds.count"))
    if task.shares_noise or draft.has_probe:
        return math.sqrt(rounds) / multiplier
    steps = training.local_steps or training.local_epochs * math.ceil(patients / training.batch_size)
    return min(1.0, training.batch_size / patients) * math.sqrt(steps * rounds) / multiplier
