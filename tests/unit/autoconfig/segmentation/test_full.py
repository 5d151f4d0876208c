"""What the effort `full` chooses, and what it leaves out for jobs and sites that cannot use it."""

import math
from fnmatch import fnmatchcase

import pytest
from tests.unit.autoconfig.factories import job_spec, named, plan_for, site

from fedward_autoconfig import configure
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.plan import Exclude

CT = site((512, 512, 300), (0.8, 0.8, 1.5), channels=["ct"])
CARDIAC = site((216, 256, 10), (1.5, 1.5, 10))
PICTURES = site((600, 400))
PRIVATE = {"training": {"differentialPrivacy": {"noiseMultiplier": 1}}}


def spec_for(data, **options):
    return configure(named([data, data]), job_spec([data, data]), effort="full", **options).spec


@pytest.mark.parametrize("data", [PICTURES, CARDIAC])
def test_pictures_and_few_thick_slices_start_from_pretrained_weights(data):
    network = plan_for(data, data).model.network
    assert (network.name, network.pretrained) == ("MobileNetUNet", "timm/mobilenetv3_large_100.ra_in1k")
    assert plan_for(data, data, **PRIVATE).model.network.name == "DynUNet"


@pytest.mark.parametrize(
    ("cases", "model", "expected"),
    [
        (500, {}, 16_000),
        (2_000, {}, 60_000),
        (10_000, {}, 250_000),
        (500, {"network": {"name": "MobileNetUNet"}, "initial": {"job": "earlier"}}, 16_000),
        (500, {"network": {"name": "MobileNetUNet"}}, 250_000),
    ],
)
def test_a_pretrained_network_trains_as_long_as_nnunet_only_in_a_large_study(cases, model, expected):
    data = site((256, 256), cases=cases)
    plan = plan_for(data, data, model=model)
    steps = 2 * plan.training.local_epochs * math.ceil(0.8 * cases / plan.training.batch_size)
    assert plan.rounds.count * steps == pytest.approx(expected, rel=0.03)


@pytest.mark.parametrize("data", [CT, site((512, 512, 90), (0.8, 0.8, 5)), site((140, 170, 140)), site()])
def test_other_volumes_get_a_3d_network_with_deep_supervision(data):
    plan = plan_for(data, data)
    assert (plan.model.network.name, plan.model.network.args["deep_supervision"]) == ("DynUNet", True)
    assert min(plan.training.patch) > 1
    assert plan.training.augmentation.blur == 1


@pytest.mark.parametrize(
    "given",
    [
        PRIVATE,
        {"privacy": {"filters": [{"name": "svt"}]}},
        {"model": {"network": {"name": "DynUNet", "args": {"deep_supervision": False}}}},
        {"model": {"initial": {"job": "earlier"}}},
        {"model": {"local": ["output_block.*"]}},
        {"model": {"trainable": ["output_block.*"]}},
        {"privacy": {"filters": [{"name": "exclude", "tensors": ["output_block.*"]}]}},
    ],
)
def test_noise_other_weights_and_the_users_wish_rule_out_further_heads(given):
    network = configure(named([CT]), job_spec([CT], **given), effort="full").spec["model"]["network"]
    assert not network["args"].get("deep_supervision")
    assert "deep_supr_num" not in network["args"]


def test_patterns_that_name_the_further_heads_keep_them():
    local = ["output_block.*", "deep_supervision_heads.*", "*.super_head.*"]
    assert plan_for(CT, model={"local": local}).model.network.args["deep_supervision"]


def test_a_local_output_layer_beside_shared_further_heads_is_refused():
    network = {"name": "DynUNet", "args": {"deep_supervision": True}}
    with pytest.raises(UnresolvableError, match=r"model.local.*add deep_supervision_heads\.\* and"):
        plan_for(CT, model={"network": network, "local": ["output_block.*"]})


