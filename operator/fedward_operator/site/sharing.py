"""Decide what a site tells the hub about its datasets, within the limits of its policy.

The SitePolicy's status and the heartbeat both use `shared_of`, so they show the same.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from datetime import datetime

from fedward_operator.api.policy import Dataset, SitePolicySpec
from fedward_operator.api.policy_status import MOST_EARLIER_STATISTICS, InspectedDataset, LastStatistics, SharedDataset
from fedward_operator.api.site import PublishedDataset
from fedward_protocol.datasets.inspection import pack_statistics, unpack_statistics
from fedward_protocol.datasets.small_groups import FEWEST_CHANGES, is_small_group
from fedward_protocol.datasets.statistics import Statistics


def volume_digest(dataset: Dataset) -> str:
    """Return what identifies a dataset's volume."""
    return _digest(dataset.volume.model_dump(mode="json", exclude_defaults=True))


def last_statistics(
    dataset: Dataset, before: InspectedDataset | None, stored: Mapping[str, LastStatistics], basis: str, min_cases: int
) -> LastStatistics | None:
    """Return the statistics that the hub last received of a dataset, under its name or else of its volume.

    `before` is the dataset's entry in the policy's status, and `stored` has what outlasts that status.
    """
    volume = volume_digest(dataset)
    of_volume = next((each for each in stored.values() if each.volume == volume), None)
    last = (before.last_statistics if before else None) or stored.get(dataset.name) or of_volume
    if last is None:
        return None
    if last.min_cases is None:
        # This migrates a record that has neither its warnings nor its threshold.
        warnings = before.shared.warnings if before and before.shared else None
        last = last.model_copy(update={"warnings": warnings, "min_cases": min_cases if last.basis == basis else 0})
    return last.model_copy(update={"volume": volume})


def hold_statistics(
    result: InspectedDataset,
    last: LastStatistics | None,
    basis: str,
    min_cases: int,
    volume: str | None = None,
    renewal: str = "",
) -> InspectedDataset:
    """Return `result` with the previously shared statistics, unless the number of patients has changed enough.

    The difference between the old and the new statistics would reveal the classes of a few patients.

    Args:
        result: the result of the latest inspection.
        last: the statistics that were shared before it, under whatever settings.
        basis: identifies the dataset's settings. Asking for another inspection does not change it.
        min_cases: the dataset's `minCases`.
        volume: identifies the dataset's volume.
        renewal: the policy's annotation `fedward.io/renew-statistics`.
    """
    statistics = result.shared.statistics if result.shared else None
    if statistics is None or result.last_statistics is not None:
        return result.model_copy(update={"last_statistics": last})
    new = LastStatistics(
        basis=basis,
        packed=pack_statistics(statistics),
        patients=result.patients or statistics.patients,
        opted_out=(result.opt_outs.patients if result.opt_outs else None) or 0,
        held=False,
        warnings=_shareable_warnings(result, statistics.cases, min_cases),
        min_cases=min_cases,
        volume=volume,
    )
    if last is not None:
        new = new.model_copy(update={"earlier": _earlier_versions(last, new)})
    if last is None or _differs_enough(new, last, max(min_cases, FEWEST_CHANGES)):
        return result.model_copy(update={"last_statistics": new})
    earlier = unpack_statistics(last.packed)
    # Release 0.13 has sent no sides, so there are no earlier ones to compare these with.
    is_same = earlier in (statistics, _without_sides(statistics))
    is_known = is_same and (new.warnings or {}).items() <= (last.warnings or {}).items()
    # The code stands for this one change, so an annotation that stays or comes back releases no later one.
    code = _digest([last.packed, new.packed, new.warnings])
    if is_known or renewal == code:
        new = new.model_copy(update={"renewed_with": last.renewed_with if is_known else code})
        return result.model_copy(update={"last_statistics": new})
    # The earlier statistics may describe groups that a raised minCases forbids.
    is_allowed = last.min_cases is None or max(last.min_cases, 1) >= min_cases
    shared = SharedDataset(name=result.name, statistics=earlier if is_allowed else None)
    held = last.model_copy(update={"held": True, "renew_with": code})
    return result.model_copy(update={"shared": shared, "last_statistics": held})


