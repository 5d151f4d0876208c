"""What the statistics contain about the shape of labels."""

import numpy as np
import pytest
from scipy import ndimage
from tests.unit.imaging.survey import sites

from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey
from fedward_protocol.plan import Data


def labels_of(root, **options):
    return {label.name: label for label in survey(root, Selection(Data(dataset="data"), **options)).statistics.labels}


@pytest.mark.parametrize(("second", "is_one_piece"), [(np.s_[15, 15, 15], True), (np.s_[14:, 10:, 10:], False)])
def test_a_second_piece_in_one_case_counts_unless_it_is_a_speck(second, is_one_piece, tmp_path):
    mask = sites.liver()
    mask[second] = 1
    labels = labels_of(sites.site(sites.site(tmp_path), ["other"], mask))
    assert (labels["liver"].one_piece, labels["tumour"].one_piece) == (is_one_piece, True)


def test_thickness_is_in_millimetres_within_the_slices(tmp_path):
    assert labels_of(sites.site(tmp_path, spacing=(0.5, 2, 0.5)))["tumour"].thickness == 2


def test_the_dice_that_masks_keep_equals_that_of_resampling_the_whole_scan(tmp_path):
    noise = ndimage.gaussian_filter(np.random.default_rng(0).normal(size=(96, 4, 96)), (3, 0, 3))
    mask = np.zeros((160, 4, 160), np.uint8)
    mask[37:133, :, 21:117] = noise > 0.03
    expected = []
    for factor in (2, 4, 8, 16):
        means = mask.reshape(160 // factor, factor, 4, 160 // factor, factor).mean(axis=(1, 4))
        kept = ndimage.zoom(means, (factor, 1, factor), order=1, grid_mode=True, mode="nearest") > 0.5
        expected.append(2 * (kept * mask).sum() / (kept.sum() + mask.sum()))

    found = labels_of(sites.site(tmp_path, ["a", "b"], mask, spacing=(1, 5, 1)))["liver"].kept_dice

    assert found == pytest.approx(expected, abs=0.015)
    assert found[0] > 0.9 > 0.5 > found[-1]


def test_the_shape_of_a_rare_label_stays_at_the_site(tmp_path):
    sites.site(sites.site(tmp_path, mask=sites.liver(tumour=1)), ["other"])
    tumour = labels_of(tmp_path, min_cases=3)["tumour"]
    assert (tumour.one_piece, tumour.thickness, tumour.kept_dice) == (None, None, None)


@pytest.mark.parametrize(("start", "is_one_piece"), [(31, True), (36, False)])
def test_a_small_piece_is_a_second_lesion_if_it_lies_apart(start, is_one_piece, tmp_path):
    mask = np.zeros((40, 24, 24), np.uint8)
    mask[:30, 2:22, 2:22] = 1
    mask[start : start + 3, 5:8, 5:8] = 1
    assert labels_of(sites.site(tmp_path, mask=mask))["liver"].one_piece == is_one_piece
