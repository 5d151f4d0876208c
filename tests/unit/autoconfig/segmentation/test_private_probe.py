"""When a private segmentation gets the linear head on DINOv2, and which ε it then has."""

import pytest
from tests.unit.autoconfig.earlier_models import planned, trained
from tests.unit.autoconfig.factories import job_spec, named, plan_for, site
from tests.unit.autoconfig.segmentation.factories import PICTURES, THICK, quick

from fedward_autoconfig import configure
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_operator.hub.cautions import cautions
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.privacy.loss import training_loss
from fedward_protocol.privacy.shared_noise import noise_parts
from fedward_protocol.privacy.utility import learning_warning, noise_to_signal

PRIVATE = {"differentialPrivacy": {"targetEpsilon": 8}}
PROBE = {"network": {"name": "DINOv2Probe"}}
UNEQUAL = [site((256, 256), cases=cases) for cases in (40, 10, 10)]


@pytest.mark.parametrize(("data", "given"), [(PICTURES, {}), (THICK, {}), (THICK, {"model": PROBE})])
def test_pictures_and_slices_get_the_same_probe_at_any_effort(data, given):
    short, full = (plan_for(data, data, effort=effort, training=PRIVATE, **given) for effort in ("quick", "full"))
    assert short.model.is_probe
    assert short.model.network.args["guided"]
    assert (short.model, short.training) == (full.model, full.training)
    assert short.evaluation.noise.epsilon == 8


@pytest.mark.parametrize("training", [PRIVATE | {"localSteps": 32}, {"differentialPrivacy": {"noiseMultiplier": 1}}])
def test_settings_of_dp_sgd_get_no_probe(training):
    spec = job_spec([PICTURES], training=training)
    assert configure(named([PICTURES]), spec, effort="quick").spec["model"]["network"]["name"] == "ResNetUNet"


def test_thousands_of_patients_and_a_gpu_train_a_whole_network():
    large = site((256, 256), cases=3000)
    assert plan_for(large, large, effort="full", training=PRIVATE).model.network.name == "DynUNet"


def test_the_epsilon_of_a_fixed_noise_counts_no_sampling():
    training = {"differentialPrivacy": {"noiseMultiplier": 5}}
    plan = quick(PICTURES, model=PROBE, training=training, rounds={"count": 25})
    # 25 such sums are one Gaussian mechanism with a deviation of 1, whose ε at δ = 1e-5 is 4.377.
    assert training_loss(plan, patients=1000).epsilon == pytest.approx(4.377, abs=0.001)
    assert plan.evaluation.noise.epsilon == 4.37


def test_sites_can_share_the_noise_of_a_probe():
    training = {"differentialPrivacy": {"targetEpsilon": 8, "sharedNoise": {}}}
    plan = quick(*[THICK] * 5, training=training, rounds={"quorum": "100%"})
    assert plan.aggregation.is_secure
    assert noise_parts(plan) == 4


@pytest.mark.parametrize(("field", "value"), [("localSteps", 5), ("channelDropout", 0.1), ("patch", [64, 64, 8])])
def test_a_probe_refuses_what_it_cannot_follow(field, value):
    with pytest.raises(UnresolvableError, match=f"training.{field}"):
        quick(THICK, model=PROBE, training=PRIVATE | {field: value})


def test_only_the_user_gives_a_private_model_its_largest_component_and_later_jobs_keep_it():
    earlier = trained(THICK, training=PRIVATE | {"largestComponent": ["liver"]})
    continued, _ = planned(THICK, earlier, training=PRIVATE)
    scored, _ = planned(THICK, earlier, rounds={"count": 0}, evaluation={"noise": {"epsilon": 3}})
    for plan in (earlier.plan, continued, scored):
        assert plan.training.largest_component == ("liver",)
        assert plan.evaluation.noise is not None
    voted = trained(THICK, training={"largestComponent": ["liver"]})
    assert planned(THICK, voted, training=PRIVATE)[0].training.largest_component is None


