"""What the statistics contain about the shape of labels."""

import numpy as np
import pytest
from tests.unit.imaging.survey import sites

from fedward_imaging.survey import survey
from fedward_protocol.plan import Data


def labels_of(root, **options):
    return {label.name: label for label in survey(root, Data(dataset="data"), **options).statistics.labels}


@pytest.mark.parametrize(("second", "is_one_piece"), [(np.s_[15, 15, 15], True), (np.s_[14:, 10:, 10:], False)])
def test_a_second_piece_in_one_case_counts_unless_it_is_a_speck(second, is_one_piece, tmp_path):
    mask = sites.liver()
    mask[second] = 1
    labels = labels_of(sites.site(sites.site(tmp_path), ["other"], mask))
    assert (labels["liver"].one_piece, labels["tumour"].one_piece) == (is_one_piece, True)


def test_thickness_is_in_millimetres_within_the_slices(tmp_path):
    assert labels_of(sites.site(tmp_path, spacing=(0.5, 2, 0.5)))["tumour"].thickness == 2


def test_the_shape_of_a_rare_label_stays_at_the_site(tmp_path):
    sites.site(sites.site(tmp_path, mask=sites.liver(tumour=1)), ["other"])
    tumour = labels_of(tmp_path, min_cases=3)["tumour"]
    assert (tumour.one_piece, tumour.thickness) == (None, None)


@pytest.mark.parametrize(("start", "is_one_piece"), [(31, True), (36, False)])
def test_a_small_piece_is_a_second_lesion_if_it_lies_apart(start, is_one_piece, tmp_path):
    mask = np.zeros((40, 24, 24), np.uint8)
    mask[:30, 2:22, 2:22] = 1
    mask[start : start + 3, 5:8, 5:8] = 1
    assert labels_of(sites.site(tmp_path, mask=mask))["liver"].one_piece == is_one_piece
