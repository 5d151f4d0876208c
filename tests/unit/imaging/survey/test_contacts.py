"""Organs that share a few voxels exclude each other, in the statistics and in training alike."""

import numpy as np
import pytest
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.segmentation.factories import a_plan
from tests.unit.imaging.survey.sites import masks

from fedward_imaging.datasets.checking import read_case
from fedward_imaging.segmentation.cases import label_parts
from fedward_imaging.survey import survey


@pytest.mark.parametrize(("shared", "is_overlap"), [(2, False), (40, True)])
def test_the_voxels_where_organs_touch_go_to_the_smaller_only_for_softmax(tmp_path, shared, is_overlap):
    gland, bone = np.zeros((2, 16, 16, 16), bool)
    gland[3:7, 3:8, 3:8] = True
    bone[7:13, 3:13, 3:13] = True
    bone.flat[np.flatnonzero(gland)[-shared:]] = True
    folder = find_cases(masks(tmp_path, {"gland": gland, "bone": bone}))
    scan = read_case(folder, folder.cases[0], folder.channels)

    def sizes(activation):
        truth, parts = label_parts(scan, folder, a_plan(["bone", "gland"], activation=activation))
        return parts[truth].sum(axis=(0, 1, 2)).tolist()

    assert survey(tmp_path).statistics.overlapping == is_overlap
    assert sizes("sigmoid") == [600 + shared, 100]
    assert sizes("softmax") == [600 + shared * is_overlap, 100]
