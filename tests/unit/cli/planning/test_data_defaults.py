"""A job without `model.auto` takes the channels and labels that it leaves out from its sites' data."""

import json

import numpy as np
import pytest
from PIL import Image

from fedward_cli.data.phantom import Site, write_sites
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.begun import BegunRun
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.new_job import plain_spec
from fedward_cli.jobs.saving import configure_for_hub, save_job
from fedward_cli.local.attempts import begin
from fedward_cli.local.numbering import is_run_of

ROUND = '{"round": 1, "openedAt": 0, "closedAt": 1}\n'


@pytest.fixture
def kidneys(tmp_path):
    root = tmp_path / "north"
    random = np.random.default_rng(0)
    for folder in ("images", "masks"):
        (root / folder).mkdir(parents=True)
    for case in range(6):
        Image.fromarray(random.integers(0, 255, (16, 16), np.uint8)).save(root / f"images/case{case}.png")
        Image.fromarray(np.pad(np.ones((8, 8), np.uint8), 4)).save(root / f"masks/case{case}.png")
    (root / "dataset.json").write_text(json.dumps({"labels": {"kidney": 1}, "channel_names": {"0": "US"}}))
    return root


def program_on(root, *settings):
    (root.parent / "own.py").write_text("import library\nlibrary.train()\n")
    return load_job(root.parent / "own.py", settings, {"north": root})


def network_on(root):
    return load_job(None, [], {"north": root}, spec=plain_spec({}))


@pytest.mark.parametrize("job_on", [program_on, network_on])
def test_channels_and_labels_are_those_of_the_data(kidneys, job_on):
    data = configure_job(job_on(kidneys), print).plan().data
    assert [name.lower() for name in data.modalities] == ["us"]
    assert data.region_names == ("kidney",)


@pytest.mark.parametrize("job_on", [program_on, network_on])
def test_the_layout_of_brats_gives_its_nested_regions(tmp_path, job_on):
    list(write_sites(tmp_path / "sites", [Site("north", (2, 1), (1, 0), 0.5, 0.01)], 24))
    data = configure_job(job_on(tmp_path / "sites" / "north"), print).plan().data
    assert data.modalities == ("t1c", "t1n", "t2w", "t2f")
    assert data.region_names == ("wt", "tc", "et")


def test_a_program_is_left_alone_with_a_layout_that_only_it_knows(tmp_path):
    (tmp_path / "north").mkdir()
    (tmp_path / "north" / "signals.bin").write_bytes(b"\0")
    job = configure_job(program_on(tmp_path / "north"), print)
    assert job.plan().data.format == "files"
    assert job.plan().lacks_channels
    assert job.unknown_data


def test_saving_a_program_with_its_own_layout_reports_no_fault_of_the_data(tmp_path):
    (tmp_path / "north").mkdir()
    (tmp_path / "north" / "signals.bin").write_bytes(b"\0")
    job = configure_for_hub(program_on(tmp_path / "north"), print)

    printed = save_job(job, tmp_path / "job.yaml")

    assert "DatasetFormatUnknown" not in printed
    assert "fedward plan" in printed
    explanation = "\n".join(job.unknown_data_note())
    assert "DatasetFormatUnknown" in explanation
    assert "no usable data" not in explanation


def test_a_run_that_left_its_files_to_the_program_resumes_with_its_plan(tmp_path, kidneys):
    """Release 0.13 gave a program that did not call `cases()` the format files, without being asked."""
    folder = Folder(tmp_path / "out")
    folder.run.mkdir(parents=True)
    stored = begin(folder, program_on(kidneys, "data.format=files")).plan
    (folder.out / "rounds.jsonl").write_text(ROUND)

    job = configure_job(program_on(kidneys), print, folder.out)
    assert is_run_of(folder.out, program_on(kidneys))
    assert job.resuming(BegunRun.read(folder)).plan() == stored
