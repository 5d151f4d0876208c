"""The rules of automatic configuration, without the constants of the schedule."""

import copy
import functools
import math
import subprocess
import sys

import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from tests.unit.autoconfig.factories import channel, job_spec, named, plan_for, site

from fedward_autoconfig import ConfigurationError, configure
from fedward_autoconfig.programs import configure_program
from fedward_protocol.datasets.statistics import LabelStatistics

CT = site((512, 512, 300), (0.8, 0.8, 1.5), channels=["ct"])
BRATS = site(format="brats2021", labels=["core", "oedema", LabelStatistics(name="enhancing", value=4)])


def painted(plan):
    return [(each.region, each.value) for each in plan.data.label_values]


@pytest.mark.parametrize("effort", ["quick", "full"])
def test_the_result_is_explicit_and_independent_of_the_order_of_sites(effort):
    sites = [site(), site((60, 60, 20), (0.5, 0.5, 3), labels=["Tumor", "Liver"])]
    spec = job_spec(sites, training={"optimizer": {}}, evaluation={})
    before = copy.deepcopy(spec)
    made = configure(named(sites), spec, effort=effort)
    assert spec == before
    assert made == configure(dict(reversed(named(sites).items())), spec, effort=effort)
    assert configure(named(sites), made.spec, effort=effort).choices == ()
    for choice in made.choices:
        assert functools.reduce(dict.get, choice.field.split("."), made.spec) == choice.value
        assert choice.reason


def test_the_rules_need_no_numpy():
    code = "import sys, fedward_autoconfig; assert 'numpy' not in sys.modules"
    subprocess.run([sys.executable, "-c", code], check=True)


@settings(max_examples=40)
@given(st.lists(st.text(min_size=1, max_size=64).filter("ignore".__ne__), min_size=1, unique=True))
@example(["肝", "脾", "label_1", "label_1_1", "x" * 40 + "left", "x" * 40 + "right", "Läsion", "lasion", "1"])
def test_labels_in_any_script_keep_a_region_and_their_value(labels):
    plan = plan_for(site(labels=labels))
    assert [(value, *plan.data.regions[region]) for region, value in painted(plan)] == list(enumerate(labels, 1))


def test_brats_keeps_its_nested_regions():
    plan = plan_for(BRATS, site(cases=5, labels=["edema", "non-enhancing tumor", "enhancing tumour"]))
    assert (plan.data.regions, plan.training.activation) == (None, "sigmoid")
    assert painted(plan) == [("wt", 2), ("tc", 1), ("et", 4)]


def test_the_three_labels_of_brats_are_nested_in_any_layout_but_not_for_a_program():
    task01 = site(labels=["edema", "non-enhancing tumor", "enhancing tumour"])
    plan = plan_for(task01, task01)
    assert (painted(plan), plan.training.activation) == ([("wt", 1), ("tc", 2), ("et", 3)], "sigmoid")
    assert len(configure_program({"north": task01}, {"data": {"dataset": "data"}}).spec["data"]["regions"]) == 3
    assert len(plan_for(site(labels=["edema", "necrosis", "non-enhancing tumor", "enhancing"])).data.regions) == 4


def test_synonyms_stay_apart_if_every_site_has_both():
    both = site(labels=["necrosis", "non-enhancing tumor"])
    plan = plan_for(both, both)
    assert (painted(plan), plan.training.activation) == ([("necrosis", 1), ("non-enhancing_tumor", 2)], "softmax")
    assert painted(plan_for(both, site(labels=["core"]))) == [("necrosis", 1)]


def test_the_activation_follows_the_overlap_of_regions():
    assert plan_for(site()).training.activation == "softmax"
    assert plan_for(site(), site(overlapping=True)).training.activation == "sigmoid"
    nested = plan_for(site(), data={"regions": {"lesion": ["Tumor"], "organ": ["liver", "tumour"]}})
    assert (nested.training.activation, painted(nested)) == ("sigmoid", [("organ", 1), ("lesion", 2)])


def test_a_label_is_a_region_if_any_site_has_drawn_it():
    undrawn = site(labels=["liver", LabelStatistics(name="tumour", value=2, drawn=False)])
    assert list(plan_for(undrawn).data.regions) == ["liver"]
    assert list(plan_for(undrawn, site(cases=3)).data.regions) == ["liver", "tumour"]


def test_a_site_that_could_train_no_region_is_refused_unless_its_organ_may_cover_the_lesion():
    undrawn = site(labels=["liver", LabelStatistics(name="tumour", value=2, drawn=False)])
    data = {"regions": {"liver": ["liver", "tumour"], "tumour": ["tumour"]}}
    with pytest.raises(ConfigurationError, match="give it both values"):
        plan_for(undrawn, site(), data=data)
    assert plan_for(undrawn.model_copy(update={"overlapping": True}), site(), data=data)


@pytest.mark.parametrize(("regions", "metrics"), [(30, None), (31, 65), (512, 1027)])
def test_every_region_has_room_for_its_metrics(regions, metrics):
    assert plan_for(site(labels=map(str, range(regions)))).evaluation.max_metrics == metrics


def test_the_window_has_the_moments_of_the_pooled_intensities():
    random = np.random.default_rng(0)
    values = [random.normal(50, 20, 300), random.normal(180, 40, 100)]
    found = [channel("ct", mean=each.mean(), std=each.std(), lower=each.min(), upper=each.max()) for each in values]
    (window,) = plan_for(site(cases=30, channels=found[:1]), site(cases=10, channels=found[1:])).training.normalization
    pooled = np.concatenate(values)
    expected = (pooled.mean(), pooled.std(), pooled.min(), pooled.max())
    assert (window.mean, window.std, window.lower, window.upper) == pytest.approx(expected, abs=0.06)


