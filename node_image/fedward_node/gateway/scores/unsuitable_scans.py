"""Decide which counts of scans that do not suit the tested model may leave."""

from __future__ import annotations

from collections.abc import Mapping

from fedward_node.gateway.limits.disclosure import Allowance
from fedward_protocol.wire import federation_pb2 as pb


def released_counts(patients: Mapping[str, int], allowance: Allowance, leaving: pb.Summaries) -> dict[str, int]:
    """Return the numbers of patients by cause, each rounded down to a multiple of `minCases`.

    An exact count could single out one patient by its difference from the total, or from the count of another cause.
    A cause of fewer than `minCases` patients is left out, exactly like one that nobody has.
    `leaving` has the summaries of the scores that leave with these counts.
    """
    if not allowance.has_unsuitable_scans:
        return {}
    step = max(allowance.min_cases, 1)
    if step > 1:
        # Ten patients with unsuitable scans beside the Dice of nine would show that the tenth is healthy.
        scored = [each.patients for each in leaving.moments.values()]
        scored += [each.patients for each in leaving.rounded.values()]
        most = max(scored, default=0)
        patients = {cause: min(count, most) for cause, count in patients.items()}
    return {cause: count - count % step for cause, count in patients.items() if count >= step}
