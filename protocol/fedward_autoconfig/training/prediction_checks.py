"""Choose whether a model stores statistics of its training scans, with which `fedward predict` flags unusual input."""

from __future__ import annotations

from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.training.methods import RULES_WITHOUT_A_MEAN
from fedward_protocol.profiles import FEWEST_PROFILED_PATIENTS, PROFILES


def choose_prediction_checks(draft: Draft) -> None:
    """Turn on `training.predictionChecks`, which stores statistics of the sites' scans in the model.

    It stays off if the job uses noise or privacy filters, does not train the whole model, or aggregates by another rule
    than a mean. It also stays off if a site's policy does not allow scan profiles.
    """
    has_noise = draft.has_noise or draft.get("evaluation.noise") is not None
    trainable = draft.get("model.trainable")
    is_fixed = draft.only_evaluates or (trainable is not None and not set(PROFILES) <= set(trainable))
    if has_noise or is_fixed or not draft.allows_profiles:
        return
    if draft.filters or draft.get("aggregation.algorithm") in RULES_WITHOUT_A_MEAN:
        field = "privacy.filters" if draft.filters else "aggregation.algorithm"
        draft.choose("training.predictionChecks", False, "training itself is not affected")
        draft.note_loss("training.predictionChecks", "notes on unusual scans", f"{field} can distort their statistics")
        return
    reason = (
        f"sites with {FEWEST_PROFILED_PATIENTS} or more training patients contribute statistics, which flag unusual "
        "scans at inference"
    )
    draft.choose("training.predictionChecks", True, reason)
