"""Decide along which axes a segmentation may be mirrored.

Mirroring teaches a network that a structure's side does not matter. If masks mark only the left of two alike organs,
the network then cannot tell it from the right one. Names do not show that, so only the masks decide.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from fedward_autoconfig.segmentation.migrations import axes_of_plan_without_mirror
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.small_groups import USUAL_MIN_CASES
from fedward_protocol.datasets.statistics import SHARE_ON_EACH_SIDE, LabelStatistics
from fedward_protocol.plan import Plan

_PATIENTS_TO_OBJECT = USUAL_MIN_CASES / SHARE_ON_EACH_SIDE
"""A smaller site often lacks `minCases` patients on one side by chance, even for a lesion that can lie anywhere."""


def two_sided_axes(labels: Iterable[tuple[LabelStatistics, int]]) -> set[int] | None:
    """Return the axes along which the masks show each label on both sides; None if no site describes some label.

    One site's evidence is enough, unless a site with many patients has the label on only one side.

    Args:
        labels: each site's statistics of each label to learn, with that site's number of patients.
    """
    occurring = set()
    shown: dict[str, set[int]] = defaultdict(set)
    objections: set[int] = set()
    for label, patients in labels:
        if not label.drawn or label.cases == 0:
            continue
        name = label_name(label.name)
        occurring.add(name)
        if label.two_sided_axes is None:
            continue
        shown[name].update(label.two_sided_axes)
        if min(patients, label.cases or patients) >= _PATIENTS_TO_OBJECT:
            objections |= {0, 1, 2} - set(label.two_sided_axes)
    if not shown or occurring - shown.keys():
        return None
    return set.intersection(*shown.values()) - objections


def mirrored_axes(plan: Plan) -> tuple[int, ...]:
    """Return the axes along which a plan's training mirrors its crops."""
    if plan.training.mirror is None:
        return axes_of_plan_without_mirror(plan)
    return tuple(sorted(set(plan.training.mirror)))


def prediction_axes(plan: Plan) -> tuple[int, ...]:
    """Return the axes that `training.mirrorPrediction` flips, all at once, for the second prediction of a window.

    nnU-Net predicts every combination of them, which takes up to eight passes instead of two.
    """
    return mirrored_axes(plan) if plan.training.mirror_prediction else ()
