"""Let the labels alone decide what a segmentation reports if fewer than `minCases` patients have any structure.

A healthy patient has a Dice only with a false positive. So a site would otherwise report the Dice of a poor model,
but not that of a better one, and its false positives only if there are none or many.
"""

from __future__ import annotations

from copy import deepcopy

from fedward_node.gateway.limits.disclosure import Allowance
from fedward_protocol.plan import Plan
from fedward_protocol.scores.clinical import FALSE_LESIONS, clinical_measure
from fedward_protocol.wire import federation_pb2 as pb


def has_few_labels(received: pb.Summaries, plan: Plan, min_cases: int) -> bool:
    """Return whether the built-in segmentation has scored fewer than `min_cases` patients with a structure."""
    is_segmentation = plan.model.is_built_in and not received.histograms
    is_counted = "dice" in received.group_sizes or FALSE_LESIONS in received.group_sizes
    if min_cases <= 1 or not (is_segmentation and is_counted):
        return False
    return _count_labelled(received) < min_cases


def keep_false_positives(
    received: pb.Evaluation | pb.UpdateReport, allowance: Allowance
) -> pb.Evaluation | pb.UpdateReport | None:
    """Return a copy of such a site's message with only the means of false positives; None if these must stay too."""
    if _count_labelled(received.summaries):
        return None
    if not allowance.has_moments:
        # Without rounded sums, the values would decide whether they leave.
        return None
    kept = deepcopy(received)
    for name in received.metrics:
        if clinical_measure(name) == FALSE_LESIONS:
            # Their count is that of all patients, and no other count leaves that could be subtracted from it.
            kept.summaries.group_sizes[name].smallest_difference = 0
        else:
            del kept.metrics[name]
    return kept


def _count_labelled(received: pb.Summaries) -> int:
    return received.group_sizes.get("dice", pb.GroupSize()).patients
