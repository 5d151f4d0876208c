"""A site that drops out of the choice of the model is named, even if it validates the final one."""

import pytest

from fedward_cli.observation.evaluations import departures
from fedward_cli.observation.observe import History
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.wire import federation_pb2 as pb


@pytest.mark.parametrize(
    ("of_sample", "of_all", "warnings"), [("dice", "dice", 0), (WITHHELD, "dice", 1), (WITHHELD, WITHHELD, 1)]
)
def test_withheld_scores_of_a_sample_have_one_warning(tmp_path, of_sample, of_all, warnings):
    mean = pb.MeanMetric(sum=4, count=8)
    history = History(tmp_path)
    report = pb.UpdateReport(metrics={of_sample: mean})
    history.take(pb.Observation(site_round=pb.SiteRound(site="north", round=2, evaluated_round=2, report=report)))
    validation = pb.SiteTest(site="north", evaluation=pb.Evaluation(model_digest=b"best", metrics={of_all: mean}))
    history.take(pb.Observation(site_validation=validation))
    site = pb.SiteStatus(name="north", metrics={of_all: mean})
    history.take(pb.Observation(status=pb.JobStatus(best=pb.ModelRef(digest=b"best"), sites=[site])))
    assert sum("north" in each.detail for each in departures(history)) == warnings
