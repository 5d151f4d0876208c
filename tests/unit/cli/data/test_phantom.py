"""The synthetic data of `fedward phantom`."""

import hashlib
import json
import shutil
from dataclasses import replace

import nibabel
import numpy as np
import pytest
from tests.loading import load

from fedward_cli.data.phantom import ENHANCING, SITES, write_sites
from fedward_cli.data.phantom_heads import Hospital, write_hospitals
from fedward_cli.errors import InputError
from fedward_cli.folders.synthetic import is_synthetic
from fedward_operator.api.policy import Privacy
from fedward_protocol.plan import Data

SIZE = 16


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    out = tmp_path_factory.mktemp("phantom") / "out"
    assert len(set(write_sites(out, SITES, SIZE))) == 65
    return out


def digests(site):
    files = [path for path in site.rglob("*") if path.is_file()]
    return {str(path.relative_to(site)): hashlib.sha256(path.read_bytes()).hexdigest() for path in files}


def test_every_run_writes_the_same_bytes(made, tmp_path):
    list(write_sites(tmp_path, SITES[:1], SIZE))

    found = digests(tmp_path / "north")
    assert found == digests(made / "north")
    assert len(set(found.values())) == len(found)


def test_images_are_well_formed_and_only_high_grade_tumours_enhance(made):
    for site in SITES:
        enhancing = 0
        for patient in (made / site.name).glob("BraTS-*"):
            volumes = {path.name.split("-")[-1]: nibabel.load(path) for path in patient.iterdir()}
            labels = np.asarray(volumes.pop("seg.nii.gz").dataobj)
            brain = np.asarray(volumes["t1n.nii.gz"].dataobj) > 0
            assert len(volumes) == 4
            assert 0.2 < brain.mean() < 0.6
            assert labels.any()
            assert brain[labels > 0].all()
            enhancing += (labels == ENHANCING).any()
        assert enhancing == site.training[0] + site.validation[0]


def test_the_trainer_reads_a_site_with_its_split_and_licence(made):
    dataset = load(made / "west", Data(dataset="brats"), 0, lambda _: lambda case, _: case)

    assert (len(dataset.training), len(dataset.validation), dataset.skipped) == (5, 6, 0)
    assert len(json.loads((made / "west" / "split.json").read_text())["training"]) == 5
    assert "McConnell" in (made / "west" / "README.md").read_text()


def test_each_split_of_each_site_has_enough_patients_for_the_default_policy(made):
    for site in SITES:
        split = json.loads((made / site.name / "split.json").read_text())
        assert min(map(len, split.values())) >= Privacy().min_cases, site.name


def test_complete_data_are_kept_and_other_data_never_mixed_with_it(made, tmp_path):
    assert list(write_sites(made, SITES, SIZE)) == []
    with pytest.raises(InputError, match="contains other or incomplete data"):
        list(write_sites(made, SITES, 2 * SIZE))
    with pytest.raises(InputError, match="contains other or incomplete data"):
        list(write_sites(made, [*SITES[:3], replace(SITES[3], training=(1, 5))], SIZE))
    (tmp_path / "scan.nii.gz").touch()
    with pytest.raises(InputError, match="contains other or incomplete data"):
        list(write_sites(tmp_path, SITES, SIZE))


def test_seed_size_and_format_can_be_chosen(made, tmp_path):
    name = next(write_sites(tmp_path / "seed", SITES, SIZE, seed=1))
    assert digests(tmp_path / "seed/north" / name) != digests(made / "north" / name)

    next(write_sites(tmp_path / "old", SITES, (24, 21, 16), layout="brats2021"))
    labels = np.asarray(nibabel.load(tmp_path / "old/north/BraTS2021_01001/BraTS2021_01001_seg.nii.gz").dataobj)
    assert (labels.shape, labels.max()) == ((24, 21, 16), 4)


def test_scans_count_as_synthetic_until_others_are_mixed_in(made, tmp_path):
    site = shutil.copytree(made / "west", tmp_path / "west")
    first, second, *_ = sorted(site.glob("*/*-t1c.nii.gz"))
    (site / "dataset.json").write_text("{}")
    assert all(map(is_synthetic, (site, first.parent, first)))
    assert not is_synthetic(tmp_path)

    (site / "linked").symlink_to(made / "north")
    assert not is_synthetic(site)
    (first.parent / "real.nii.gz").write_bytes(b"added")
    second.write_bytes(b"replaced")
    assert [is_synthetic(each) for each in (first.parent, second, first)] == [False, False, True]


def test_realistic_heads_are_completed_after_an_interruption_and_then_kept(made, tmp_path):
    hospitals = [Hospital("west", training=2, validation=1, test=1, blur=0.5, noise=0.03)]
    name = next(write_hospitals(tmp_path, hospitals))
    begun = digests(tmp_path / "west")

    assert len(list(write_hospitals(tmp_path, hospitals))) == 4

    assert begun.items() < digests(tmp_path / "west").items()
    assert all(map(is_synthetic, (tmp_path / "west", tmp_path / "new")))
    split = json.loads((tmp_path / "west/split.json").read_text())
    assert [len(split[part]) for part in ("training", "validation", "test")] == [2, 1, 1]
    flair = nibabel.load(tmp_path / f"west/imagesTr/{name}_0000.nii.gz").get_fdata()
    labels = nibabel.load(tmp_path / f"west/labelsTr/{name}.nii.gz").get_fdata()
    assert np.median(flair[labels == 1]) > np.percentile(flair[labels == 0], 85)  # oedema is bright in FLAIR
    assert list(write_hospitals(tmp_path, hospitals)) == []
    for folder in (tmp_path, made):
        with pytest.raises(InputError, match="contains other or incomplete data"):
            list(write_hospitals(folder, hospitals, seed=1))
