"""Padding and extreme voxels do not change how a new model sees a scan, and a real lesion stays as it is."""

import numpy as np
import pytest
from tests.unit.imaging.mri_scans import mri_plan, spoilt, tissue
from tests.unit.node.trainer import brats_folders as folders

from fedward_imaging.damage.extreme_values import repair_channel
from fedward_imaging.damage.faults import faults_of


@pytest.mark.parametrize(
    ("place", "value"),
    [
        (np.s_[0, 0, 0], 32767),
        (np.s_[9, 9, 9], -32768),
        (np.s_[9, 9, 9], 3e38),
        (np.s_[5:8, 5:8, 5:8], 4095),
        (np.s_[::4, 7, 7], np.geomspace(2000, 60000, 12)),
    ],
)
def test_extreme_voxels_still_stand_out_but_leave_the_contrast(place, value):
    repaired = repair_channel(spoilt(place, value)).values

    assert repaired.std() == pytest.approx(tissue().std(), rel=0.05)
    assert np.all(np.abs(repaired[place] - repaired.mean()) > 9 * repaired.std())
    assert np.array_equal(spoilt(place, 0, repaired), spoilt(place, 0))


@pytest.mark.parametrize("sigma", [0.6, 1, 2])
@pytest.mark.parametrize("uptake", [10, 100, 1000])
def test_a_small_hot_lesion_is_not_clipped_even_beside_a_faulty_voxel(sigma, uptake):
    squares = np.square(np.indices((64, 64, 64)) - 20).sum(axis=0)
    pet = (tissue(squares.shape) / 100 + uptake * np.exp(-squares / (2 * sigma**2))).astype(np.float32)

    assert repair_channel(pet).values is pet
    assert faults_of(pet, has_window=False) == ()
    faulty = np.s_[50, 50, 50]
    assert np.array_equal(repair_channel(spoilt(faulty, 1e6, pet)).values, spoilt(faulty, pet.max(), pet))


@pytest.mark.parametrize("paddings", [(255, 255), (-100, 32767)])
def test_a_scan_with_small_values_loses_each_of_its_paddings(paddings):
    scan = tissue() / 200

    repaired = repair_channel(np.pad(np.pad(scan, 3, constant_values=paddings), 1)).values

    assert np.array_equal(repaired, np.pad(scan, 4))


@pytest.mark.torch
@pytest.mark.parametrize("padding", [-2000, -100, 65535])
@pytest.mark.parametrize("is_robust", [True, None])
def test_only_a_plan_that_asks_for_it_removes_padding(padding, is_robust):
    from fedward_imaging.segmentation.preparation import prepare

    padded = np.pad(tissue(), 4, constant_values=padding)

    found = prepare(padded[None], np.eye(4), mri_plan(robustScaling=is_robust)).image[0]

    seen = tissue() if is_robust else padded
    np.testing.assert_allclose(found, (seen - seen.mean()) / seen.std(), atol=1e-4)
    assert padded[0, 0, 0] == padding


@pytest.mark.torch
@pytest.mark.parametrize("shape", [(70, 61, 40), (70, 61, 1)])
def test_the_bundle_scales_a_damaged_scan_alike(shape, tmp_path, monkeypatch):
    import json

    from monai.bundle import ConfigParser

    from fedward_cli.folders.monai_bundle import bundle_files
    from fedward_imaging.segmentation.preparation import prepare

    plan = mri_plan(3 if shape[2] > 1 else 2, robustScaling=True)
    scan = spoilt(np.s_[:5], -2000, spoilt(np.s_[30, 30, 0], 32767, tissue(shape)))
    folders.save(tmp_path / "scan.nii", scan[::-1], np.diag([-1.0, 1, 1, 1]))
    files = bundle_files(plan)
    (tmp_path / "extreme_values.py").write_text(files["extreme_values.py"])
    monkeypatch.syspath_prepend(tmp_path)

    transform = ConfigParser(json.loads(files["configs/inference.json"])).get_parsed_content("preprocessing")

    found = transform({"image": tmp_path / "scan.nii"})["image"].numpy()
    np.testing.assert_allclose(found, prepare(scan[None], np.eye(4), plan).image, atol=1e-4)
    assert found.max() < 11
