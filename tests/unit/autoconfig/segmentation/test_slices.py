"""When a pretrained 2D network and post-processing are chosen, and that a site of version 0.2 gets neither."""

import numpy as np
import pytest
from tests.unit.autoconfig.factories import job_spec, named, plan_for, site
from tests.unit.autoconfig.segmentation.factories import PICTURES, THICK, lesion, quick

from fedward_autoconfig import ConfigurationError, configure
from fedward_protocol.datasets.statistics import LabelStatistics

RADIOGRAPHS = site((600, 400), (0.5, 0.5), labels=[lesion()])


def test_only_a_pretrained_mobilenet_gets_muon_and_with_it_fewer_steps():
    many = site((600, 400), labels=[lesion(thickness=90)], cases=200)
    muon = quick(many, many)
    adamw = quick(many, many, training={"optimizer": {"name": "AdamW"}})
    assert muon.training.optimizer.name == "Muon"
    epochs = [plan.rounds.count * plan.training.local_epochs for plan in (muon, adamw)]
    assert epochs[0] / epochs[1] == pytest.approx(5 / 8, abs=0.05)
    for other in (
        quick(many, many, model={"network": {"name": "MobileNetUNet"}}),
        quick(many, many, training={"differentialPrivacy": {"noiseMultiplier": 1}}),
        quick(site(), site()),
    ):
        assert other.training.optimizer.name == "AdamW"


@pytest.mark.parametrize(("sites", "cases"), [(3, 400), (3, 500), (3, 5000), (6, 100), (8, 100), (10, 50), (20, 40)])
def test_many_sites_or_cases_leave_enough_rounds_for_momentum(sites, cases):
    plan = quick(*[site((512, 512), labels=[lesion(thickness=90)], cases=cases)] * sites)
    assert plan.aggregation.algorithm == "FedAvgM"


@pytest.mark.parametrize(
    ("data", "axis"),
    [(RADIOGRAPHS, None), (THICK, 2), (site((20, 300, 300), (4, 0.5, 0.5)), 0), (site((99, 30, 99), (1, 2, 1)), 1)],
)
def test_pictures_and_thick_slices_get_the_pretrained_network_and_whole_slices(data, axis):
    plan = quick(data, data)
    network = plan.model.network
    assert (network.name, network.pretrained) == ("MobileNetUNet", "timm/mobilenetv3_large_100.ra_in1k")
    assert network.args.get("slice_axis") == axis
    coverage = np.multiply(plan.training.patch, plan.training.spacing) / data.extent
    assert all(share == pytest.approx(1, abs=0.1) for index, share in enumerate(coverage) if index != axis)
    assert axis is None or plan.training.patch[axis] == 1


@pytest.mark.parametrize(
    "data", [site((140, 170, 140)), site((512, 512, 300), (0.8, 0.8, 0.5)), site((128, 128, 80), (1.875, 1.875, 1.87))]
)
def test_large_volumes_get_axial_slices_whatever_their_spacing(data):
    plan = quick(data)
    assert (plan.model.network.name, plan.training.patch[2]) == ("MobileNetUNet", 1)


def test_with_dp_sgd_pictures_get_a_linear_head_on_the_frozen_encoder():
    plan = quick(PICTURES, PICTURES, training={"differentialPrivacy": {"noiseMultiplier": 1}})
    assert plan.model.network.pretrained == "timm/resnet18.a1_in1k"
    assert (plan.model.network.args["linear"], plan.model.trainable) == (True, ("head.*",))
    assert plan.training.differential_privacy.noise_multiplier == 1


@pytest.mark.parametrize(
    ("data", "given"),
    [
        (site((64, 64, 48)), {}),
        (site((40, 40, 10), (1, 1, 5)), {}),
        (THICK, {"training": {"patch": [64, 64, 16]}}),
        (THICK, {"training": {"spacing": [2, 2, 2]}}),
        (THICK, {"training": {"differentialPrivacy": {"noiseMultiplier": 1}}}),
        (site((64, 64, 48)), {"training": {"differentialPrivacy": {"targetEpsilon": 8}}}),
        (THICK, {"privacy": {"filters": [{"name": "gaussianNoise", "maxNorm": 1, "multiplier": 1}]}}),
        (THICK, {"privacy": {"filters": [{"name": "exclude", "tensors": ["output_block.*"]}]}}),
        (THICK, {"model": {"network": {"name": "DynUNet"}}}),
    ],
)
def test_small_scans_noise_and_the_users_settings_keep_the_dynunet(data, given):
    assert quick(data, **given).model.network.name == "DynUNet"


def test_a_finer_spacing_within_the_slices_keeps_the_pretrained_network():
    plan = quick(THICK, training={"spacing": [0.9, 0.9, 5]})
    assert (plan.model.network.name, plan.training.spacing) == ("MobileNetUNet", (0.9, 0.9, 5))


def test_a_3d_network_on_parts_of_scans_gets_context_augmentation_and_background():
    brain = site((140, 170, 140))
    training = quick(brain, model={"network": {"name": "DynUNet"}}).training
    assert np.prod(np.multiply(training.patch, training.spacing) / brain.extent) > 1 / 6
    assert (training.mirror, training.foreground_fraction) == ((0,), 0.33)
    assert training.augmentation.rotation > 0 == quick(site()).training.augmentation.rotation


