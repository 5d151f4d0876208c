import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import nibabel
import numpy as np
import pytest
import SimpleITK
import tifffile
from PIL import Image
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.segmentation.factories import a_plan, two_organs, write_dataset

from fedward_imaging.datasets.checking import check
from fedward_imaging.io.reading import read_file, read_grid
from fedward_imaging.memory import LIMIT, Budget, memory_budget, memory_limit
from fedward_protocol.reasons import RefusedError


def test_the_budget_is_a_part_of_the_limit(monkeypatch):
    monkeypatch.setenv(LIMIT, str(2**30))
    assert memory_limit() <= 2**30
    assert memory_budget() <= 2**28


@pytest.mark.parametrize(("given", "nbytes"), [("0.5G", 5 * 10**8), ("64Mi", 2**26), (" 1000 ", 1000)])
def test_the_limit_may_have_a_unit(given, nbytes, monkeypatch):
    monkeypatch.setenv(LIMIT, given)
    assert memory_limit() == nbytes


def test_work_that_fits_runs_together_and_larger_work_alone():
    budget = Budget(10)
    both = threading.Barrier(2)
    running = []

    def work(nbytes):
        with budget.taking(nbytes):
            running.append(nbytes)
            if nbytes == 5:
                both.wait()
            others = list(running)
            if nbytes == 5:
                both.wait()
            running.remove(nbytes)
        return others

    with ThreadPoolExecutor(3) as threads:
        assert list(threads.map(work, [5, 5])) == [[5, 5], [5, 5]]
        assert list(threads.map(work, [30, 6, 7, 40])) == [[30], [6], [7], [40]]


@pytest.mark.parametrize(("limit", "together"), [("1", 1), ("", 4)])
def test_no_more_scans_are_read_at_a_time_than_the_memory_allows(limit, together, tmp_path, monkeypatch):
    monkeypatch.setenv(LIMIT, limit)
    folder = find_cases(write_dataset(tmp_path, two_organs(), cases=8), "auto")
    meeting = threading.Barrier(together)
    held = []

    def keep(case, scan):
        held.append(case)
        meeting.wait()
        np.sort(np.resize(scan.image, 200_000))  # lets other threads run
        count = len(held)
        held.remove(case)
        return count

    assert max(each.kept for each in check(folder, ["MR"], keep, threads=4)) == together


@pytest.mark.torch
def test_a_scan_that_cannot_fit_is_reported_before_any_is_read(tmp_path, caplog):
    from fedward_imaging.segmentation.cases import load_cases

    data = write_dataset(tmp_path, two_organs())
    (data / "labelsTr/case0.nii.gz").write_bytes(b"damaged")
    for name in ("imagesTr/case2_0000", "labelsTr/case2"):
        nibabel.save(nibabel.Nifti1Image(two_organs(), np.diag([5e3, 5e3, 5e3, 1])), data / f"{name}.nii.gz")
    with pytest.raises(RefusedError, match=r"needs about \d+ GiB.*limits\.memory") as raised:
        load_cases([data], a_plan(spacing=[1, 1, 1]), 2)
    assert raised.value.reason == "MemoryLimitTooLow"
    assert "case2" not in str(raised.value)
    assert [record.getMessage().split()[1] for record in caplog.records] == ["case2"]


@pytest.mark.torch
@pytest.mark.parametrize("has_label", [True, False])
def test_a_scan_that_cannot_fit_is_skipped_if_its_case_is_unusable_anyway(has_label, tmp_path):
    from fedward_imaging.segmentation.cases import load_cases

    data = write_dataset(tmp_path, two_organs(), cases=4)
    image = nibabel.Nifti1Image(two_organs(), np.diag([5e3, 5e3, 5e3, 1]))
    nibabel.save(image, data / "imagesTr/case2_0000.nii.gz")
    if not has_label:
        (data / "labelsTr/case2.nii.gz").unlink()
    plan = a_plan(spacing=[1, 1, 1])
    plan = plan.model_copy(update={"data": plan.data.model_copy(update={"unreadable_cases": "skip"})})
    assert load_cases([data], plan, 2).skipped == 1


def test_a_file_with_one_axis_costs_only_its_case(tmp_path):
    data = write_dataset(tmp_path, two_organs())
    nibabel.save(nibabel.Nifti1Image(np.ones(9, np.uint8), np.eye(4)), data / "imagesTr/case1_0000.nii.gz")
    found = check(find_cases(data, "auto"), ["MR"], lambda *_: None, threads=2)
    assert [each.is_usable for each in found] == [True, False, True]


@pytest.mark.torch
def test_each_reader_has_one_thread_of_torch_and_the_backbone_all():
    import torch

    from fedward_imaging.training.threads import one_torch_thread, thread_with_all_cores

    before = torch.get_num_threads()
    torch.set_num_threads(3)
    try:
        with thread_with_all_cores() as backbone, one_torch_thread(), ThreadPoolExecutor(1) as reader:
            assert [each.submit(torch.get_num_threads).result() for each in (reader, backbone)] == [1, 3]
        assert torch.get_num_threads() == 3
    finally:
        torch.set_num_threads(before)


def write(path: Path) -> None:
    values = np.arange(120, dtype=np.uint8).reshape(4, 5, 6)
    if path.suffix == ".png":
        Image.fromarray(values[0]).save(path)
    elif path.suffix == ".tif":
        tifffile.imwrite(path, values, photometric="minisblack")
    else:
        image = SimpleITK.GetImageFromArray(values)
        image.SetSpacing((0.5, 2, 3))
        SimpleITK.WriteImage(image, str(path))


@pytest.mark.parametrize("ending", [".nii.gz", ".nrrd", ".mha", ".tif", ".png"])
def test_a_header_gives_the_grid_of_the_whole_file(ending, tmp_path):
    path = tmp_path / f"scan{ending}"
    write(path)
    found, wanted = read_grid(path), read_file(path).grid
    assert found.shape == wanted.shape
    assert np.array_equal(found.affine, wanted.affine)
    path.write_bytes(b"damaged")
    assert read_grid(path) is None
