"""A delivered model that was not trained, and sites that have not connected yet."""

import pytest

from fedward_cli.observation.progress import of_status
from fedward_cli.observation.unchanged import of_delivery
from fedward_protocol.wire import federation_pb2 as pb


@pytest.mark.parametrize(("best", "latest", "warnings"), [(0, 3, 1), (1, 3, 0), (0, 0, 0)])
def test_delivering_the_initial_model_after_training_is_a_warning(best, latest, warnings):
    status = pb.JobStatus(state="Completed", best=pb.ModelRef(round=best), latest=pb.ModelRef(round=latest))
    assert len(list(of_delivery(status, "auc"))) == warnings


def test_the_remedy_for_an_untrained_linear_head_names_settings_that_it_has():
    status = pb.JobStatus(state="Completed", best=pb.ModelRef(round=0), latest=pb.ModelRef(round=40))
    (problem,) = of_delivery(status, "log_loss", is_exact_head=True)
    assert "training.penalties" in problem.remedy
    assert "learning rate" not in problem.remedy


def test_the_sites_of_a_resumed_run_are_not_lost_before_they_connect(documents):
    sites = [pb.SiteStatus(name="north", state="Lost"), pb.SiteStatus(name="south", state="Lost", last_seen=5)]
    progress = of_status(documents.plan(), pb.JobStatus(state="Training", attempt=2, sites=sites))
    assert [site.state for site in progress.sites] == ["Absent", "Lost"]
