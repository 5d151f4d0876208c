"""How the Dice that the masks keep chooses the spacing, and what the plan states about it."""

import math

import pytest
from tests.unit.autoconfig.factories import job_spec, named, plan_for, site

from fedward_autoconfig import ConfigurationError, configure
from fedward_autoconfig.segmentation.resolution import ceiling_warning
from fedward_protocol.datasets.statistics import LabelStatistics


def label(name, thickness, *kept_dice, value=1):
    return LabelStatistics(name=name, value=value, cases=40, thickness=thickness, kept_dice=kept_dice)


VESSEL = label("vessel", 9, 0.98, 0.92, 0.8, 0.4)
CAPILLARY = label("vessel", 3, 0.88, 0.6, 0.2, 0)
LUNG = label("lung", 300, 1, 1, 0.99, 0.99, value=2)
ABDOMEN = site(
    (512, 512, 400),
    (0.8, 0.8, 1),
    labels=[label("liver", 80, 1, 1, 0.99, 0.97), label("gland", 4, 0.92, 0.7, 0.2, 0, value=2)],
)


def quick(*sites, **given):
    return plan_for(*sites, effort="quick", **given)


def test_thin_structures_get_crops_at_the_scale_that_their_masks_need():
    assert quick(site((960, 960), labels=[VESSEL])).training.resized_shape == pytest.approx([960 / 1.75] * 2, rel=0.02)
    assert quick(site((960, 960), labels=[LUNG])).training.resized_shape == (128, 128)


def test_the_site_with_the_finest_labels_decides():
    sites = site((960, 960), labels=[VESSEL], cases=90), site((960, 960), labels=[CAPILLARY], cases=10)
    assert quick(*sites).training.resized_shape == (960, 960)


SMALL_RETINA = site((500, 500), labels=[label("vessel", 5, 0.92, 0.8, 0.4, 0.1)], cases=10)
LARGE_RETINA = site((4000, 4000), labels=[label("vessel", 40, 1, 0.99, 0.98, 0.92)], cases=30)
RETINA_WITH_SPACING = site((4000, 4000), (0.005, 0.005), labels=[label("vessel", 0.2, 1, 0.99, 0.98, 0.92)])


@pytest.mark.parametrize("large", [LARGE_RETINA, RETINA_WITH_SPACING])
def test_one_view_at_two_resolutions_gets_the_one_size_that_keeps_its_thin_label(large):
    plan = quick(SMALL_RETINA, large)
    # The large masks keep 0.985 at a sixth of their size.
    assert plan.training.picture_size == pytest.approx((4000 / 6, 4000 / 6), rel=0.02)
    assert (plan.training.resize, plan.training.spacing) == (True, None)
    assert max(plan.training.patch) < 200
    assert ceiling_warning(plan, [SMALL_RETINA, large]) is None


def test_tiles_of_two_sizes_at_one_magnification_keep_their_scale():
    training = quick(site((256, 256), labels=[VESSEL]), site((1000, 1000), labels=[VESSEL])).training
    assert not training.resize
    assert training.spacing == pytest.approx((1.75, 1.75), rel=0.02)


@pytest.mark.parametrize("given", [{"resize": False}, {"spacing": [2, 2]}])
def test_a_job_that_sets_its_own_grid_gets_no_picture_size(given):
    assert quick(SMALL_RETINA, LARGE_RETINA, training=given).training.picture_size is None


@pytest.mark.parametrize(("step", "thickness"), [(1, 20), (0.0002, 0.002)], ids=["rounding", "unit"])
def test_neither_rounding_nor_a_unit_passes_for_another_resolution(step, thickness):
    small = site((300, 300), labels=[label("nucleus", 10, 0.98, 0.9, 0.8, 0.4)])
    large = site((1000, 1000), (step, step), labels=[label("nucleus", thickness, 0.98, 0.9, 0.8, 0.4)])
    assert not quick(small, large).training.resize


def test_one_view_with_and_without_a_spacing_gets_one_size():
    assert quick(LARGE_RETINA, RETINA_WITH_SPACING).training.picture_size


def test_the_largest_picture_size_keeps_the_proportions_and_has_another_remedy():
    large = site((8000, 4000), labels=[label("vessel", 8, 0.9, 0.7, 0.4, 0.1)], cases=90)
    sites = large, site((2000, 1000), labels=[label("vessel", 2, 0.4, 0.1, 0, 0)])
    plan = plan_for(*sites)
    assert plan.training.picture_size == (2048, 1024)
    assert ceiling_warning(plan, sites).remedy.endswith("set training.resize to false")


