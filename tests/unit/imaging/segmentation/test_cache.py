import shutil

import numpy as np
import pytest

from fedward_imaging.training.cache import LIMIT, Cache
from fedward_imaging.training.case_files import delete_lasting_cases


@pytest.mark.parametrize("limit", ["", "0", "6000"])
def test_arrays_come_back_whatever_the_limit_and_no_file_stays(limit, tmp_path, monkeypatch):
    monkeypatch.setenv(LIMIT, limit)
    cache = Cache(tmp_path)
    random = np.random.default_rng(0)
    cases = [{"label": np.arange(size, dtype=np.uint8), "image": random.random((size, 70)).T} for size in (7, 9, 3)]
    readers = [cache.keep(case) for case in cases]
    np.testing.assert_equal([read() for read in readers], cases)
    assert list(tmp_path.iterdir()) == []


def test_what_fits_neither_disk_nor_memory_is_not_kept(tmp_path):
    assert Cache(tmp_path).keep({"image": np.broadcast_to(np.uint8(0), 2**55)}) is None


@pytest.mark.parametrize("is_pod", [False, True])
def test_a_nearly_full_disk_is_spared_only_where_pods_are_evicted(is_pod, tmp_path, monkeypatch):
    usage = shutil.disk_usage(tmp_path)._replace(total=10**12, free=10**11)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "kubernetes" if is_pod else "")
    image = np.ones(8)
    read = Cache(tmp_path).keep({"image": image})
    assert np.shares_memory(read()["image"], image) == is_pod


def test_the_limit_may_have_a_unit(tmp_path, monkeypatch):
    monkeypatch.setenv(LIMIT, "1Ki")
    monkeypatch.setenv("FEDWARD_CACHE_FOLDER", str(tmp_path))
    cache = Cache()
    cache.keep({"image": np.ones(1000)}, "large")
    cache.keep({"image": np.ones(8)}, "small")
    assert [path.stem for path in tmp_path.iterdir()] == ["small"]


def test_what_exceeds_the_state_volume_goes_to_the_second_disk_up_to_its_limit_and_is_found_and_deleted_there(
    tmp_path, monkeypatch
):
    monkeypatch.setenv(LIMIT, "10k")
    monkeypatch.setenv("FEDWARD_CACHE_FOLDER", str(tmp_path / "claim"))
    monkeypatch.setenv("FEDWARD_CACHE_OVERFLOW_FOLDER", str(tmp_path))
    monkeypatch.setenv("FEDWARD_CACHE_OVERFLOW_BYTES", "10k")
    cache = Cache()
    images = np.random.default_rng(0).random((3, 1000))
    read = [cache.keep({"image": image}, f"case{number}")()["image"] for number, image in enumerate(images)]
    np.testing.assert_equal(read, images)
    assert [np.shares_memory(each, images) for each in read] == [False, False, True]
    assert [Cache().find(f"case{number}") is not None for number in range(3)] == [True, True, False]
    Cache().keep_only({"case0"})
    assert [path.stem for path in tmp_path.rglob("*.case")] == ["case0"]
    delete_lasting_cases()
    assert list(tmp_path.iterdir()) == []


def test_a_pod_names_the_volume_that_would_hold_all_cases(tmp_path, monkeypatch):
    monkeypatch.setenv(LIMIT, "0")
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "kubernetes")
    cache = Cache(tmp_path)
    for _ in range(100):
        cache.keep({"image": np.broadcast_to(np.uint8(0), 400_000_000)})
    assert "stateVolume.size" in cache.remedy()
    assert " 82Gi" in cache.remedy()