def test_predictions_are_mirrored_only_if_training_crops_are():
    assert quick(THICK).model.network.args["mirror_axis"] == 0
    lung = LabelStatistics(name="lung", value=1, two_sided_axes=[1])
    assert "mirror_axis" not in quick(site((600, 400), labels=[lung])).model.network.args


def test_a_thin_label_keeps_a_finer_grid():
    vessels = site((600, 400), labels=[lesion(thickness=12)])
    assert quick(vessels).training.resized_shape == pytest.approx((600 / 1.5, 400 / 1.5), rel=0.02)
    assert min(quick(RADIOGRAPHS).training.spacing) > 1.5


def test_pictures_without_a_spacing_are_resized_whatever_each_sites_resolution():
    small = site((150, 100), labels=[lesion(thickness=22)])
    training = quick(PICTURES, small).training
    assert (training.resize, training.spacing) == (True, None)
    assert training.patch[0] / training.patch[1] == pytest.approx(1.5, abs=0.15)


@pytest.mark.parametrize("cases", [10, 500])
def test_pictures_with_a_spacing_are_resized_beside_those_without(cases):
    probe = site((600, 400), (0.08, 0.08), cases=cases, labels=[lesion(thickness=7)])
    same = site((600, 400), cases=cases, labels=[lesion(thickness=7 / 0.08)])
    assert quick(PICTURES, probe).training == quick(PICTURES, same).training


def test_a_site_with_small_pictures_does_not_thin_the_labels_of_another():
    small = site((64, 64), cases=90, labels=[lesion(thickness=9)])
    training = quick(small, site((1024, 1024), cases=20, labels=[lesion(thickness=70)])).training
    assert (training.resize, training.patch) == (True, (128, 128))


def test_resized_pictures_keep_their_proportions():
    wide = site((1500, 500), cases=90, labels=[lesion(thickness=100)])
    assert quick(wide, site((150, 50), labels=[lesion(thickness=10)])).training.patch == (224, 80)


@pytest.mark.parametrize(
    ("other", "training"),
    [
        (site((600, 400), labels=[lesion(thickness=90)], cases=90, nonzero_fraction=0.5), {}),
        (PICTURES, {"resize": False}),
        (PICTURES, {"spacing": [2, 2]}),
    ],
    ids=["masked", "turned off", "given spacing"],
)
def test_other_pictures_keep_their_scale(other, training):
    chosen = quick(PICTURES, other, training=training).training
    assert not chosen.resize
    assert chosen.spacing is not None


@pytest.mark.parametrize(("step", "thickness"), [(0.5, 6), (1, 12)])
def test_a_thin_label_at_one_site_chooses_the_size_of_all_images(step, thickness):
    thin = site((600, 400), (step, step), labels=[lesion(thickness=thickness)])
    assert quick(PICTURES, thin).training.resized_shape == pytest.approx((600 / 1.5, 400 / 1.5), rel=0.02)


def test_a_dynunet_gets_no_spacing_if_the_job_resizes():
    plan = plan_for(PICTURES, model={"network": {"name": "DynUNet"}}, training={"resize": True})
    assert (plan.model.network.name, plan.training.spacing) == ("DynUNet", None)


def test_a_given_resnet_gets_a_patch_and_only_the_weights_that_the_job_names():
    plan = plan_for(site((240, 240, 155)), model={"network": {"name": "ResNetUNet"}})
    assert (plan.training.patch, plan.model.network.pretrained) == ((240, 240, 1), None)
    with pytest.raises(ConfigurationError, match="multiple of 16"):
        quick(PICTURES, model={"network": {"name": "ResNetUNet"}}, training={"patch": [100, 96]})


@pytest.mark.parametrize(
    ("labels", "expected"),
    [
        ([lesion(), lesion(cases=3)], ("lesion",)),
        ([lesion(), lesion(cases=0, one_piece=None)], ("lesion",)),
        ([lesion(), lesion(one_piece=False)], None),
        ([lesion(), lesion(cases=None, one_piece=None)], None),
        ([lesion(), lesion(cases=None, one_piece=None, thickness=None)], ("lesion",)),
        ([lesion(cases=None), lesion(cases=None)], ("lesion",)),
        ([lesion(cases=9), lesion(cases=9)], None),
    ],
)
def test_smaller_pieces_may_be_dropped_only_if_many_labels_show_that_there_are_none(labels, expected):
    assert quick(*(site(labels=[label]) for label in labels)).training.largest_component == expected


def test_a_region_of_two_labels_keeps_its_pieces():
    kidneys = site(labels=[lesion("left"), lesion("right", 2)])
    plan = quick(kidneys, data={"regions": {"both": ["left", "right"], "one": ["left"]}})
    assert plan.training.largest_component == ("one",)


@pytest.mark.parametrize("data", [THICK, PICTURES, site((512, 512, 300), cases=150)])
def test_a_run_of_the_usual_size_evaluates_at_least_five_trained_models(data):
    plan = quick(data, data)
    assert plan.rounds.count // plan.evaluation.every >= 5


def test_slices_with_sided_labels_are_not_mirrored_for_that_reason():
    sites = [site((256, 256, 30), (1, 1, 5), labels=[LabelStatistics(name="kidney", value=1, two_sided_axes=[1, 2])])]
    made = configure(named(sites), job_spec(sites), effort="quick")
    (choice,) = (each for each in made.choices if each.field == "training.mirror")
    assert (choice.value, choice.reason) == (
        [],
        "the masks do not show each label on both sides of the left-right axis",
    )
