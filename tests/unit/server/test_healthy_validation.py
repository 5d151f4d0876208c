"""Healthy patients alone cannot choose a segmentation model."""

import pytest

from fedward_protocol.scores.estimates.means import summarise
from fedward_protocol.scores.summaries import Summaries
from fedward_server import events
from fedward_server.scores import scores_only_healthy


def validation(*presence, count=3):
    summaries = Summaries(presence=dict.fromkeys(presence, summarise([1, 1, 1]))).message().SerializeToString()
    effort = dict.fromkeys(("train_loss", "fetch_seconds", "evaluate_seconds", "train_seconds", "steps"), 1)
    return events.Report(metrics={"dice": {"sum": 0, "count": count}}, summaries=summaries, **effort)


@pytest.mark.parametrize(
    ("other", "is_only_healthy"),
    [(validation(count=0), True), (validation("dice_present", "false_alarms"), False), (validation(), False)],
)
def test_a_site_that_withholds_its_score_leaves_only_the_healthy_one(other, is_only_healthy):
    assert scores_only_healthy([validation("false_alarms"), other], "dice") == is_only_healthy
