"""Estimate the cases of each class from the sites' statistics, also where `minCases` withholds a count or a name."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import Draft
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.statistics import Statistics, TargetStatistics


def pooled_cases(draft: Draft, pool: CombinedStatistics, target: Mapping[str, Any]) -> list[float]:
    """Return the cases of all sites together for each class of an entry of `data.targets`."""
    by_site = cases_by_site(draft, pool, target)
    return [sum(own.get(class_name(name), 0) for own in by_site) for name in target["classes"]]


def cases_by_site(draft: Draft, pool: CombinedStatistics, target: Mapping[str, Any]) -> list[dict[str, float]]:
    """Return each site's cases by `class_name`. A site whose statistics lack the target has none."""
    # Whatever the policy allows, the class of a single patient is not named.
    min_cases = max([2, *(each.min_cases for each in draft.site_sizes)])
    classes = [class_name(name) for name in target["classes"]]
    estimates = []
    for site in pool.sites.values():
        shared = site.target(target["name"])
        estimates.append(_estimate(site, shared, classes, min_cases) if shared else {})
    return estimates


def _estimate(site: Statistics, shared: TargetStatistics, classes: list[str], min_cases: int) -> dict[str, float]:
    """Give a class that the site does not name half of `min_cases`, as far as its counts leave cases out."""
    counts = {class_name(each.name): each.cases for each in shared.classes}
    known = {name: count for name, count in counts.items() if count is not None}
    withheld = [name for name in counts if name not in known]
    unnamed = [] if site.names_all_classes(shared) else [name for name in classes if name not in counts]
    uncounted = max(0, site.cases - sum(known.values()))
    few = min_cases / 2 * site.cases / site.patients
    # A count is withheld only if all cases outside the named classes together are few.
    rare = min(uncounted, few if withheld else few * len(unnamed)) if unnamed else 0
    cases: dict[str, float] = {**known, **{name: rare / len(unnamed) for name in unnamed}}
    for name in withheld:
        cases[name] = min([uncounted - rare, *known.values()])  # it is the smallest named class
    return cases