def test_a_window_needs_hounsfield_units_at_every_site():
    offset = site(cases=1, channels=[channel("ct", hounsfield=False)])
    assert plan_for(CT, offset).training.normalization[0].method == "zscore"


def test_given_modalities_select_and_order_the_channels():
    plan = plan_for(
        site(channels=["ct", "t2f", "pet"]), site(channels=["t2f", "ct"]), data={"modalities": ["FLAIR", "CT"]}
    )
    assert [each.method for each in plan.training.normalization] == ["zscore", "window"]


def test_only_a_long_training_mirrors_whole_volumes():
    assert plan_for(site()).training.mirror == (0, 1, 2)
    assert plan_for(site(), effort="quick").training.mirror == ()


def test_the_patch_follows_spacing_memory_and_batch_size():
    voxels = math.prod(plan_for(CT).training.patch)
    assert plan_for(CT, training={"spacing": [6.4, 6.4, 7.1]}).training.patch == (64, 64, 64)
    assert math.prod(plan_for(CT, memory_gib=32).training.patch) == pytest.approx(4 * voxels, rel=0.3)
    assert math.prod(plan_for(CT, training={"batchSize": 8}).training.patch) == pytest.approx(voxels / 4, rel=0.3)


def test_quick_effort_coarsens_only_large_scans():
    assert plan_for(site(), effort="quick").training.spacing == (1, 1, 1)
    slices = plan_for(CT, effort="quick").training
    assert np.multiply(slices.patch, slices.spacing) == pytest.approx([*CT.extent[:2], CT.spacing[2]])
    crops = plan_for(CT, effort="quick", model={"network": {"name": "DynUNet"}}).training
    assert all(np.multiply(crops.patch, crops.spacing) > np.divide(CT.extent, 3))


@pytest.mark.parametrize("effort", ["quick", "full"])
def test_given_fields_win_even_if_they_are_zero_or_part_of_a_section(effort):
    training = {"localEpochs": 3, "mirror": [], "optimizer": {"lr": 0.5}, "augmentation": {"intensity": 0}}
    plan = plan_for(CT, effort=effort, training=training, rounds={"count": 0, "deadline": "7s"})
    free = plan_for(CT, effort=effort).training
    assert (plan.training.local_epochs, plan.training.local_steps, plan.training.mirror) == (3, None, ())
    assert plan.training.optimizer == free.optimizer.model_copy(update={"lr": 0.5})
    assert plan.training.augmentation == free.augmentation.model_copy(update={"intensity": 0})
    assert (plan.rounds.count, plan.rounds.deadline_s) == (0, 7)


def test_longer_rounds_are_fewer_and_get_more_time():
    short, long = (plan_for(CT, training={"localSteps": steps}).rounds for steps in (500, 50_000))
    assert long.count < short.count
    assert long.deadline_s > short.deadline_s


def test_differential_privacy_takes_larger_batches_and_no_measured_window():
    private = {"differentialPrivacy": {"targetEpsilon": 8}}
    unet = plan_for(CT, training=private, model={"network": {"name": "DynUNet"}}).training
    assert unet.batch_size > plan_for(CT).training.batch_size
    for training in (unet, plan_for(CT, training=private).training):
        assert (training.normalization[0].lower, training.normalization[0].upper) == (-1000, 1000)


@pytest.mark.parametrize(
    ("sites", "fields", "message"),
    [
        ([], {}, "no site has shared statistics"),
        ([site(), site(cases=0)], {}, "south has no usable case"),
        ([site(), site((9, 9))], {}, "2D images at south and volumes at north"),
        ([site(extent=[1, 1])], {}, "north reports impossible scan sizes"),
        ([site(), CT], {}, "north has no channel ct, only mri"),
        ([site(), site(labels=["liver"])], {}, "south has no label tumour"),
        ([site(labels=[])], {}, "no site has annotated a label"),
        ([BRATS, site()], {}, "the labels of south are liver, tumour"),
        ([BRATS], {"training": {"activation": "softmax"}}, "regions overlap"),
        ([CT], {"data": {"regions": {"spleen": ["spleen"]}}}, "north has no label spleen"),
        ([CT], {"data": {"labelValues": [{"region": "spleen", "value": 1}]}}, "labelValues names spleen"),
        ([CT], {"training": {"patch": [64, 64]}}, "patch needs 3 numbers"),
        ([CT], {"training": {"batchSize": 0}}, "training.batchSize: "),
        ([CT], {"training": {"normalization": [{"method": "zscore"}] * 2}}, "normalization"),
        ([CT], {"memory_gib": 1e-6}, "raise model.auto.memory"),
        ([CT], {"model": {"network": {"name": "Unet"}}}, "use DynUNet"),
        ([CT], {"model": {"network": {"name": "UNet"}}}, "args.channels must be a list"),
        ([CT], {"model": {"script": {}}}, "only the built-in task"),
    ],
)
def test_what_cannot_be_configured_is_explained(sites, fields, message):
    with pytest.raises(ConfigurationError, match=message):
        plan_for(*sites, **fields)


def test_a_synonym_that_only_a_smaller_site_tells_apart_is_not_lost():
    plan = plan_for(site(labels=["necrosis"]), site(cases=5, labels=["necrosis", "non-enhancing tumor"]))
    assert plan.data.regions == {"necrosis": ("necrosis", "non-enhancing tumor")}


def test_an_organ_does_not_cover_a_lesion_that_overlaps_it_only_at_a_smaller_site():
    plan = plan_for(site(labels=["cyst", "liver"]), site(cases=5, labels=["Liver", "Cyst"], overlapping=True))
    assert painted(plan) == [("liver", 2), ("cyst", 1)]
