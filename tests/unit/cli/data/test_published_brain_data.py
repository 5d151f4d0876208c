"""The published layouts of brain tumours become thirteen sites. All voxels are made up."""

import importlib.util
import json
import shutil
import sys
from collections import Counter
from pathlib import Path

import nibabel
import numpy as np
import pytest
from PIL import Image
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.survey.sites import save

from fedward_cli.data.split import split_dataset
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.site_folders import sites_in
from fedward_cli.local.request import Request

EXAMPLES = Path(__file__).parents[4] / "examples"
FIRST = "TCGA_CS_4941_19990101"


@pytest.fixture
def prepare(monkeypatch):
    spec = importlib.util.spec_from_file_location("prepare", EXAMPLES / "brain_tumours/prepare.py")
    module = importlib.util.module_from_spec(spec)
    monkeypatch.setitem(sys.modules, "prepare", module)
    spec.loader.exec_module(module)
    return module


def write_tiffs(folder, patients, slices=3):
    """Write slices of 4 × 4 pixels, with a tumour at the top left. Red is the slice's number, and blue its column."""
    for patient in patients:
        name = f"{patient.patient}_19990101"
        (folder / name).mkdir(parents=True)
        for number in range(1, slices + 1):
            scan = np.full((4, 4, 3), number, np.uint8)
            scan[..., 2] = [0, 10, 20, 30]
            mask = np.zeros((4, 4), np.uint8)
            mask[0, :3] = 255
            Image.fromarray(scan).save(folder / name / f"{name}_{number}.tif")
            Image.fromarray(mask).save(folder / name / f"{name}_{number}_mask.tif")
    return folder


def test_the_download_becomes_the_sites_of_the_benchmarks(prepare, tmp_path, monkeypatch, capsys):
    patients = prepare.listed_patients()
    write_tiffs(tmp_path / "download/kaggle_3m", patients, slices=1)
    write_tiffs(tmp_path / "download/lgg-mri-segmentation/kaggle_3m", patients[:2], slices=2)
    archive = shutil.make_archive(tmp_path / "lgg", "zip", tmp_path / "download")
    monkeypatch.setattr(sys, "argv", ["prepare.py", archive, str(tmp_path / "sites")])
    prepare.main()

    found = sites_in(tmp_path / "sites")
    sizes = sorted(len(find_cases(folder).cases) for folder in found.training.values())
    assert sizes == [2, 2, 2, 3, 3, 3, 4, 4, 4, 5, 6, 9, 18]
    assert len(find_cases(found.external["test"]).cases) == 22
    assert Counter(each.hospital for each in patients) == {"cs": 13, "du": 36, "fg": 11, "ht": 27}
    assert all(each.site.startswith(each.hospital) == (each.split == "training") for each in patients)
    assert nibabel.load(tmp_path / "sites/cs1/labelsTr/CS4941.nii.gz").shape == (2, 2, 1)
    assert "87 of 87 patients" in capsys.readouterr().err


def test_slices_are_halved_turned_and_stacked_by_their_numbers(prepare, tmp_path):
    patients = prepare.listed_patients()[:1]
    prepare.prepare(write_tiffs(tmp_path / "kaggle_3m", patients, slices=12).parent, tmp_path / "sites", patients)
    red, _, blue, mask = map(nibabel.load, sorted(tmp_path.glob("sites/cs1/*/CS4941*")))

    assert red.get_fdata()[0, 0].tolist() == list(range(1, 13))
    assert blue.get_fdata()[:, 0, 0].tolist() == [25, 5]
    assert mask.get_fdata()[..., 0].tolist() == [[0, 0], [0, 1]]
    assert mask.header.get_zooms() == (120, 120, 12.5)


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (shutil.rmtree, "lacks 1 of the 2 patients, such as TCGA_CS_4941"),
        (lambda folder: (folder / f"{FIRST}_2.tif").unlink(), "scan lacks slice 2"),
        (lambda folder: (folder / f"{FIRST}_3_mask.tif").unlink(), "mask lacks slice 3"),
        (lambda folder: (folder / f"{FIRST}_2.tif").write_bytes(b"II"), "_2.tif: cannot be read"),
        (lambda folder: Image.new("L", (4, 4)).save(folder / f"{FIRST}_2.tif"), "L instead of RGB"),
        (lambda folder: Image.new("RGB", (6, 6)).save(folder / f"{FIRST}_2.tif"), "same even size"),
    ],
)
def test_a_missing_or_damaged_patient_is_named_and_nothing_is_written(prepare, tmp_path, damage, message):
    patients = prepare.listed_patients()[1::-1]
    damage(write_tiffs(tmp_path / "kaggle_3m", patients) / FIRST)
    with pytest.raises(prepare.SourceError, match=message):
        prepare.prepare(tmp_path / "kaggle_3m", tmp_path / "sites", patients)
    assert list(tmp_path.glob("sites/*")) == []


def tumours(count=32):
    """Yield each case's number, its four channels and its mask, whose values 1 to 3 lie within each other."""
    random = np.random.default_rng(0)
    for number in range(count):
        mask = np.zeros((16, 16, 16), np.uint8)
        for value, start in enumerate(random.integers(2, 5, 3) + np.arange(3)[:, None], 1):
            mask[tuple(slice(each, each + 10 - 2 * value) for each in start)] = value
        yield number, (random.integers(1, 120, (16, 16, 16, 4)) + 40 * mask[..., None]).astype(np.int16), mask


def task01(root):
    entries = []
    for number, scan, mask in tumours():
        entries.append(
            {"image": f"./imagesTr/BRATS_{number:03}.nii.gz", "label": f"./labelsTr/BRATS_{number:03}.nii.gz"}
        )
        save(root / entries[-1]["image"], scan)
        save(root / entries[-1]["label"], mask)
    description = {
        "modality": dict(enumerate(["FLAIR", "T1w", "t1gd", "T2w"])),
        "labels": dict(enumerate(["background", "edema", "non-enhancing tumor", "enhancing tumour"])),
        "training": entries,
    }
    (root / "dataset.json").write_text(json.dumps(description))


def brats2023(root):
    for number, scan, mask in tumours():
        case = f"BraTS-GLI-{number:05}-000"
        for name, values in zip(("t1c", "t1n", "t2w", "t2f", "seg"), (*np.moveaxis(scan, 3, 0), mask), strict=True):
            save(root / case / f"{case}-{name}.nii.gz", values)


@pytest.mark.thorough
@pytest.mark.parametrize(("write", "values"), [(task01, [1, 2, 3]), (brats2023, [2, 1, 3])])
def test_thirteen_sites_learn_the_nested_regions(tmp_path, write, values):
    write(tmp_path / "source")
    parts = split_dataset(tmp_path / "source", tmp_path / "sites", sites=13, test=0.2).parts

    for overrides in ([], ["training.differentialPrivacy.targetEpsilon=8"]):
        request = Request(tmp_path / "sites", (), overrides=overrides)
        plan = configure_job(request.job(), print, runs_here=False).plan()
        assert (len(plan.sites), plan.training.activation) == (14, "sigmoid")
        assert {each.region: each.value for each in plan.data.label_values} == dict(
            zip(("wt", "tc", "et"), values, strict=True)
        )
    example = Request(EXAMPLES / "brats-2023.yaml", ()).job()
    assert {example.data_folder(site).name for site in example.plan().sites} == parts.keys() - {"test"}