def test_the_patch_of_a_dynunet_follows_the_picture_size():
    plan = plan_for(LARGE_RETINA, model={"network": {"name": "DynUNet"}}, training={"pictureSize": [512, 512]})
    assert plan.training.patch == plan.training.resized_shape == (512, 512)


@pytest.mark.parametrize(
    ("data", "given"), [(ABDOMEN, {}), (SMALL_RETINA, {"spacing": [1, 1]}), (SMALL_RETINA, {"resize": False})]
)
def test_a_picture_size_that_cannot_apply_is_refused(data, given):
    with pytest.raises(ConfigurationError, match=r"training\.pictureSize.*remove"):
        quick(data, training={"pictureSize": [256, 256], **given})


def test_a_given_picture_size_resizes_and_is_named_in_the_warning():
    plan = quick(SMALL_RETINA, training={"pictureSize": [125, 125]})
    assert "0.80 for vessel; set a larger training.pictureSize" in str(ceiling_warning(plan, [SMALL_RETINA]))


def test_a_large_label_beside_a_thin_one_keeps_its_context():
    training = quick(site((2000, 2000), labels=[VESSEL, LUNG])).training
    assert math.prod(training.patch) / math.prod(training.resized_shape) == pytest.approx(1 / 8, rel=0.15)


def test_a_label_that_the_job_leaves_out_does_not_count():
    plan = quick(site((2000, 2000), labels=[VESSEL, LUNG]), data={"regions": {"lung": ["lung"]}})
    assert plan.training.resize


@pytest.mark.parametrize(("thickness", "spacing"), [(10, 1.4), (20, 2)])
def test_small_slices_are_enlarged_only_for_a_thin_label(thickness, spacing):
    data = site((112, 112, 9), (2, 2, 10), labels=[label("wall", thickness, 0.98, 0.87, 0.37, 0.01)])
    assert quick(data).training.spacing == (spacing, spacing, 10)


def test_the_plan_states_each_ceiling_and_warns_only_of_low_ones():
    made = configure(named([ABDOMEN]), job_spec([ABDOMEN]), effort="quick")
    (choice,) = (each for each in made.choices if each.field == "training.spacing")
    gland = 0.92 - (0.92 - 0.7) * (choice.value[0] / 0.8 - 2) / 2

    assert choice.reason.endswith(f"a Dice of about {gland:.2f} for gland, 1.00 for liver against the original")
    warning = str(ceiling_warning(quick(ABDOMEN), [ABDOMEN]))
    assert f"{gland:.2f} for gland; set a finer training.spacing" in warning
    assert "liver" not in warning
    assert ceiling_warning(plan_for(ABDOMEN), [ABDOMEN]) is None


def test_no_ceiling_is_stated_that_no_site_has_measured():
    unmeasured = site((512, 512, 400), (0.8, 0.8, 1))
    made = configure(named([unmeasured]), job_spec([unmeasured]), effort="quick")
    assert not any("resampled ground truth" in each.reason for each in made.choices)


def test_a_large_lesion_in_a_large_photograph_is_shown_whole():
    # A disc that is 50 pixels across keeps a Dice of 0.99.
    sites = (
        site((6000, 4000), labels=[label("lesion", 2000, 1, 1, 1, 1)]),
        site((1022, 767), labels=[label("lesion", 300, 1, 1, 0.99, 0.99)]),
    )
    plan = quick(*sites)
    assert plan.training.resize
    assert ceiling_warning(plan, sites) is None


def test_thin_slices_lose_nothing_to_the_thick_ones_of_another_site():
    labels = [label("nodule", 10, 0.97, 0.8, 0.5, 0.1)]
    thick = site((512, 512, 40), (0.8, 0.8, 8), labels=labels, cases=90)
    thin = site((512, 512, 500), (0.8, 0.8, 0.625), labels=labels, cases=10)
    plan = quick(thick, thin)
    assert plan.training.spacing == quick(thick).training.spacing
    assert ceiling_warning(plan, [thick, thin]) is None


def test_brats_at_full_size_gets_slices_and_a_ceiling_although_its_job_names_no_regions():
    labels = [
        label("core", 8, 0.93, 0.8, 0.6, 0.3),
        label("oedema", 12, 0.97, 0.9, 0.78, 0.55, value=2),
        label("enhancing", 6, 0.95, 0.83, 0.55, 0.2, value=4),
    ]
    brats = site((140, 170, 140), format="brats2021", nonzero_fraction=0.37, labels=labels)
    plan = quick(brats)
    assert (plan.data.regions, plan.model.network.name, plan.training.patch[2]) == (None, "MobileNetUNet", 1)
    assert "0.80 for core" in str(ceiling_warning(quick(brats, training={"spacing": [4, 4, 1]}), [brats]))
