"""Which jobs have noisy scores, and which sites admit them."""

import pytest
from tests.unit.autoconfig.classification.factories import hospital
from tests.unit.autoconfig.classification.factories import plan_for as classifier_for
from tests.unit.autoconfig.factories import job_spec, named, plan_for, site
from tests.unit.operator.hub.planned_jobs import shared_plan

from fedward_autoconfig import configure
from fedward_operator.api.policy import Privacy
from fedward_operator.hub.planning import UnresolvableError
from fedward_operator.site.admission import violates_privacy
from fedward_protocol.privacy.score_noise import NoisyScores, noisy_scores
from fedward_protocol.privacy.shared_noise import job_epsilon

PRIVATE = {"differentialPrivacy": {"targetEpsilon": 3}}
NOISE = {"noise": {"epsilon": 3}}


def test_an_automatic_private_job_validates_once_within_its_epsilon():
    assert noisy_scores(plan_for(site(), training=PRIVATE)) == NoisyScores(3, 1e-5, validations=1)
    assert noisy_scores(plan_for(site())) is None


def test_a_fixed_noise_gives_the_scores_no_more_than_the_epsilon_of_training():
    plan = classifier_for(hospital(), training={"differentialPrivacy": {"noiseMultiplier": 9}})
    assert 0 <= job_epsilon(plan) - noisy_scores(plan).epsilon < 0.01


def test_an_automatic_job_that_cannot_have_noise_still_runs():
    given = job_spec([site()], training=PRIVATE, evaluation={"metric": "hd95"})
    spec = configure(named([site()]), given, effort="full").spec
    assert "noise" not in spec["evaluation"]


def test_an_explicit_job_of_an_earlier_release_keeps_its_plan():
    plan = shared_plan()
    assert noisy_scores(plan) is None
    assert plan.validates(0)
    assert b'"noise"' not in plan.canonical()


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"evaluation": NOISE | {"metric": "hd95"}}, "hd95 does not leave with noise"),
        ({"training": {"largestComponent": ["liver"]}}, "remove training.largestComponent"),
        ({"evaluation": NOISE | {"trainAlone": True}, "data": {"testFraction": 0.2}}, "remove evaluation.trainAlone"),
        ({"rounds": {"count": 0}}, "an untrained model is not scored"),
    ],
)
def test_nothing_may_leave_beside_the_noise(given, message):
    with pytest.raises(UnresolvableError, match=message):
        plan_for(site(), **{"evaluation": NOISE} | given)


@pytest.mark.parametrize("external", [None, ["west"]])
@pytest.mark.parametrize(("epsilon", "reasons"), [(None, ["ScoreNoiseRequired"]), (4, ["ScoreNoiseRequired"]), (3, [])])
def test_a_policy_can_require_noise_also_at_an_external_site(epsilon, reasons, external):
    evaluation = {"noise": epsilon and {"epsilon": epsilon}, "externalSites": external}
    privacy = Privacy.model_validate({"evaluation": {"maxEpsilon": 3}})
    rejected = violates_privacy(shared_plan(colluding=0, evaluation=evaluation), privacy, "west")
    assert [each.reason for each in rejected] == reasons


def test_noise_on_the_scores_alone_does_not_admit_training_under_a_patient_budget():
    privacy = Privacy.model_validate({"patientBudget": {"epsilon": 8}})
    rejected = violates_privacy(plan_for(site(), evaluation=NOISE), privacy)
    assert [each.reason for each in rejected] == ["DifferentialPrivacyRequired"]
