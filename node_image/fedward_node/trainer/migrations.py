"""Complete stored work of an earlier release that today's gateway refuses, or have the trainer do it again."""

from __future__ import annotations

from pathlib import Path

from fedward.scores import CaseScores
from fedward_node.trainer.group_sizes import group_sizes
from fedward_protocol.encodings.updates import open_update
from fedward_protocol.plan import Plan
from fedward_protocol.profiles import COVARIANCE_PROFILE_LENGTH, SCAN_PROFILE
from fedward_protocol.tensors import Layout
from fedward_protocol.wire import federation_pb2 as pb


def lacks_group_sizes(summaries: pb.Summaries) -> bool:
    """Return whether scores are of a trainer before 0.9, which did not count the patients that `minCases` needs."""
    return bool(summaries.moments) and not summaries.group_sizes


def add_group_sizes(summaries: pb.Summaries, scores: CaseScores) -> None:
    """Count those patients from the stored scores of single cases, so that a test need not run again."""
    summaries.MergeFrom(pb.Summaries(group_sizes=group_sizes(scores)))


def may_hold_covariance(update: Path, model: Path, plan: Plan) -> bool:
    """Return whether a stored update changes a scan profile that is not coarse, as trainers up to 0.12 could."""
    if not plan.training.prediction_checks or plan.training.coarse_profile:
        return False
    if not model.exists():
        return True
    layout = Layout.read(model)
    if not layout.has_room_for_covariance:
        return False
    changes = open_update(update, layout, plan.transport.encoding)
    return bool(changes.read(SCAN_PROFILE, 0, COVARIANCE_PROFILE_LENGTH).any())
