"""Find out whether epochs would let the large sites' classes crowd out those of the small sites.

With epochs, a site's steps and its weight both grow with its cases, so each case of a large site counts for more than
one of a small site. That matters if the sites have different classes. With equal steps, all cases count the same.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from statistics import fmean

from fedward_autoconfig.classification.class_counts import cases_by_site
from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import Draft

_MIN_INFLUENCE = 0.7
"""A class is crowded out if its cases count for less than this share of what the average case does."""
_MAX_CHANGE = 4
"""The largest factor by which a site's steps change, so that none repeats few cases or leaves most of them unseen."""


def equalising_steps(draft: Draft, pool: CombinedStatistics, steps: Sequence[int]) -> int | None:
    """Return the steps that every site should take in a round, or None if each should keep its own `steps`."""
    equal = round(fmean(steps))
    if max(max(steps) / equal, equal / min(steps)) > _MAX_CHANGE:
        return None
    for target in draft.get("data.targets"):
        if _crowds_out_a_class(cases_by_site(draft, pool, target), steps):
            return equal
    return None


def _crowds_out_a_class(by_site: Iterable[Mapping[str, float]], steps: Sequence[int]) -> bool:
    cases: dict[str, float] = defaultdict(float)
    influence: dict[str, float] = defaultdict(float)
    for counts, own_steps in zip(by_site, steps, strict=True):
        for name, count in counts.items():
            cases[name] += count
            influence[name] += count * own_steps
    average = sum(influence.values()) / max(1, sum(cases.values()))
    return any(influence[name] < _MIN_INFLUENCE * average * count for name, count in cases.items())
