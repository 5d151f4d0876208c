"""Prepared cases in a trainer's pod."""

import nibabel
import numpy as np
import pytest
from tests.unit.imaging.segmentation.factories import a_plan, two_organs, write_dataset
from tests.unit.node.trainer import brats_folders as folders

from fedward_imaging.training.case_files import FOLDER
from fedward_protocol.plan.model import Script

pytestmark = pytest.mark.torch


@pytest.fixture
def volume(tmp_path, monkeypatch):
    monkeypatch.setenv(FOLDER, str(tmp_path / "cases"))
    return tmp_path / "cases"


@pytest.fixture
def data(tmp_path):
    return write_dataset(tmp_path / "data", two_organs(), cases=4)


def load(data, **training):
    from fedward_imaging.segmentation.cases import load_cases

    split = load_cases([data], a_plan(**{"spacing": [1.3, 1, 0.8]} | training), 2)
    return [item() for item in split.training + split.validation]


def files(volume):
    return {(path.name, path.stat().st_mtime_ns) for path in volume.iterdir()}


def assert_same(found, wanted):
    for one, other in zip(found, wanted, strict=True):
        for name in ("image", "label", "parts", "truth", "spacing"):
            assert np.array_equal(one[name], other[name])
        assert repr(one["origin"]) == repr(other["origin"])
        assert [each.tolist() for each in one["indices"]] == [each.tolist() for each in other["indices"]]


def test_a_restarted_trainer_takes_its_cases_from_the_volume(data, volume, monkeypatch):
    load(data)
    written = files(volume)
    found = load(data)
    assert files(volume) == written
    assert len(written) == 4
    monkeypatch.delenv(FOLDER)
    assert_same(found, load(data))


def test_the_prepared_copy_of_a_patient_who_opts_out_is_deleted(data, volume):
    first = next(each["image"].numpy().tobytes() for each in load(data))
    written = files(volume)
    (data / "opt-out.txt").write_text("case0\ncase1\n")
    kept = [each["image"].numpy().tobytes() for each in load(data)]
    assert len(kept) == len(files(volume)) == 2
    assert files(volume) < written
    stored = b"".join(path.read_bytes() for path in volume.iterdir())
    assert all(image in stored for image in kept)
    assert (first in stored) == (first in kept)


def test_a_withdrawn_scan_under_another_name_and_in_other_bytes_leaves_no_prepared_copy(data, volume):
    scan = nibabel.load(data / "imagesTr/case0_0000.nii.gz")
    scan.header["descrip"] = b"exported a second time, by another program"
    nibabel.save(scan, data / "imagesTr/case3_0000.nii.gz")
    load(data)
    (data / "opt-out.txt").write_text("case0\n")
    assert len(load(data)) == len(files(volume)) == 2


def test_a_changed_file_or_plan_is_prepared_again(data, volume):
    load(data)
    written = files(volume)
    folders.save(data / "labelsTr/case2.nii.gz", two_organs() % 2)
    assert sorted(len(each["label"].unique()) for each in load(data)) == [2, 3, 3, 3]
    assert (len(files(volume)), len(files(volume) & written)) == (4, 3)
    assert {tuple(each["spacing"]) for each in load(data, spacing=[2, 2, 2])} == {(2, 2, 2)}
    assert len(files(volume)) == 4


def test_changed_slices_that_a_header_only_lists_are_prepared_again(data, volume):
    (data / "labelsTr/case2.nii.gz").unlink()
    slices = [f"case2-{number}.raw" for number in range(16)]
    header = ["NDims = 3", "DimSize = 16 16 16", "TransformMatrix = -1 0 0 0 -1 0 0 0 1", "ElementType = MET_UCHAR"]
    (data / "labelsTr/case2.mhd").write_text("\n".join([*header, "ElementDataFile = LIST", *slices, ""]))
    for labels, counts in ((two_organs(), [3, 3, 3, 3]), (two_organs() % 2, [2, 3, 3, 3])):
        for name, values in zip(slices, labels.T, strict=True):
            (data / "labelsTr" / name).write_bytes(values.tobytes())
        assert sorted(len(each["label"].unique()) for each in load(data)) == counts


@pytest.mark.parametrize("damage", [lambda _: b"", lambda whole: whole[:-9], lambda whole: bytes(64) + whole[64:]])
def test_a_damaged_copy_is_prepared_again(data, volume, damage):
    wanted = [each["image"].clone() for each in load(data)]
    path = min(volume.iterdir())
    path.write_bytes(damage(path.read_bytes()))
    np.testing.assert_array_equal([each["image"] for each in load(data)], wanted)


def test_a_script_may_load_twice_and_leaves_nothing_on_the_volume(data, volume, tmp_path):
    from fedward_imaging.segmentation.cases import load_cases

    plan = a_plan()
    plan = plan.model_copy(update={"model": plan.model.model_copy(update={"script": Script(entry="train.py")})})
    first = load_cases([data], plan, 1)
    load_cases([write_dataset(tmp_path / "other", two_organs())], plan, 1)
    assert first.training[0]()["image"].shape == (1, 16, 16, 16)
    assert not files(volume)


@pytest.mark.parametrize(("rate", "count"), [(0, 0), (0.3, 1), (0.5, 2), (0.99, 3)])
def test_no_more_cases_are_cached_than_the_cache_rate_allows(data, volume, rate, count):
    assert len(load(data, cacheRate=rate)) == 4
    assert len(files(volume)) == count


def test_an_uncached_case_is_not_scored_with_a_label_that_the_cohort_has_not_seen(data):
    from fedward_imaging.segmentation.cases import load_cases

    split = load_cases([data], a_plan(cacheRate=0), 2)
    for path in data.glob("labels*/*"):
        label = nibabel.load(path)
        nibabel.save(nibabel.Nifti1Image(np.roll(np.asarray(label.dataobj), 1, axis=0), label.affine), path)
    split.training[0]()
    with pytest.raises(RuntimeError, match="has changed"):
        split.validation[0]()
