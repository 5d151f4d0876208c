"""Recognise stored work of an earlier release that today's gateway refuses, so that the trainer does it again."""

from __future__ import annotations

from fedward_protocol.plan import Plan
from fedward_protocol.wire import federation_pb2 as pb


def lacks_group_sizes(summaries: pb.Summaries, min_cases: int) -> bool:
    """Return whether scores are of a trainer before 0.9, which did not count the patients that `minCases` needs."""
    return min_cases > 1 and bool(summaries.moments) and not summaries.group_sizes


def may_hold_covariance(plan: Plan) -> bool:
    """Return whether a stored update may be of a trainer up to 0.12, which wrote into a profile that is not coarse."""
    return bool(plan.training.prediction_checks and not plan.training.coarse_profile)
