"""Find the filters of a hospital's policy that work against a job's training settings, which were chosen without them.

Only the filters' names are used, because a gateway reports nothing else of them to the hub.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from fedward_protocol.classifier import has_exact_head
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import Plan

FILTERS_ADDED = "FiltersAdded"
_LONG_ROUND = 100
"""The steps from which a round's update is several times as long as one of the effort `quick`."""


def shows_added_clip(plan: Plan, applied: Sequence[str]) -> bool:
    """Return whether a site's policy adds a `normClip` whose effect the hub can see in the length of the updates."""
    added = applied[len(plan.privacy.filters) :]
    return bool(added) and added[-1] == "normClip" and not plan.aggregation.is_secure


def added_filter_warning(plan: Plan, applied: Iterable[str], steps: int = 0) -> Finding | None:
    """Return a warning if a site's policy adds a privacy filter that may keep a built-in task from learning much.

    `applied` names all filters that run at the site, including the job's own. `steps` are those of the site's
    last round, if it has reported them.
    """
    if not (plan.model.is_built_in and plan.rounds.count) or has_exact_head(plan):
        return None
    own: Counter[str] = Counter(each.name for each in plan.privacy.filters)
    names = list(applied)
    added = Counter(names) - own
    harmful = sorted(added.keys() & _harmful_to(plan, has_svt="svt" in own))
    if not harmful and "normClip" in added and _has_long_rounds(plan, steps) and not shows_added_clip(plan, names):
        cover = "secure aggregation" if plan.aggregation.is_secure else "a later filter"
        return doubt(
            "the hospital's requiredFilters add normClip to a job with long rounds, and "
            f"{cover} hides from the hub whether that shortens the updates",
            'ask the hospital whether its gateway logs "update clipped", and if so to raise maxNorm or remove normClip',
        )
    if not harmful:
        return None
    return doubt(
        f"the hospital's requiredFilters add {' and '.join(harmful)} to the job's filters, which the training settings "
        "do not allow for, so the model may learn less",
        "ask the hospital for the bounds and adapt the job to them, or agree on one filter that only the job names",
    )


def _has_long_rounds(plan: Plan, reported_steps: int) -> bool:
    if steps := plan.training.local_steps or reported_steps:
        return steps >= _LONG_ROUND
    # Masks also hide the steps of an epoch. The rules choose this schedule only for the effort `full`.
    return plan.training.optimizer.schedule == "polynomial"


def _harmful_to(plan: Plan, *, has_svt: bool) -> set[str]:
    if plan.training.update_rms:
        # Without svt in the job, somebody has set the size of the updates by hand, for a site's filter.
        return {"svt", "percentile", "gaussianNoise", "normClip"} if has_svt else set()
    # The rules choose Muon only without noise, and adapt the server's learning rate only to the job's own percentile.
    return {"svt", "percentile", "gaussianNoise"} if plan.training.optimizer.name == "Muon" else {"svt"}