def _without_sides(statistics: Statistics) -> Statistics:
    labels = tuple(label.model_copy(update={"two_sided_axes": None}) for label in statistics.labels)
    return statistics.model_copy(update={"labels": labels})


def _differs_enough(new: LastStatistics, last: LastStatistics, fewest: int) -> bool:
    """Return whether at least `fewest` patients lie between new statistics and all others that the hub has."""
    earlier = last.earlier or {}
    if _version(new) in earlier:
        return True  # The hub has these very statistics already.
    now = unpack_statistics(new.packed)
    then = unpack_statistics(last.packed)
    if now is None or then is None:
        return False
    differences = [
        new.patients - last.patients,
        now.patients - then.patients,  # These omit a declared test, whose patients hide nobody.
        now.cases - then.cases,  # A new declaration changes the number of patients, but nobody has come or left.
        *(now.patients - patients for patients in earlier.values()),  # An import may have been undone.
    ]
    return all(abs(each) >= fewest for each in differences)


def _earlier_versions(last: LastStatistics, new: LastStatistics) -> dict[str, int] | None:
    """Return the numbers of patients of the statistics before `new`. Of too many, the nearest are kept."""
    versions = (last.earlier or {}) | {_version(last): _described_patients(last)}
    versions.pop(_version(new), None)
    patients = _described_patients(new)
    nearest = sorted(versions.items(), key=lambda each: abs(each[1] - patients))
    return dict(nearest[:MOST_EARLIER_STATISTICS]) or None


def _described_patients(statistics: LastStatistics) -> int:
    return (unpack_statistics(statistics.packed) or statistics).patients


def _version(statistics: LastStatistics) -> str:
    return _digest([statistics.packed, statistics.warnings])


def _digest(content: object) -> str:
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()[:16]


def _shareable_warnings(result: InspectedDataset, cases: int, min_cases: int) -> dict[str, int] | None:
    counts = {problem.value: count for problem, count in (result.problems or {}).items()} | (result.warnings or {})
    counts = {code: count for code, count in counts.items() if code not in (result.small_groups or ())}
    kept = {code: count for code, count in counts.items() if not is_small_group(count, min_cases, others=cases - count)}
    return kept or None


def shared_of(dataset: Dataset, result: InspectedDataset, min_cases: int) -> SharedDataset | None:
    """Return the part of a dataset's inspection result that the policy lets the hub see; None if it is not shared.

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
        warnings = result.last_statistics.warnings
    else:
        warnings = _shareable_warnings(result, statistics.cases, min_cases)
    # Only the usable cases: the difference from all cases could be a count below minCases.
    return SharedDataset(name=dataset.name, cases=statistics.cases, warnings=warnings, statistics=statistics)


def within_terms(
    policy: SitePolicySpec | None, shared: Mapping[str, SharedDataset], now: datetime
) -> dict[str, SharedDataset]:
    """Return `shared` with only the name left of each dataset whose last day of use in the policy has passed."""
    ended = {dataset.name for dataset in policy.datasets if dataset.has_ended(now)} if policy else set()
    return {name: SharedDataset(name=name) if name in ended else each for name, each in shared.items()}


def published(policy: SitePolicySpec | None, shared: Mapping[str, SharedDataset]) -> str:
    """Return the statistics and warnings of the datasets with `share: statistics`, as JSON for the heartbeat."""
    if policy is None:
        return "{}"
    document = {}
    for dataset in policy.datasets:
        if dataset.share == "statistics":
            found = shared[dataset.name]
            packed = pack_statistics(found.statistics) if found.statistics else ""
            min_cases = dataset.min_cases(policy.privacy.min_cases)
            entry = PublishedDataset(statistics=packed, warnings=found.warnings or {}, min_cases=min_cases)
            document[dataset.name] = entry.model_dump(by_alias=True)
    return json.dumps(document, separators=(",", ":"), sort_keys=True)
