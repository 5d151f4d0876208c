"""Scans that are prepared in blocks, and scattered predictions, against MONAI and SciPy."""

import tracemalloc

import numpy as np
import pytest
from scipy import ndimage
from scipy.spatial.transform import Rotation
from tests.unit.imaging.segmentation.factories import a_plan, write_dataset
from tests.unit.imaging.segmentation.mask_scores import hd95, surface_dice

from fedward_autoconfig.footprint import MOST_VOXELS_AT_ONCE
from fedward_imaging.components import components

SHAPE = (130, 120, 70)
STRAIGHT = np.array([[0.7, 0, 0, 5], [0, 0.9, 0, -7], [0, 0, 2, 3], [0, 0, 0, 1]])
SHEARED = np.array([[0.7, 0, 0, 5], [0, 0.9, 0.3, -7], [0, 0, 2, 3], [0, 0, 0, 1]])
TURNED = np.eye(4)
TURNED[:3] = Rotation.from_rotvec([0.1, -0.2, 0.15]).as_matrix() @ STRAIGHT[:3]
WINDOW = {"method": "window", "lower": 80, "upper": 260, "mean": 150, "std": 40}
SPACING = [1.37, 0.83, 3.11]


def a_scan(shape, channels):
    assert np.prod(shape) > MOST_VOXELS_AT_ONCE
    random = np.random.default_rng(0)
    image = np.asfortranarray(300 * random.random((channels, *shape), np.float32))
    image[image < 30] = image[:, :3] = image[:, :, -5:] = 0
    return image, random.integers(0, 5, shape, np.uint8)


@pytest.mark.torch
@pytest.mark.parametrize(
    ("shape", "affine", "methods", "training"),
    [
        (SHAPE, STRAIGHT, [WINDOW, {"method": "nonzero"}], {"spacing": SPACING}),
        (SHAPE, TURNED.astype(np.float32).astype(float), [{"method": "zscore"}], {"spacing": SPACING}),
        (SHAPE, SHEARED, [WINDOW], {"spacing": SPACING}),
        (SHAPE, STRAIGHT, [WINDOW], {"spacing": [0.7004, 0.9, 2]}),
        (SHAPE, STRAIGHT, [{"method": "nonzero"}], {}),
        ((1100, 1000, 1), STRAIGHT, [WINDOW], {"patch": [16, 16], "spacing": SPACING[:2]}),
        ((1100, 1000, 1), np.eye(4), [{"method": "zscore"}], {"patch": [32, 48], "resize": True}),
    ],
)
def test_a_large_scan_is_preprocessed_as_the_models_bundle_does_it(shape, affine, methods, training):
    import torch
    from monai import transforms
    from monai.data import MetaTensor

    from fedward_imaging.segmentation.preparation import prepare
    from fedward_imaging.segmentation.preprocessing import preprocessing

    plan = a_plan(normalization=methods, **training)
    plan = plan.model_copy(update={"data": plan.data.model_copy(update={"modalities": ("T1", "T2")[: len(methods)]})})
    image, label = a_scan(shape, len(methods))
    data = {
        "image": MetaTensor(image.copy(), affine=torch.from_numpy(affine)),
        "label": MetaTensor(label[None], affine=torch.from_numpy(affine)),
        "foreground": image.any(axis=0)[None],
    }
    before = image.copy()
    prepared = prepare(image, affine, plan, label)
    for name, options in preprocessing(plan, has_label=True):
        data = getattr(transforms, name)(**options)(data)

    np.testing.assert_allclose(prepared.image, data["image"].numpy(), atol=1e-3)
    assert (prepared.label.numpy() != data["label"].numpy()).mean() < 0.03, "only voxels halfway between two differ"
    np.testing.assert_allclose(prepared.origin.to_prepared, np.linalg.inv(data["image"].affine) @ affine, atol=1e-6)
    np.testing.assert_allclose(prepared.spacing, data["image"].pixdim)
    assert np.array_equal(image, before)


@pytest.mark.torch
def test_the_centres_of_crops_are_evenly_spaced_among_the_voxels_of_each_part(tmp_path):
    from fedward_imaging.segmentation.cases import load_cases

    labels = np.zeros((90, 80, 80), np.uint8)
    labels[50:85, 10:60, 5:70] = 1
    labels[[2, 88], 3:9, 4:9] = 2
    case = load_cases([write_dataset(tmp_path, labels, cases=1)], a_plan(), 1).training[0]()
    assert sorted(map(len, case["indices"]))[-3:] == [60, 10_000, 10_000]
    for part, centres in enumerate(case["indices"]):
        voxels = np.flatnonzero(case["label"] == part)
        assert np.array_equal(centres, voxels[np.linspace(0, len(voxels) - 1, len(centres)).round().astype(int)])


@pytest.mark.parametrize("dtype", [bool, np.uint8])
def test_a_scattered_prediction_has_the_distances_of_scipy(dtype):
    spacing = (0.7, 0.9, 2.0)
    truth = np.zeros(SHAPE, bool)
    truth[20:70, 30:90, :40] = True
    prediction = np.random.default_rng(0).random(SHAPE) < 0.3
    one, other = (mask & ~ndimage.binary_erosion(mask) for mask in (truth, prediction))
    distances = [ndimage.distance_transform_edt(~b, spacing)[a] for a, b in ((one, other), (other, one))]
    truth, prediction = truth.astype(dtype), prediction.astype(dtype)

    assert hd95(truth, prediction, spacing) == pytest.approx(max(np.percentile(each, 95) for each in distances))
    assert surface_dice(truth, prediction, spacing, 3) == pytest.approx(np.mean(np.concatenate(distances) <= 3.0003))


def test_the_components_of_a_large_mask_are_counted_without_a_copy():
    mask = np.zeros((200, 160, 100), bool)
    mask[:150, :, :2] = mask[190:, :3, 50] = True
    tracemalloc.start()
    _, sizes = components(mask)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert sizes.tolist() == [48_000, 30]
    assert peak < 6 * mask.size
