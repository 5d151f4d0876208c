"""Whether 2D images without a spacing are resized, and which sizes a plan records as usual."""

import pytest
from tests.unit.autoconfig.factories import plan_for, site

from fedward_protocol.datasets.statistics import LabelStatistics

TUBE = LabelStatistics(name="tube", value=1, cases=40, thickness=5, kept_dice=(0.95, 0.8, 0.4, 0.1))
LUNG = LabelStatistics(name="lung", value=2, cases=40, thickness=70, kept_dice=(1, 1, 0.99, 0.95))
NETWORKS = [{}, {"network": {"name": "DynUNet"}}]


def images(sizes, shape=(400, 300), **changes):
    return site(shape, labels=[TUBE], image_sizes=sizes, **changes)


def radiographs(sizes):
    return site((400, 300), labels=[TUBE, LUNG], image_sizes=sizes)


@pytest.mark.parametrize("model", NETWORKS)
@pytest.mark.parametrize("effort", ["quick", "full"])
@pytest.mark.parametrize("sizes", [None, "OneSize", "Mixed", "OneView"])
def test_images_are_resized_to_the_grid_that_their_spacing_would_give(sizes, effort, model):
    data = images(sizes, (1000, 800))
    resized = plan_for(data, effort=effort, model=model).training
    kept = plan_for(data, effort=effort, model=model, training={"resize": False}).training
    assert resized.resized_shape == (round(1000 / kept.spacing[0]), round(800 / kept.spacing[1]))
    assert resized.patch == kept.patch


@pytest.mark.parametrize("model", NETWORKS)
@pytest.mark.parametrize(
    ("sites", "resizes"),
    [
        ([images("OneMagnification"), images("OneSize", cases=500)], False),
        ([images("OneMagnification"), images("OneView", cases=500)], True),
        ([images("OneSize"), images("OneSize", (1200, 900))], False),
        ([images("Mixed", nonzero_fraction=0.5)], False),
        ([images("OneSize", nonzero_fraction=0.5)], True),
        ([images("OneView", nonzero_fraction=0.5)], True),
    ],
    ids=["tiles", "outvoted", "tiles by site", "masked", "masked at one size", "masked view"],
)
def test_only_signs_of_one_magnification_keep_the_scale(sites, resizes, model):
    assert bool(plan_for(*sites, effort="quick", model=model).training.resize) == resizes


@pytest.mark.parametrize(
    "sites",
    [
        [radiographs("OneMagnification")],
        [images("OneMagnification", cases=500), radiographs("OneView")],
        [images("OneMagnification"), radiographs(None)],
        [radiographs("OneSize"), images("OneSize", (1200, 900))],
    ],
    ids=["cropped fields", "outvoted", "a site of 0.10", "by site"],
)
def test_a_tube_of_one_brush_beside_a_lung_shows_no_tiles(sites):
    assert plan_for(*sites, effort="quick", data={"regions": {"tube": ["tube"]}}).training.resize


def test_a_job_can_resize_tiles_and_still_keeps_their_thin_label():
    training = plan_for(images("OneMagnification"), effort="quick", training={"resize": True}).training
    assert training.picture_size == plan_for(images("OneView"), effort="quick").training.picture_size


def test_the_grid_of_a_private_job_does_not_depend_on_the_masks():
    private = {"differentialPrivacy": {"targetEpsilon": 8}}
    of_tiles, of_views = (plan_for(images(sizes), training=private) for sizes in ("OneMagnification", "OneView"))
    assert of_tiles.training == of_views.training


@pytest.mark.parametrize(
    ("sites", "expected"),
    [
        ([images("OneSize", (300, 150))], ((200, 100), (450, 220))),
        ([images("OneView", (300, 150))], ((100, 50), (900, 450))),
        ([images("OneSize", (300, 150)), images("OneSize", (600, 600))], ((200, 100), (900, 900))),
        ([site((300, 150), (0.2, 0.2))], None),
        ([site((64, 64, 64))], None),
    ],
)
def test_the_plan_records_the_usual_sizes_of_images_without_a_spacing(sites, expected):
    assert plan_for(*sites, effort="quick").training.image_size_range == expected
