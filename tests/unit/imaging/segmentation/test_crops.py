"""Where crops lie, how they change, and that the loader's processes change nothing of it."""

import numpy as np
import pytest
from scipy import ndimage
from tests.unit.cli import trained_models as models

from fedward_protocol.plan import Augmentation

pytestmark = pytest.mark.torch

EVERYTHING = {
    "probability": 0.5,
    "rotation": 30,
    "scaling": 0.2,
    "translation": 0.3,
    "gamma": 0.3,
    "noise": 0.1,
    "intensity": 0.1,
}


def a_case(shape=(20, 18, 12), seed=0):
    import torch

    image = ndimage.gaussian_filter(np.random.default_rng(seed).normal(size=(2, *shape)), (0, 1, 1, 1)).astype("f4")
    label = (image[:1] > 0.1).astype(np.uint8)
    return {
        "image": torch.from_numpy(image),
        "label": torch.from_numpy(label),
        "parts": torch.tensor([[0], [1]], dtype=torch.uint8),
        "indices": [torch.from_numpy(np.flatnonzero(label == part)) for part in range(2)],
        "spacing": [1.0, 1.2, 1.5],
    }


def crops_of(case, patch, mirror=(), **changes):
    import torch

    from fedward_imaging.segmentation.augmentation import augment
    from fedward_imaging.segmentation.sampling import Sampler

    samples = Sampler([lambda: case], patch, mirror, Augmentation(**changes), 0.5)[[(0, seed) for seed in range(12)]]
    return zip(samples.draws, augment(samples, patch, torch.device("cpu")), strict=True)


@pytest.mark.parametrize("patch", [(8, 8, 8), (24, 16, 16), (16, 16, 1)])
def test_crops_are_what_scipy_samples_at_their_place(patch):
    case = a_case()
    before = case["image"].clone()
    for draw, crop in crops_of(case, patch, (0, 1), **EVERYTHING | {"gamma": 0, "noise": 0}):
        matrix = np.c_[np.eye(3), draw.corner] if draw.matrix is None else draw.matrix
        options = {"output_shape": patch, "mode": "grid-constant"}
        for channel, found in enumerate(crop.image.numpy()):
            placed = ndimage.affine_transform(before[channel].numpy(), matrix, order=1, **options)
            wanted = np.flip(placed, draw.mirrored) * draw.contrast[channel] + draw.brightness[channel]
            np.testing.assert_allclose(found, wanted, atol=1e-4)
        label = ndimage.affine_transform(case["label"][0].numpy(), matrix, order=0, **options)
        assert np.mean(crop.label[0].numpy() == np.flip(label, draw.mirrored)) > 0.995
    assert case["image"].equal(before)


def test_a_crop_of_a_whole_slice_is_shifted_within_that_slice():
    crops = crops_of(a_case(), (20, 18, 1), probability=1, translation=0.25)
    shifts = np.array([draw.matrix[:3, 3] - draw.corner for draw, _ in crops])
    assert np.abs(shifts).max(axis=0) == pytest.approx([5, 4.5, 0], abs=1.5)
    assert not shifts[:, 2].any()


@pytest.mark.parametrize(("patch", "shares"), [((20, 18, 12), [1, 1 / 1.2, 1 / 1.5]), ((20, 18, 1), [1, 1 / 1.2, 0])])
def test_blur_is_that_of_scipy_and_as_wide_along_each_axis(patch, shares):
    case = a_case()
    sharp = crops_of(case, patch, probability=1, intensity=0)
    for (_, plain), (draw, crop) in zip(sharp, crops_of(case, patch, probability=1, intensity=0, blur=1), strict=True):
        assert 0.5 <= draw.blur[0] <= 1
        assert np.divide(draw.blur, draw.blur[0]) == pytest.approx(shares)
        wanted = ndimage.gaussian_filter(plain.image.numpy(), (0, *draw.blur), mode="nearest")
        np.testing.assert_allclose(crop.image.numpy(), wanted, atol=1e-3)


def test_gamma_is_that_of_monai():
    from monai.transforms import AdjustContrast

    case = a_case()
    for draw, crop in crops_of(case, (20, 18, 12), probability=0.5, gamma=0.5, intensity=0):
        wanted = AdjustContrast(draw.gamma, retain_stats=True)(case["image"].clone())
        np.testing.assert_allclose(crop.image, wanted, atol=1e-4)


def test_each_crop_has_noise_of_its_own_strength():
    case = a_case()
    crops = list(crops_of(case, (20, 18, 12), probability=0.5, noise=0.5, intensity=0))
    assert {bool(draw.noise) for draw, _ in crops} == {True, False}
    for draw, crop in crops:
        assert float((crop.image - case["image"]).std()) == pytest.approx(draw.noise, rel=0.1)


def test_without_settings_a_small_case_lies_in_the_middle_of_its_crop():
    from monai.transforms import SpatialPad
    from tests.unit.imaging.segmentation.crops import Crops

    case = a_case((5, 8, 6))
    crop = Crops([lambda: case], (8, 8, 8), mirror=())[0, 1]
    assert np.array_equal(crop.label, SpatialPad((8, 8, 8))(case["label"]))


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_batches_do_not_depend_on_the_number_of_workers():
    import torch

    from fedward_imaging.segmentation.loading import load_batches

    plan = models.organ_plan(patch=[8, 8, 8], batchSize=2, augmentation=EVERYTHING)
    cases = [lambda case=case: case for case in (a_case(), a_case((9, 7, 30), seed=1))]
    batches = [[(0, 1), (1, 2)], [], [(1, 3), (1, 4), (0, 5)]]

    def load(workers):
        torch.manual_seed(0)
        return [list(crops) for crops in load_batches(cases, batches, plan, torch.device("cpu"), workers, [])]

    alone = load(0)
    assert [len(batch) for batch in alone] == [2, 0, 3]
    torch.testing.assert_close(load(2), alone, rtol=0, atol=0)


def lesions_in(batches, **training):
    """Return for each crop of each batch whether it shows the one labelled voxel of a large scan."""
    import torch

    from fedward_imaging.segmentation.loading import load_batches

    case = a_case((64, 64, 64))
    case["label"].zero_()[0, 63, 63, 63] = 1
    case["indices"] = [torch.arange(9), torch.tensor([64**3 - 1])]
    plan = models.organ_plan(patch=[8, 8, 8], batchSize=2, **training)
    loaded = load_batches([lambda: case], batches, plan, torch.device("cpu"), 0, [])
    return np.array([[bool(crop.label.any()) for crop in crops] for crops in loaded])


@pytest.mark.parametrize(("size", "fraction", "counts"), [(2, 0.5, {1}), (8, 0.33, {2, 3}), (1, 0.33, {0, 1})])
def test_each_batch_has_its_share_of_crops_with_a_lesion(size, fraction, counts):
    batches = [[(0, size * step + place) for place in range(size)] for step in range(60)]
    found = lesions_in(batches, foregroundFraction=fraction)
    assert set(found.sum(axis=1)) == counts
    assert found.mean() == pytest.approx(fraction, abs=0.15 / size)


def test_with_differential_privacy_a_crop_does_not_depend_on_the_other_patients_in_its_batch():
    private = {"foregroundFraction": 0.5, "differentialPrivacy": {"noiseMultiplier": 1}}
    alone = lesions_in([[(0, seed)] for seed in range(20)], **private)
    with_another = lesions_in([[(0, 99), (0, seed)] for seed in range(20)], **private)
    assert alone.any()
    assert alone[:, 0].tolist() == with_another[:, 1].tolist()
