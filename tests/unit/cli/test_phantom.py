"""The synthetic data of `fedward phantom`."""

import hashlib
import json

import nibabel
import numpy as np
import pytest

from fedward_cli.data.phantom import ENHANCING, SITES, write_sites
from fedward_cli.errors import InputError
from fedward_imaging.datasets.dataset import load
from fedward_protocol.plan import Data

SIZE = 16


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    out = tmp_path_factory.mktemp("phantom") / "out"
    assert len(set(write_sites(out, SITES, SIZE))) == 64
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

    assert (len(dataset.training), len(dataset.validation), dataset.skipped) == (4, 6, 0)
    assert len(json.loads((made / "west" / "split.json").read_text())["training"]) == 4
    assert "McConnell" in (made / "west" / "README.md").read_text()


def test_complete_data_are_kept_and_other_data_never_mixed_with_it(made, tmp_path):
    assert list(write_sites(made, SITES, SIZE)) == []
    with pytest.raises(InputError, match="contains other or incomplete data"):
        list(write_sites(made, SITES, 2 * SIZE))
    (tmp_path / "scan.nii.gz").touch()
    with pytest.raises(InputError, match="contains other or incomplete data"):
        list(write_sites(tmp_path, SITES, SIZE))


def test_seed_size_and_format_can_be_chosen(made, tmp_path):
    name = next(write_sites(tmp_path / "seed", SITES, SIZE, seed=1))
    assert digests(tmp_path / "seed/north" / name) != digests(made / "north" / name)

    next(write_sites(tmp_path / "old", SITES, (24, 21, 16), layout="brats2021"))
    labels = np.asarray(nibabel.load(tmp_path / "old/north/BraTS2021_01001/BraTS2021_01001_seg.nii.gz").dataobj)
    assert (labels.shape, labels.max()) == ((24, 21, 16), 4)
