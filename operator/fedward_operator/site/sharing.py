"""Decide what a site tells the hub about its data sets, within the limits of its policy.

The SitePolicy's status and the heartbeat both use `shared_of`, so they show the same.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import datetime

from fedward_operator.api.policy import Dataset, InspectedDataset, LastStatistics, SharedDataset, SitePolicySpec
from fedward_operator.api.site import PublishedDataset
from fedward_protocol.datasets.inspection import pack_statistics, unpack_statistics
from fedward_protocol.datasets.small_groups import is_small_group

FEWEST_CHANGES_AFTER_DEPARTURE = 5
"""Once a patient has left, shared statistics are renewed only after this many patients were added or removed.

This holds even without `minCases`.
"""


def hold_statistics(
    result: InspectedDataset, last: LastStatistics | None, basis: str, min_cases: int
) -> InspectedDataset:
    """Return `result` with the previously shared statistics if only a few patients were added or removed since.

    The difference between the old and the new statistics would reveal the classes of those patients.

    Args:
        result: the result of the latest inspection.
        last: the statistics that were shared before it.
        basis: identifies the dataset's settings. Asking for another inspection does not change it.
        min_cases: the dataset's `minCases`.
    """
    last = last if last is not None and last.basis == basis else None
    statistics = result.shared.statistics if result.shared else None
    if statistics is None or result.last_statistics is not None:
        return result.model_copy(update={"last_statistics": last})
    patients = result.patients or statistics.patients
    opted_out = (result.opt_outs.patients if result.opt_outs else None) or 0
    if last is not None:
        left = max(0, opted_out - last.opted_out, last.patients - patients)
        added = patients - last.patients + left
        if is_small_group(left + added, max(min_cases, FEWEST_CHANGES_AFTER_DEPARTURE if left else 0)):
            shared = SharedDataset(name=result.name, statistics=unpack_statistics(last.packed))
            return result.model_copy(
                update={"shared": shared, "last_statistics": last.model_copy(update={"held": True})}
            )
    packed = pack_statistics(statistics)
    renewed = LastStatistics(basis=basis, packed=packed, patients=patients, opted_out=opted_out, held=False)
    return result.model_copy(update={"last_statistics": renewed})


def shared_of(dataset: Dataset, result: InspectedDataset, min_cases: int) -> SharedDataset | None:
    """Return the part of a data set's inspection result that the policy lets the hub see; None if it is not shared.

    Depending on `share` and `minCases`, that is the name, also the number of cases, or also statistics and warnings.
    The inspection must have run under the current policy.
    """
    min_cases = dataset.min_cases(min_cases)
    if dataset.share == "none":
        return None
    has_few_patients = is_small_group(result.patients or 0, min_cases)
    if dataset.share == "name" or result.cases is None or result.cases < min_cases or has_few_patients:
        return SharedDataset(name=dataset.name)
    statistics = result.shared.statistics if result.shared else None
    if dataset.share == "counts" or statistics is None or statistics.patients < min_cases:
        return SharedDataset(name=dataset.name, cases=result.cases)
    if result.last_statistics and result.last_statistics.held:
        # Today's warnings, such as the number of empty label maps, would show the difference too.
        return SharedDataset(name=dataset.name, cases=statistics.cases, statistics=statistics)
    counts = {problem.value: count for problem, count in (result.problems or {}).items()} | (result.warnings or {})
    counts = {code: count for code, count in counts.items() if code not in (result.small_groups or ())}
    warnings = {
        code: count
        for code, count in counts.items()
        if not is_small_group(count, min_cases, others=statistics.cases - count)
    }
    # Only the usable cases: the difference from all cases could be a count below minCases.
    return SharedDataset(name=dataset.name, cases=statistics.cases, warnings=warnings or None, statistics=statistics)


def within_terms(
    policy: SitePolicySpec | None, shared: Mapping[str, SharedDataset], now: datetime
) -> dict[str, SharedDataset]:
    """Return `shared` with only the name left of each data set whose last day of use in the policy has passed."""
    ended = {dataset.name for dataset in policy.datasets if dataset.has_ended(now)} if policy else set()
    return {name: SharedDataset(name=name) if name in ended else each for name, each in shared.items()}


def published(policy: SitePolicySpec | None, shared: Mapping[str, SharedDataset]) -> str:
    """Return the statistics and warnings of the data sets with `share: statistics`, as JSON for the heartbeat."""
    document = {}
    for dataset in policy.datasets if policy else ():
        if dataset.share == "statistics":
            found = shared[dataset.name]
            packed = pack_statistics(found.statistics) if found.statistics else ""
            document[dataset.name] = PublishedDataset(statistics=packed, warnings=found.warnings or {}).model_dump()
    return json.dumps(document, separators=(",", ":"), sort_keys=True)
