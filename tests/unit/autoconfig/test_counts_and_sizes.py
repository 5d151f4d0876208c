"""A plan says whether numbers of patients and marked sizes leave, so that an approval of 0.12 covers neither."""

import pytest
from tests.unit.autoconfig.classification.factories import hospital, plan_for

from fedward_cli.jobs.begun import BegunRun
from fedward_protocol.plan import Plan
from fedward_protocol.privacy.changes import unapproved_fields

FIELD = "sendsCountsAndSizes"


@pytest.mark.parametrize(
    ("given", "sends"),
    [
        ({}, True),
        ({"versions": [""]}, True),
        ({"evaluation": {"noise": {"epsilon": 1}}}, False),
    ],
    ids=["default", "site that is being installed", "noisy scores"],
)
def test_the_stored_plan_says_whether_they_leave(given, sends):
    assert (FIELD.encode() in plan_for(hospital(), hospital(), **given).canonical()) == sends


def test_neither_an_approved_study_nor_a_begun_run_gains_them():
    new = plan_for(hospital(), hospital())
    old = Plan.parse(new.model_copy(update={"sends_counts_and_sizes": False}).canonical())
    assert unapproved_fields(new, approved=old) == {FIELD}
    assert not unapproved_fields(old, approved=new)
    assert not BegunRun(old).with_given(new, {}).sends_counts_and_sizes
