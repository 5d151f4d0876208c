"""Only a newly fine-tuned classifier keeps its last model, and its plan records that."""

import pytest
from tests.unit.autoconfig import factories as segmentation
from tests.unit.autoconfig.classification.factories import MOBILENET, hospital, plan_for

from fedward_cli.jobs.begun import BegunRun
from fedward_protocol.plan import Plan


@pytest.mark.parametrize(
    ("given", "keeps_last"),
    [
        ({"model": MOBILENET}, True),
        ({"has_gpu": True}, True),
        ({}, False),
        ({"model": MOBILENET, "evaluation": {"metric": "auc"}}, False),
        ({"model": MOBILENET, "rounds": {"patience": 3}}, False),
    ],
    ids=["MobileNetV3", "blocks of DINOv2", "linear head", "named metric", "patience"],
)
def test_the_stored_plan_has_the_rule(given, keeps_last):
    stored = plan_for(hospital(), hospital(), **given).canonical()
    assert Plan.parse(stored).keeps_last_model == keeps_last
    assert (b"keepsLastModel" in stored) == keeps_last


def test_a_segmentation_is_chosen_by_its_score():
    assert not segmentation.plan_for(segmentation.site((300, 200))).keeps_last_model


def test_a_begun_run_keeps_its_rule_and_notices_a_named_metric():
    last = plan_for(hospital(), model=MOBILENET)
    best = plan_for(hospital(), model=MOBILENET, evaluation={"metric": "auc"})
    assert BegunRun(best).with_given(last, {}) == best
    assert BegunRun(last).with_given(best, {"evaluation": {"metric": "auc"}}) != last
