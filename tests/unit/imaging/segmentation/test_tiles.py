"""Large volumes are cached in tiles, and in 16 bits where that is harmless."""

import os
import resource

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.imaging.segmentation.factories import a_plan, two_organs, write_dataset

from fedward_imaging.training.cache import Cache
from fedward_imaging.training.case_files import FOLDER

pytestmark = pytest.mark.torch

SIZES = st.tuples(*[st.integers(1, 40)] * 3)


def tiled(volume, patch=(16, 16, 16)):
    from fedward_imaging.segmentation.tiles import TiledVolume, tile_arrays

    return TiledVolume(Cache().keep(tile_arrays("image", volume, patch))(), "image")


@given(SIZES, st.sampled_from([(7, 9, 5), (64, 64, 1), (1, 24, 24), (128,) * 3]), st.sampled_from("Bif"), SIZES, SIZES)
def test_any_box_has_the_voxels_of_the_volume(shape, patch, dtype, corner, size):
    volume = np.random.default_rng(0).integers(0, 200, (2, *shape)).astype(dtype)
    volume[0, :20] = 7
    volume[1, :, :10] = 1
    volume[1, :, 25:] = 2
    box = [slice(start, start + length) for start, length in zip(np.mod(corner, shape), size, strict=True)]
    stored = tiled(volume, patch)
    np.testing.assert_array_equal(stored[:, *box], volume[:, *box])
    np.testing.assert_array_equal(stored.read().numpy(), volume, strict=True)


@pytest.mark.parametrize(
    ("mean", "deviation", "dtype"),
    [(0, 1, np.float16), (0, 0, np.float16), (1000, 1, np.float32), (0, 1e5, np.float32), (0, 1e-7, np.float32)],
)
def test_an_image_keeps_32_bits_if_16_would_harm_a_channel(mean, deviation, dtype):
    image = np.random.default_rng(0).standard_normal((2, 20, 20, 20), np.float32)
    image[1] = mean + deviation * image[1]
    np.testing.assert_array_equal(tiled(image)[:, :, :, :].numpy(), image.astype(dtype), strict=True)


@pytest.fixture
def volume(tmp_path, monkeypatch):
    monkeypatch.setenv(FOLDER, str(tmp_path / "cases"))
    return tmp_path / "cases"


def load_large(data, **training):
    """Return the plan and the cases of small files, which a fine spacing makes large."""
    from fedward_imaging.segmentation.cases import load_cases

    plan = a_plan(spacing=[0.105] * 3, patch=[48] * 3, **training)
    split = load_cases([data], plan, 1)
    return plan, split.training + split.validation


def test_crops_are_the_same_from_tiles_from_the_whole_scan_and_without_a_cache(tmp_path):
    import torch
    from tests.unit.imaging.segmentation.crops import Crops

    from fedward_imaging.segmentation.cases import open_for_crops
    from fedward_imaging.segmentation.resampling import cut

    data = write_dataset(tmp_path / "data", two_organs(), cases=1)
    plan, (cached,) = load_large(data, augmentation={"probability": 0.5, "rotation": 30, "blur": 1})
    _, (uncached,) = load_large(data, cacheRate=0)
    whole = uncached()
    window = (slice(-5, 30), slice(130, 170), slice(7, 8))
    assert cut(open_for_crops(cached)["image"], window).float().equal(cut(whole["image"], window))
    crops = Crops([cached, lambda: whole], plan.training.patch, augmentation=plan.training.augmentation)
    for seed in range(6):
        torch.testing.assert_close(crops[0, seed], crops[1, seed], rtol=0, atol=0)


def test_tiles_take_half_the_disk_and_leave_with_their_patient_as_older_files_do(tmp_path, volume):
    data = write_dataset(tmp_path / "data", two_organs(), cases=2)
    Cache().keep({"image": np.ones((1, 8, 8, 8), np.float32)}, "of-another-release")
    _, cases = load_large(data)
    written = set(volume.iterdir())
    assert len(written) == 2
    case = cases[0]()
    assert all(path.stat().st_size < (case["image"].nbytes + case["label"].nbytes) / 2 for path in written)

    (data / "opt-out.txt").write_text("case1\n")
    _, (kept,) = load_large(data)
    assert set(volume.iterdir()) < written
    assert kept()["label"].equal(case["label"])


@pytest.mark.linux
def test_a_cold_crop_reads_at_most_three_times_its_bytes(tmp_path, volume):
    from fedward_imaging.segmentation.loading import sampler_of

    plan, cases = load_large(write_dataset(tmp_path / "data", two_organs(), cases=1))
    sampler = sampler_of(cases, plan)
    sampler[[(0, 0)]]
    with min(volume.iterdir()).open("rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    before = resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
    sampler[[(0, 0)]]
    read = 512 * (resource.getrusage(resource.RUSAGE_THREAD).ru_inblock - before)
    assert read <= 3 * 5 * 48**3
