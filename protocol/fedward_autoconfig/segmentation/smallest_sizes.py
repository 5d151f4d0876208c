"""Give an evaluation the smallest sizes of its model, and check those that a job states."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.spec.earlier import REASON, EarlierModel
from fedward_autoconfig.spec.settings import Settings
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import Plan
from fedward_protocol.scores.brats import is_brats

_FIELD = "data.smallestSizes"


def inherit_smallest_sizes(draft: Draft, earlier: EarlierModel) -> None:
    """Copy the model's smallest sizes to a job that only evaluates, for the regions for which it states none."""
    if not draft.only_evaluates:
        return
    given = draft.get(_FIELD) or {}
    regions = draft.get("data.regions") or ()
    stored = {region: size for region, size in (earlier.thresholds or {}).items() if region in regions}
    if stored.keys() - given.keys():
        draft.overwrite(_FIELD, stored | given, REASON)


def other_smallest_sizes(plan: Plan, earlier: EarlierModel) -> Iterator[Finding]:
    """Yield a warning for each region that an evaluation does not score at its model's smallest size."""
    if plan.rounds.count:
        return
    own = plan.data.smallest_sizes or {}
    for region, size in (earlier.thresholds or {}).items():
        if region in own and own[region] != size:
            yield doubt(f"the smallest size of {region} is {own[region]:g}, but model.initial has {size:g}")


def smallest_size_conflicts(job: Settings) -> Iterator[tuple[str, str]]:
    """Yield a conflict for a smallest size that would have no effect."""
    regions = list(job.data.regions or ())
    for region in job.data.smallest_sizes or ():
        if not regions or is_brats(regions):
            yield _FIELD, "needs data.regions other than those of BraTS, in which every patient is ill; remove it"
            return
        if region not in regions:
            yield _FIELD, f"{region} is no region of the job; name one of {', '.join(regions)}"
