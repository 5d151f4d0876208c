"""Decide which counts of scans that do not suit the tested model may leave."""

from __future__ import annotations

from collections.abc import Mapping

from fedward_node.gateway.limits.disclosure import Allowance


def released_counts(patients: Mapping[str, int], allowance: Allowance) -> dict[str, int]:
    """Return the numbers of patients by cause, each rounded down to a multiple of `minCases`.

    An exact count could single out one patient by its difference from the total, or from the count of another cause.
    A cause of fewer than `minCases` patients is left out, exactly like one that nobody has.
    """
    if not allowance.has_unsuitable_scans:
        return {}
    step = max(allowance.min_cases, 1)
    return {cause: count - count % step for cause, count in patients.items() if count >= step}
