"""Sequences on different grids. Each voxel holds a linear function of its position, which resampling must keep."""

import nibabel
import numpy as np
import pytest
from nibabel.eulerangles import euler2mat
from tests.unit.imaging.datasets.sites import declare, save

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.checking import read_images
from fedward_imaging.datasets.inputs import find_scans
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_protocol.reasons import Reason, RefusedError


def grid(shape, steps, centre=(5, 6, 7)):
    return shape, nibabel.affines.from_matvec(steps, centre - steps @ (np.subtract(shape, 1) / 2))


FINE = grid((16, 16, 8), np.diag([1.0, 1, 3]))
COARSE = grid((8, 8, 8), np.diag([-2.0, 2, 3]))
OBLIQUE = grid((20, 18, 12), euler2mat(0.3, 0.1, 0.2) @ np.diag([-2.0, 2.5, 4]))


def positions(shape, affine):
    return nibabel.affines.apply_affine(affine, np.moveaxis(np.indices(shape), 0, -1))


def ramp(shape, affine):
    return (500 + positions(shape, affine) @ [1, 2, 3]).astype(np.float32)


def lesion(shape, affine):
    return (np.abs(positions(shape, affine) - (7, 6, 7)) < (4, 2, 6)).all(axis=-1).astype(np.uint8)


def site(root, adc=OBLIQUE, mask=FINE, **fields):
    save(root / "imagesTr/case_0000.nii.gz", ramp(*adc), adc[1])
    save(root / "imagesTr/case_0001.nii.gz", ramp(*FINE), FINE[1])
    save(root / "labelsTr/case.nii.gz", lesion(*mask), mask[1])
    declare(root, channel_names=["ADC", "T2W"], labels={"lesion": 1}, **{"resampleTo": "T2W"} | fields)
    return root


def checked(root):
    dataset = open_dataset(root, Selection.for_check())
    (case,) = dataset.check(scan_reader(dataset.channels, lambda _, scan: scan)).read
    return case


@pytest.mark.parametrize("mask", [FINE, COARSE])
def test_channels_and_mask_keep_their_positions_on_the_named_grid(tmp_path, mask):
    scan = checked(site(tmp_path, mask=mask)).kept

    np.testing.assert_allclose(scan.affine, FINE[1])
    np.testing.assert_allclose(scan.image, [ramp(*FINE)] * 2, atol=0.01)
    np.testing.assert_array_equal(scan.labels, lesion(*FINE))


def test_prediction_reads_the_voxels_that_training_reads(tmp_path):
    (case,) = find_scans([site(tmp_path) / "imagesTr"], ["adc", "t2w"])

    images = read_images(case, ["adc", "t2w"])

    assert images.grid.shape == FINE[0]
    np.testing.assert_array_equal(images.image, checked(tmp_path).kept.image)


def test_a_channel_is_zero_outside_its_field_of_view(tmp_path):
    scan = checked(site(tmp_path, adc=grid((4, 8, 8), np.diag([2.0, 2, 3])))).kept

    assert np.flatnonzero(scan.image[0].any(axis=(1, 2))).tolist() == list(range(4, 12))


@pytest.mark.parametrize(
    ("changes", "named"),
    [
        ({"resampleTo": None}, "resampleTo"),
        ({"adc": grid((8, 8, 8), np.diag([2.0, 2, 3]), centre=(17, 6, 7))}, "outside"),
        ({"adc": ((12, 12, 12), np.eye(4))}, "12 × 12 × 12"),
        ({"adc": grid((2, 2, 2), np.diag([8.0, 8, 12])), "resampleTo": "adc"}, "vanishes"),
        ({"mask": COARSE, "emptySlices": "undrawn"}, "undrawn"),
        ({"adc": COARSE, "mask": (FINE[0], COARSE[1])}, "header"),
        ({"adc": COARSE, "mask": (COARSE[0], FINE[1])}, "header"),
    ],
    ids=["not declared", "far apart", "no position", "too coarse", "single slices", "affine of ADC", "affine of T2"],
)
def test_a_case_that_cannot_be_resampled_faithfully_is_unusable(tmp_path, changes, named):
    problem = checked(site(tmp_path, **changes)).problem

    assert problem.reason is Reason.AFFINE_MISMATCH
    assert named in problem.detail


@pytest.mark.parametrize("channel", ["dwi", True, ["t2w"]])
def test_the_field_must_name_a_channel(tmp_path, channel):
    with pytest.raises(RefusedError, match=r"resampleTo.*t2w"):
        checked(site(tmp_path, resampleTo=channel))


@pytest.mark.parametrize(
    ("changes", "warnings"),
    [
        ({"adc": (COARSE[0], FINE[1] @ np.diag([2, 2, 1, 1]))}, set()),
        (dict.fromkeys(["adc", "mask"], grid(FINE[0], np.diag([2.0, 2, 3]))), set()),
        ({"adc": grid((8, 8, 6), np.diag([2.0, 2, 3]))}, {"ChannelPadded"}),
        ({"adc": grid((8, 8, 2), np.diag([2.0, 2, 3]))}, {"ChannelPadded", "LabelOutsideChannel"}),
        ({"adc": grid((8, 8, 2), np.diag([2.0, 2, 3])), "resampleTo": "adc"}, {"LabelCutOff"}),
    ],
    ids=["same field", "drawn on ADC", "short", "misses the lesion", "cuts the lesion"],
)
def test_what_is_filled_in_or_cut_off_is_reported(tmp_path, changes, warnings):
    assert checked(site(tmp_path, **changes)).kept.findings == warnings


def test_a_shift_of_less_than_half_a_voxel_is_resampled_too(tmp_path):
    scan = checked(site(tmp_path, adc=grid(FINE[0], np.diag([1.0, 1, 3]), centre=(5.4, 6, 7)))).kept

    np.testing.assert_allclose(scan.image[0, 1:], ramp(*FINE)[1:], atol=0.01)
