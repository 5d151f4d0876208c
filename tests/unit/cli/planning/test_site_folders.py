"""A folder of sites in place of one `--site` for each."""

import shlex
from pathlib import Path

import pytest
from tests.unit.imaging.survey.sites import brats

from fedward_cli.data.split import split_dataset
from fedward_cli.data.text import split_text
from fedward_cli.errors import InputError
from fedward_cli.jobs.site_folders import SiteFolders, sites_in
from fedward_cli.local.request import Request


@pytest.fixture(autouse=True)
def _in_scratch(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def folder(*files, name="sites"):
    for file in files:
        Path(name, file).parent.mkdir(parents=True, exist_ok=True)
        Path(name, file).write_text("{}")
    return Path(name)


def test_the_command_that_the_split_proposes_trains_on_its_sites_and_scores_its_test_part(tmp_path):
    result = split_dataset(brats(tmp_path / "source"), Path("my sites"), sites=2, test=0.2)
    _, _, source = shlex.split(split_text(result).splitlines()[-1])
    job = Request(Path(source), ()).job()

    assert job.data_folders() == {name: tmp_path / "my sites" / name for name in ("north", "south", "test")}
    assert list(job.job.spec.evaluation.external_sites) == ["test"]
    assert job.job.spec.model.auto is not None


def test_sites_are_named_after_their_folders(tmp_path):
    sites = folder("St Mary/dataset.json", "b/labels.csv", "Test/dataset.json", ".hidden/x", "LICENSE").resolve()
    assert sites_in(sites) == SiteFolders({"st-mary": sites / "St Mary", "b": sites / "b"}, {"test": sites / "Test"})


@pytest.mark.parametrize(
    "files",
    [
        ["train/dataset.json", "test/dataset.json"],
        ["north/dataset.json", "val/dataset.json"],
        ["test/dataset.json"],
        ["benign/1.png", "malignant/2.png"],
        ["north/dataset.json", "south/1.png"],
        ["dataset.json", "a/dataset.json", "b/dataset.json"],
        ["labels.csv", "a/labels.csv", "b/labels.csv"],
        ["1.png"],
    ],
)
def test_a_folder_that_could_be_one_data_set_is_not_taken_for_sites(files):
    assert sites_in(folder(*files)) is None
    with pytest.raises(InputError, match="--site sites=sites"):
        Request(Path("sites"), ()).job()
    with pytest.raises(InputError, match="not a folder of sites"):
        Request(None, ["sites"]).job()


@pytest.mark.parametrize("sites", [["out/alpha=1"], Path("out/alpha=1")])
def test_a_program_runs_on_a_folder_of_sites(sites):
    folder("a/dataset.json", "test/dataset.json", name="out/alpha=1")
    Path("train.py").write_text("import fedward; fedward.connect({})")
    request = Request(Path("train.py"), sites, external_sites=["b=out"])
    spec = request.job().job.spec

    assert request.program == Path("train.py")
    assert (list(spec.sites.names), list(spec.evaluation.external_sites)) == (["a", "b", "test"], ["b", "test"])


@pytest.mark.parametrize(
    ("more", "options", "message"),
    [
        (["a!/dataset.json"], {}, "no name of its own"),
        ([], {"sites": ["a=."]}, "two sites are named"),
        ([], {"sites": ["test=."]}, "not external"),
        ([], {"external_sites": ["test=."]}, "two sites are named"),
        ([], {"arguments": ["train.py"]}, "--site sites"),
    ],
)
def test_no_site_or_argument_is_silently_dropped(more, options, message):
    sites = folder("a/dataset.json", "test/dataset.json", *more)
    with pytest.raises(InputError, match=message):
        Request(sites, **{"sites": (), **options}).job()


def test_no_setting_makes_the_test_part_train():
    sites = folder("a/dataset.json", "b/dataset.json", "test/dataset.json")
    assert Request(sites, (), overrides=["evaluation.externalSites=[a, test]"]).job()
    with pytest.raises(InputError, match="lacks test"):
        Request(sites, (), overrides=["evaluation.externalSites=[a]"]).job()
