"""When a private segmentation gets the linear head on DINOv2, and which ε it then has."""

import pytest
from tests.unit.protocol.configuration.factories import job_spec, named, plan_for, site
from tests.unit.protocol.configuration.test_slices import PICTURES, THICK, quick

from fedward_autoconfig import configure
from fedward_autoconfig.capabilities import Capabilities
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.privacy.loss import training_loss
from fedward_protocol.privacy.shared_noise import noise_parts

PRIVATE = {"differentialPrivacy": {"targetEpsilon": 8}}
PROBE = {"network": {"name": "DINOv2Probe"}}


@pytest.mark.parametrize(("data", "given"), [(PICTURES, {}), (THICK, {}), (THICK, {"model": PROBE})])
def test_pictures_and_slices_get_the_same_probe_at_any_effort(data, given):
    short, full = (plan_for(data, data, effort=effort, training=PRIVATE, **given) for effort in ("quick", "full"))
    assert short.model.is_probe
    assert (short.model, short.training) == (full.model, full.training)
    assert short.evaluation.noise.epsilon == 8


@pytest.mark.parametrize(
    ("given", "options", "network"),
    [
        ({}, {"capabilities": Capabilities.of_sites(["0.5.0"])}, "ResNetUNet"),
        ({}, {"has_pretrained": False}, "DynUNet"),
        ({"training": PRIVATE | {"batchSize": 32}}, {}, "ResNetUNet"),
        ({"training": {"differentialPrivacy": {"noiseMultiplier": 1}}}, {}, "ResNetUNet"),
        ({"rounds": {"count": 3}}, {}, "ResNetUNet"),
    ],
)
def test_older_sites_missing_weights_and_settings_of_dp_sgd_get_no_probe(given, options, network):
    spec = job_spec([PICTURES], **({"training": PRIVATE} | given))
    assert configure(named([PICTURES]), spec, effort="quick", **options).spec["model"]["network"]["name"] == network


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
