"""A final model that was not trained, and sites that have not connected yet."""

from pathlib import Path

import pytest
from tests.unit.cli.report.graded_runs import GRADE, ended, plan_of

from fedward_cli.observation.progress import of_status
from fedward_cli.observation.unchanged import of_delivery
from fedward_protocol.plan import GaussianNoise
from fedward_protocol.wire import federation_pb2 as pb

EXAMPLE = "examples/classification/measurements.py"


@pytest.mark.parametrize(("best", "latest", "warnings"), [(0, 3, 1), (1, 3, 0), (0, 0, 0)])
def test_selecting_the_initial_model_after_training_is_a_warning(best, latest, warnings):
    status = pb.JobStatus(state="Completed", best=pb.ModelRef(round=best), latest=pb.ModelRef(round=latest))
    assert len(list(of_delivery(status, "auc"))) == warnings


def test_the_remedy_for_an_untrained_linear_head_names_settings_that_it_has():
    status = pb.JobStatus(state="Completed", best=pb.ModelRef(round=0), latest=pb.ModelRef(round=40))
    (problem,) = of_delivery(status, "log_loss", is_exact_head=True)
    assert "training.penalties" in problem.remedy
    assert "learning rate" not in problem.remedy


@pytest.mark.parametrize(("patch", "names_example"), [([224, 224], False), ([224, 224, 24], True)])
def test_an_untrained_classifier_of_volumes_points_to_the_example(tmp_path, patch, names_example):
    plan = plan_of(["north"], [GRADE], training={"patch": patch})
    status = pb.JobStatus(state="Completed", best=pb.ModelRef(round=0), latest=pb.ModelRef(round=1))
    result = ended(tmp_path, plan, [pb.Observation(status=status)])
    (remedy,) = [each.remedy for each in result.findings if each.code == "ModelUnchanged"]
    assert (EXAMPLE in remedy) == names_example
    assert (Path(__file__).parents[4] / EXAMPLE).exists()


@pytest.mark.parametrize(
    ("section", "changes", "field"),
    [
        ("model", {"initial": "e" * 64}, "model.initial"),
        ("privacy", {"filters": (GaussianNoise(name="gaussianNoise", max_norm=1, multiplier=1),)}, "privacy.filters"),
    ],
)
def test_the_remedy_for_an_unchanged_model_begins_with_the_setting_that_explains_it(tmp_path, section, changes, field):
    plan = plan_of(["north"], [GRADE], training={"patch": [224, 224]})
    plan = plan.model_copy(update={section: getattr(plan, section).model_copy(update=changes)})
    status = pb.JobStatus(state="Completed", best=pb.ModelRef(round=0), latest=pb.ModelRef(round=1))

    result = ended(tmp_path, plan, [pb.Observation(status=status)])

    (remedy,) = [each.remedy for each in result.findings if each.code == "ModelUnchanged"]
    assert field in remedy.partition(";")[0]


def test_a_void_round_is_named_and_blames_no_sound_site(tmp_path):
    sites = ["east", "north", "south"]
    rounds = [
        pb.RoundClosed(round=1, sites=sites),
        pb.RoundClosed(round=2, missing=sites, is_unchanged=True),
        pb.RoundClosed(round=3, sites=sites),
    ]
    history = [pb.Observation(round_closed=each) for each in rounds]
    history.append(pb.Observation(status=pb.JobStatus(state="Completed")))

    result = ended(tmp_path, plan_of(sites, [GRADE], training={"patch": [224, 224]}), history)

    about_rounds = [(each.reason, each.round) for each in result.problems if each.round]
    assert about_rounds == [("RoundVoid", 2)]


def test_the_sites_of_a_resumed_run_are_not_lost_before_they_connect(documents):
    sites = [pb.SiteStatus(name="north", state="Lost"), pb.SiteStatus(name="south", state="Lost", last_seen=5)]
    progress = of_status(documents.plan(), pb.JobStatus(state="Training", attempt=2, sites=sites))
    assert [site.state for site in progress.sites] == ["Absent", "Lost"]
