"""Read from a trainer's message how many patients each of its metrics describes."""

from __future__ import annotations

from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb


def described_by_metric(received: pb.Summaries) -> dict[str, int]:
    """Return the number of described patients for each metric of which it is known."""
    return {name: each.patients for name, each in received.group_sizes.items()}


def check_group_sizes(received: pb.Summaries, min_cases: int) -> None:
    """Refuse sums over single cases that come without their number of described patients, if `minCases` applies.

    The fixed scores of healthy patients could otherwise fill up a group that describes a single patient.

    Raises:
        RefusedError: BAD_METRICS.
    """
    if min_cases > 1 and any(name not in received.group_sizes for name in received.moments):
        raise RefusedError(Reason.BAD_METRICS, "scores without the number of patients whom they describe")