@pytest.mark.torch
@pytest.mark.parametrize(
    ("pattern", "outputs"), [("output_block.*", ("weight", "bias")), ("output*.bias", ("bias",)), ("input_block.*", ())]
)
def test_a_hospital_that_excludes_the_output_layer_sends_no_further_heads(pattern, outputs):
    from fedward_imaging.segmentation.networks import build_network

    plan = plan_for(CT, model={"network": {"name": "DynUNet", "args": {"filters": [2] * 5}}})
    names = build_network(plan).state_dict()
    required = [Exclude(name="exclude", tensors=(pattern,))]

    (rule,) = Allowance.of(plan, "north", min_cases=1, required_filters=required, limits=None, exports=()).filters

    matches = [{name for name in names if fnmatchcase(name, each)} for each in rule.tensors]
    assert all(matches), "the gateway refuses a pattern without a tensor"
    heads = {name for name in names if "head" in name and name.endswith(outputs)}
    assert len(heads) == 4 * len(outputs)
    assert set().union(*matches[1:]) == heads


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, ("Muon", 0.1)),
        ({"aggregation": {"secure": True}}, ("Muon", 0.1)),
        ({"training": {"optimizer": {"name": "AdamW"}}}, ("AdamW", 0.01)),
        ({"training": {"localSteps": 12}}, ("Muon", 0.1)),
        ({"training": {"localSteps": 11}}, ("AdamW", 0.01)),
        ({"training": {"localSteps": 11, "optimizer": {"name": "Muon"}}}, ("Muon", 0.1)),
        (PRIVATE, ("AdamW", 0.01)),
        ({"privacy": {"filters": [{"name": "svt"}]}}, ("AdamW", 0.01)),
        ({"model": {"initial": {"job": "earlier"}}}, ("AdamW", 0.01)),
    ],
)
def test_only_a_new_unet_without_noise_gets_muon_and_a_strong_weight_decay(given, expected):
    optimizer = plan_for(CT, CT, CT, **given).training.optimizer
    assert (optimizer.name, optimizer.weight_decay) == expected


@pytest.mark.parametrize(("cases", "expected"), [([10] * 13, "AdamW"), ([60] + [10] * 12, "Muon")])
def test_muon_needs_a_site_whose_epochs_make_a_long_enough_round(cases, expected):
    sites = [site((512, 512, 300), (0.8, 0.8, 1.5), channels=["ct"], cases=each) for each in cases]
    assert plan_for(*sites, training={"localEpochs": 1}).training.optimizer.name == expected


def steps_of_largest_site(cases, **given):
    plan = plan_for(*(site((512, 512, 300), (0.8, 0.8, 1.5), channels=["ct"], cases=each) for each in cases), **given)
    training = plan.training
    steps = training.local_steps or training.local_epochs * math.ceil(0.8 * max(cases) / training.batch_size)
    return plan.rounds.count * steps


@pytest.mark.parametrize(
    ("cases", "share"),
    [
        ([100] * 2, 1 / 2),
        ([65] * 3, 1 / 3),
        ([15] * 13, 1 / 3),
        ([40] + [15] * 12, 1 / 3),
        ([180] + [15] * 12, 1 / 2),
    ],
)
def test_the_largest_site_takes_at_least_a_third_of_nnunets_steps(cases, share):
    assert steps_of_largest_site(cases) == pytest.approx(share * 250_000, rel=0.03)


@pytest.mark.parametrize("given", [{"training": {"localSteps": 500}}, {"aggregation": {"algorithm": "Median"}}])
def test_unequal_sites_with_equal_steps_each_take_a_third(given):
    assert steps_of_largest_site([180] + [15] * 12, **given) == pytest.approx(250_000 / 3, rel=0.03)


@pytest.mark.parametrize(
    "given", [{"privacy": {"filters": [{"name": "svt"}]}}, {"model": {"initial": {"job": "earlier"}}}]
)
def test_many_sites_add_no_steps_to_a_job_with_noise_or_an_earlier_model(given):
    assert steps_of_largest_site([15] * 13, **given) == pytest.approx(250_000 / 13, rel=0.03)


@pytest.mark.parametrize(
    ("data", "network", "training", "expected"),
    [
        (PICTURES, "DynUNet", {}, (0.7, 0.1, None)),
        (CARDIAC, "DynUNet", {"patch": [128, 128, 1]}, (0.7, 0.1, None)),
        (PICTURES, "MobileNetUNet", {}, (0.7, 0.1, 1)),
        (CT, "DynUNet", {}, (0.36, None, 1)),
        (PICTURES, "DynUNet", PRIVATE["training"], (0.2, None, None)),
    ],
)
def test_a_2d_dynunet_shifts_its_crops_instead_of_blurring_them(data, network, training, expected):
    changes = plan_for(data, data, model={"network": {"name": network}}, training=training).training.augmentation
    assert (changes.probability, changes.translation, changes.blur) == expected