def test_with_much_noise_all_patients_train_and_large_sites_count_for_more():
    plan = quick(*UNEQUAL, training=PRIVATE)
    assert (plan.data.validation_fraction, plan.aggregation.weight_exponent) == (0, 1.5)
    # The weights are 8 : 1 : 1, and each site's mean has the noise 1 / (μ × patients).
    expected = ((0.8 / 40) ** 2 + 2 * (0.1 / 10) ** 2) ** 0.5 / 1.666
    assert noise_to_signal(plan, 1, [40, 10, 10]) == pytest.approx(expected, rel=1e-3)


@pytest.mark.parametrize(
    ("sites", "given", "validation", "exponent"),
    [
        (UNEQUAL[1:], {}, 0, None),
        (UNEQUAL, {"aggregation": {"secure": True}}, 0, 1.5),
        (UNEQUAL, {"aggregation": {"algorithm": "Median"}}, 0, None),
        (UNEQUAL, {"data": {"validationFraction": 0.1}}, 0.1, 1.5),
        (UNEQUAL, {"evaluation": {"every": 10}}, None, 1.5),
        (UNEQUAL, {"rounds": {"patience": 3}}, None, 1.5),
        ([site((256, 256), cases=2000), *UNEQUAL], {}, None, None),
    ],
)
def test_validation_and_equal_shares_stay_where_they_are_needed_or_cost_little(sites, given, validation, exponent):
    spec = configure(named(sites), job_spec(sites, training=PRIVATE, **given), effort="quick").spec
    assert (spec["data"].get("validationFraction"), spec["aggregation"].get("weightExponent")) == (validation, exponent)


@pytest.mark.parametrize(("patients", "is_warned"), [(18, True), (25, False)])
def test_a_probe_gets_a_warning_once_its_noise_exceeds_its_signal(patients, is_warned):
    # Its 1,158 trained weights have noise of the length √1158 / 1.666, which is as long as 20 patients' gradients.
    plan = quick(site((256, 256), cases=patients, labels=("lesion",)), training=PRIVATE)
    assert (learning_warning(plan, 2 * 1159, [patients]) is not None) == is_warned


@pytest.mark.parametrize("data", [{}, {"testFraction": 0.2}, {"validationFraction": 0.2}])
def test_a_job_that_scores_nobody_says_that_this_takes_test_patients(data):
    warnings = cautions({"model": {"auto": {}}, "data": data}, quick(*UNEQUAL, training=PRIVATE, data=data), None)
    assert any("data.testFraction" in each.remedy for each in warnings) == (not data)


@pytest.mark.parametrize(
    ("given", "cause"),
    [
        ({"data": {"validationFraction": 0}}, "only for a DINOv2Probe"),
        ({"training": PRIVATE, "data": {"validationFraction": 0}, "rounds": {"patience": 3}}, "rounds.patience"),
        ({"training": PRIVATE, "data": {"testFraction": 0.8}}, "no training patients"),
    ],
)
def test_no_validation_and_other_weights_are_refused_where_they_cannot_work(given, cause):
    with pytest.raises(ValueError, match=cause):
        quick(*UNEQUAL, **given)


@pytest.mark.parametrize(
    ("before", "now", "is_warned"),
    [
        ({}, {}, True),
        ({}, {"testFraction": 0.2}, True),
        ({"testFraction": 0.2}, {"testFraction": 0.2}, False),
        ({"validationFraction": 0.2}, {}, False),
    ],
)
def test_a_job_is_warned_if_all_its_patients_have_trained_its_initial_model(before, now, is_warned):
    earlier = EarlierModel(quick(*UNEQUAL, training=PRIVATE, data=before))
    plan = quick(*UNEQUAL, training=PRIVATE, data=now | {"validationFraction": 0.2})
    assert any("there may be none" in str(each) for each in cautions({}, plan, earlier)) == is_warned
