"""Choose the regions for which post-processing may remove small connected components."""

from __future__ import annotations

from collections.abc import Sequence

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.capabilities import Capability
from fedward_autoconfig.spec.draft import Draft
from fedward_protocol.datasets.label_values import matching_labels

COMPONENT_SHARE = 0.5
"""The default of `training.componentShare`. A component of such a size is more likely a second lesion than an error."""
_MIN_CASES = 30
"""The fewest cases that must show a region in one piece. Then, with 95 % confidence, it is so in 90 % of all cases."""


def choose_postprocessing(draft: Draft, pool: CombinedStatistics) -> None:
    """Choose `training.largestComponent`. The sites' validation cases decide later whether the model applies it."""
    # The votes come from validation patients, whom ε does not cover, and a frozen model could not take them.
    if draft.has_noise or draft.get("model.trainable") is not None:
        return
    if draft.get("evaluation.noise") is not None:
        return
    if not draft.can_use(Capability.COMPONENT_SHARE):
        return  # a trainer of the last release would erase a second lesion of any size
    regions = draft.get("data.regions") or {}
    if single := [region for region, labels in regions.items() if _is_always_one_piece(labels, pool)]:
        reason = (
            "a single connected component in every case at every site; much smaller components are removed if "
            "that improves validation"
        )
        draft.choose("training.largestComponent", single, reason)


def _is_always_one_piece(names: Sequence[str], pool: CombinedStatistics) -> bool:
    cases = 0
    for site in pool.sites.values():
        wanted = matching_labels(names, {label.name for label in site.labels})
        labels = [label for label in site.labels if label.name in wanted and label.drawn and label.cases != 0]
        if len(labels) > 1:
            return False  # two labels of one piece each need not touch
        # A site with too few patients to describe the label is no evidence against the other sites.
        for label in (each for each in labels if each.is_described):
            if not label.one_piece:
                return False
            cases += label.cases or site.cases  # a described label's count is withheld only if few patients lack it
    return cases >= _MIN_CASES
