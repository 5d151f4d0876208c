"""Which jobs may share their noise, and what is left of ε if the other sites collude."""

import pytest
from tests.unit.operator.hub.planned_jobs import shared_plan

from fedward_operator.api.policy import Privacy
from fedward_operator.hub.planning import UnresolvableError
from fedward_operator.site.admission import violates_privacy
from fedward_protocol.privacy.shared_noise import epsilon_alone, noise_parts
from fedward_protocol.privacy.site_noise import site_noise
from fedward_protocol.privacy.utility import learning_warning, noise_to_signal
from fedward_protocol.secure_aggregation import SHARED_NOISE_EXPONENT, resolution

CLIP = {"name": "normClip", "maxNorm": 1}


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"model": {"network": {}}, "data": {"dataset": "scans"}}, "only the built-in classification"),
        ({"aggregation": {"secure": False}}, "set aggregation.secure"),
        ({"aggregation": {"secure": True, "weightExponent": 0.5}}, "remove aggregation.weightExponent"),
        ({"colluding": 5}, "at most 4 can collude"),
        ({"colluding": 3, "rounds": {"count": 1, "quorum": 4}}, "quorum of 5"),
        ({"training": {"localSteps": 2}}, "one step"),
        ({"training": {"optimizer": {"schedule": "cosine"}}}, "remove training.optimizer.schedule"),
        ({"privacy": {"filters": [CLIP]}}, "remove privacy.filters"),
    ],
)
def test_what_the_guarantee_does_not_cover_is_refused(changes, message):
    with pytest.raises(UnresolvableError, match=message):
        shared_plan(**changes)


@pytest.mark.parametrize(
    ("privacy", "is_admitted"),
    [
        ({}, False),
        ({"sharedNoise": {}}, True),
        ({"sharedNoise": {"colludingSites": 2}}, True),
        ({"sharedNoise": {"colludingSites": 3}}, False),
        ({"sharedNoise": {}, "requiredFilters": [CLIP]}, False),
    ],
)
def test_the_hospital_decides_how_many_sites_may_collude(privacy, is_admitted):
    objections = violates_privacy(shared_plan(colluding=2), Privacy.model_validate(privacy), "north")
    assert [each.reason for each in objections] == ([] if is_admitted else ["SharedNoiseNotAllowed"])


def test_a_hospital_does_not_rely_on_the_hub_to_keep_training_alone_out_of_a_private_job():
    plan = shared_plan(colluding=0)
    plan = plan.model_copy(update={"evaluation": plan.evaluation.model_copy(update={"train_alone": True})})
    assert [each.reason for each in violates_privacy(plan, Privacy(), "north")] == ["TrainingAloneNotAllowed"]


def test_a_small_site_shares_the_noise_of_many_features():
    # The mean of 3,072 features, as of volumes with four channels, at ε = 1.
    assert site_noise(shared_plan(), 30, 3072**0.5, 100) == pytest.approx(30 * 3072**0.5 / 2)


@pytest.mark.parametrize(
    ("training", "largest_weight", "message"),
    [
        ({"weightCap": 10**8}, 0, "round the shared noise away"),
        ({"optimizer": {"lr": 1e-6}}, 0, "round the shared noise away"),
        ({"weightCap": 1, "optimizer": {"lr": 10}}, 0, "exceed the range"),
        ({}, 1e8, "has a weight of"),
        ({}, 1311, "has a weight of"),  # 50 / 1,024 of it are the range of 64
    ],
)
def test_noise_that_would_not_reach_the_sum_is_refused(training, largest_weight, message):
    with pytest.raises(ValueError, match=message):
        site_noise(shared_plan(training=training), 10, 1, 50, largest_weight)


@pytest.mark.parametrize(("training", "factor"), [({}, 1), ({"weightCap": 1000}, 5)])
def test_only_a_site_that_a_cap_scales_down_adds_more_noise(training, factor):
    assert site_noise(shared_plan(training=training), 10, 1, 5000) == pytest.approx(factor * 10 / 2)


def test_the_smallest_centering_step_must_keep_its_noise_too():
    plain, centering = (shared_plan(noise={"targetEpsilon": 3} | more) for more in ({}, {"centeringRounds": 12}))
    # This gives noise of eight quantisation steps at each site, which the last centering step scales by 0.04.
    sensitivity = 8 * resolution(plain, SHARED_NOISE_EXPONENT) * 1024 * noise_parts(plain) ** 0.5

    assert site_noise(centering, 1, 25 * sensitivity, 50) == pytest.approx(25 * site_noise(plain, 1, sensitivity, 50))
    with pytest.raises(ValueError, match="round the shared noise away"):
        site_noise(centering, 1, sensitivity, 50)


def test_the_epsilon_of_a_sites_own_part_is_that_of_a_second_accountant():
    accounting = pytest.importorskip("dp_accounting")
    plan = shared_plan(noise={"noiseMultiplier": 12})
    accountant = accounting.pld.PLDAccountant(value_discretization_interval=1e-3)
    accountant.compose(accounting.GaussianDpEvent(site_noise(plan, 12, 1, 50)), 64)
    assert epsilon_alone(plan) == pytest.approx(accountant.get_epsilon(1e-5), rel=1e-3)


def test_a_site_that_adds_all_of_the_noise_keeps_the_jobs_epsilon():
    assert 2.9999 < epsilon_alone(shared_plan(colluding=4)) <= 3


def test_noise_to_signal_is_the_length_of_the_averaged_noise():
    # Five sites add noise of 12 to 64 sums each: the mean has a deviation of 12 × √(5 / 64) in each of 400 values.
    expected = 12 * (5 / 64) ** 0.5 * 400**0.5 / 250
    own, shared = (shared_plan(colluding, {"noiseMultiplier": 12}) for colluding in (0, 1))
    assert noise_to_signal(own, 400, [50] * 5) == pytest.approx(expected)
    assert noise_to_signal(shared, 400, [50] * 5) == pytest.approx(expected / 2)


def test_a_plan_that_cannot_learn_gets_a_warning():
    plan = shared_plan(0, model={"network": {}}, data={"dataset": "scans"})
    assert "350,000 trained parameters" in learning_warning(plan, 350_000, [100] * 5).message
    assert learning_warning(plan, 900, [100] * 5) is None
    assert learning_warning(plan, 350_000, [10_000] * 5) is None