def test_a_2d_dynunet_with_a_noisy_filter_keeps_the_milder_augmentation():
    plan = plan_for(PICTURES, PICTURES, model={"network": {"name": "DynUNet"}}, privacy={"filters": [{"name": "svt"}]})
    assert (plan.training.augmentation.probability, plan.training.augmentation.blur) == (0.36, 1)


@pytest.mark.parametrize(
    "given", [{"model": {"initial": {"job": "earlier"}}}, {"privacy": {"filters": [{"name": "svt"}]}}]
)
def test_a_2d_dynunet_keeps_its_blur_in_fine_tuning_and_under_a_noisy_filter(given):
    changes = plan_for(PICTURES, PICTURES, **given).training.augmentation
    assert (changes.probability, changes.translation, changes.blur) == (0.36, None, 1)


@pytest.mark.torch
@pytest.mark.parametrize(("filters", "expected"), [([2, 3, 7], "AdamW"), ([2, 3, 8], "Muon")])
def test_the_trainer_accepts_the_optimiser_of_a_very_narrow_unet(filters, expected):
    from fedward_imaging.segmentation.networks import build_network
    from fedward_imaging.training.stepping import build_optimizer

    plan = plan_for(CT, model={"network": {"name": "DynUNet", "args": {"filters": filters}}})
    network = build_network(plan)
    optimizer = build_optimizer(network, [{"params": list(network.parameters())}], plan.training, 1e-3)
    assert type(optimizer).__name__ == expected


@pytest.mark.parametrize(
    ("sites", "steps", "momentum"), [(1, 80, None), (2, 80, 0.5), (4, 80, 0.6), (4, 240, 0.25), (4, 321, None)]
)
def test_momentum_at_the_server_makes_up_for_dividing_the_steps_of_short_rounds(sites, steps, momentum):
    plan = plan_for(*[CT] * sites, training={"localSteps": steps})
    assert getattr(plan.aggregation, "server_momentum", None) == momentum


def test_the_long_rounds_of_large_scans_have_momentum_only_on_request():
    assert plan_for(*[CT] * 4).aggregation.algorithm == "FedAvg"
    assert plan_for(*[CT] * 4, aggregation={"serverMomentum": 0.6}).aggregation.server_momentum == 0.6
    rate = {"serverLearningRate": 1.2}
    for given in (rate, rate | {"algorithm": "FedAvgM"}):
        assert plan_for(*[CT] * 4, aggregation=given).aggregation.server_momentum == 0


@pytest.mark.parametrize("steps", [128, 129, 200, 318, 319, 320, 321])
def test_momentum_fades_without_a_jump_in_a_rounds_advance(steps):
    plan = plan_for(*[CT] * 4, training={"localSteps": steps}, aggregation={"algorithm": "FedAvgM"})
    assert steps / (1 - plan.aggregation.server_momentum) == pytest.approx(320, rel=0.02)


@pytest.mark.parametrize(("first", "rate"), [(32, 1e-3), (64, 1e-3), (8, 4e-3), (2, 5e-3)])
def test_a_narrower_network_takes_larger_steps(first, rate):
    network = {"name": "DynUNet", "args": {"filters": [first, 64, 64, 64]}}
    assert plan_for(site(), model={"network": network}).training.optimizer.lr == pytest.approx(rate)


def test_only_a_new_dynunet_that_trains_long_on_mirror_images_predicts_them():
    assert plan_for(CT).training.mirror_prediction
    others = [plan_for(CARDIAC), plan_for(CT, training={"mirror": []})]
    others.append(plan_for(site(), effort="quick", training={"mirror": [0]}))
    assert [plan.training.mirror_prediction for plan in others] == [None] * 3


def test_the_deadline_allows_for_predicting_mirror_images():
    data = {"validationFraction": 0.5}
    mirrored, plain = (plan_for(CT, CT, data=data, training={"mirrorPrediction": each}) for each in (True, False))
    assert mirrored.rounds.deadline_s > plain.rounds.deadline_s
