"""Choose whether a model stores statistics of its training scans, with which `fedward predict` flags unusual input."""

from __future__ import annotations

from fedward_autoconfig.spec.capabilities import Capability
from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.training.methods import RULES_WITHOUT_A_MEAN
from fedward_protocol.profiles import FEWEST_PROFILED_PATIENTS


def choose_prediction_checks(draft: Draft) -> None:
    """Turn on `training.predictionChecks`, which stores statistics of the sites' scans in the model.

    It stays off if the job uses noise or privacy filters, does not train the whole model, or aggregates by another rule
    than a mean. It also stays off if a site may be too old.
    """
    is_protected = draft.has_noise or draft.filters or draft.get("evaluation.noise") is not None
    is_fixed = draft.only_evaluates or draft.get("model.trainable") is not None
    if is_protected or is_fixed or draft.get("aggregation.algorithm") in RULES_WITHOUT_A_MEAN:
        return
    if draft.can_use(Capability.COARSE_PROFILE):  # a site of version 0.5 would send a covariance
        reason = (
            f"sites with {FEWEST_PROFILED_PATIENTS} training patients add statistics for predict to note unusual scans"
        )
        draft.choose("training.predictionChecks", True, reason)
