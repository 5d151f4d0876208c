"""What a job can count on, given its sites' versions, its image, and the weights at hand."""

import pytest
from tests.unit.autoconfig.classification.factories import hospital
from tests.unit.autoconfig.earlier_models import PICTURES, SCORES, TARGETS, VOLUMES, planned, trained

from fedward_autoconfig.spec.capabilities import Capability
from fedward_protocol.releases import VERSION, release_of

IMAGE = "registry.example.org/own:1"
PRIVATE = {"differentialPrivacy": {"targetEpsilon": 3}}


def test_the_table_holds_only_what_this_release_adds():
    assert [each for each in Capability if each.value.since != release_of(VERSION)] == []


@pytest.mark.parametrize(("statistics", "data"), [(VOLUMES, None), (PICTURES, None), (hospital(), TARGETS)])
@pytest.mark.parametrize("training", [{}, PRIVATE])
def test_an_own_image_changes_neither_plan_nor_warnings(statistics, data, training):
    usual = planned(statistics, data=data, training=training)

    assert planned(statistics, data=data, training=training, image=IMAGE) == usual


def test_an_evaluation_with_an_own_image_keeps_its_models_threshold():
    earlier = trained(hospital(), {"malignant": 0.25}, data=TARGETS)

    plan, _ = planned(hospital(), earlier, rounds=SCORES, image=IMAGE)

    assert plan.data.targets[0].threshold == 0.25


@pytest.mark.parametrize(("metric", "is_warned"), [("dice", False), ("hd95", True)])
def test_a_private_job_is_warned_if_its_metric_keeps_the_noise_from_its_scores(metric, is_warned):
    _, warnings = planned(VOLUMES, training=PRIVATE, evaluation={"metric": metric})

    assert any("without noise" in each for each in warnings) == is_warned
