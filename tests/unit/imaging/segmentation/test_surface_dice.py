"""Surface Dice against MONAI's."""

import numpy as np
import pytest
import torch
from monai.metrics import compute_surface_dice
from scipy.ndimage import gaussian_filter
from tests.unit.imaging.segmentation.mask_scores import surface_dice

from fedward_imaging.segmentation.scores import score_regions
from fedward_protocol.plan import needed_metrics
from fedward_protocol.scores.region_metrics import metric_names
from fedward_protocol.scores.shown_metrics import most_important


@pytest.mark.filterwarnings("ignore::FutureWarning")
@pytest.mark.parametrize("tolerance", [1.0, 2.2])
@pytest.mark.parametrize(("shape", "spacing"), [((24, 20, 12), (0.7, 1.0, 2.5)), ((40, 30), (0.6, 1.0))])
def test_surface_dice_is_monais(shape, spacing, tolerance):
    one, other = (gaussian_filter(noise, 2) for noise in np.random.default_rng(0).normal(size=(2, *shape)))
    masks = (one > 0, one + other > 0.02)
    tensors = (torch.from_numpy(mask)[None, None] for mask in masks)
    expected = compute_surface_dice(*tensors, [tolerance], include_background=True, spacing=spacing).item()

    found = score_regions(["organ"], [("organ", *np.atleast_3d(*masks))], (*spacing, 1)[:3], tolerance_mm=tolerance)

    assert found["surface_dice"] == found["surface_dice_organ"] == pytest.approx(expected)


@pytest.mark.parametrize("first", ["et", "liver"])
@pytest.mark.parametrize("count", [30, 31, 62, 117])
def test_the_mean_is_reported_with_any_number_of_regions(first, count):
    regions = [first, *(f"organ{number}" for number in range(1, count))]
    for most in (64, needed_metrics(count)):
        names = metric_names(regions, most, with_surface_dice=True)
        assert len(names) <= most
        assert most_important(names, "", 3) == ["dice", "hd95", "surface_dice"]
    assert f"hd95_{first}" in names


def test_a_missed_region_and_a_rounded_spacing():
    cube = np.pad(np.ones((4, 4, 4), bool), 2)
    assert surface_dice(cube, np.zeros_like(cube), (1, 1, 1), 1) == 0
    assert surface_dice(cube, np.roll(cube, 1, 0), (1.0000001, 1, 1), 1) == 1


@pytest.mark.parametrize("zoom", [1, 3, 6])
def test_distances_in_pixels_do_not_depend_on_the_images_resolution(zoom):
    truth = np.pad(np.ones((10, 10, 1), bool), ((4, 18), (4, 10), (0, 0)))
    masks = [mask.repeat(zoom, 0).repeat(zoom, 1) for mask in (truth, np.roll(truth, 3, 0), truth & False)]

    def hd95(prediction):
        return score_regions(["organ"], [("organ", masks[0], prediction)], (1, 1, 1), pixel_grid=(32, 24))["hd95"]

    assert hd95(masks[1]) == 3
    assert hd95(masks[2]) == 40, "a miss gets the diagonal"


def test_a_lesion_below_one_resized_pixel_is_not_lost():
    speck = np.zeros((64, 64, 1), bool)
    speck[20, 20] = True
    masks = [("organ", speck, np.roll(speck, 16, 1))]
    assert score_regions(["organ"], masks, (1, 1, 1), pixel_grid=(8, 8))["hd95"] == 2
