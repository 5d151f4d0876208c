"""Commands load only what they use, and give the same answers."""

import subprocess
import sys

import pytest
from tests.unit.cli.scans import write_site
from tests.unit.imaging.classification.factories import published_backbone, write_pictures

from fedward_cli.errors import InputError
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.chosen_model import describe_chosen_model, is_chosen
from fedward_cli.local.plan import create_first_model, plan_document


def automatic_job(folder, *settings):
    spec = {"model": {"auto": {}}, "data": {"dataset": "data"}}
    return configure_job(load_job(None, settings, {"north": folder}, spec=spec), print)


def test_the_help_loads_neither_the_operators_resources_nor_numpy():
    command = [sys.executable, "-X", "importtime", "-m", "fedward_cli.main", "--help"]
    imported = set(subprocess.run(command, capture_output=True, text=True, check=True).stderr.split())
    assert imported & {"typer", "fedward_operator.api", "numpy"} == {"typer"}


def test_the_python_api_loads_the_libraries_for_images_only_when_a_call_needs_them():
    command = [sys.executable, "-X", "importtime", "-c", "import fedward_cli.api"]
    imported = set(subprocess.run(command, capture_output=True, text=True, check=True).stderr.split())
    assert imported & {"fedward_cli.api", "nibabel", "pydicom", "torch"} == {"fedward_cli.api"}


@pytest.mark.torch
@pytest.mark.process
@pytest.mark.parametrize(
    "targets", [pytest.param((), marks=pytest.mark.thorough), ("data.targets=[{name: diagnosis}]",)]
)
def test_a_chosen_model_is_described_as_its_program_creates_it(tmp_path, targets):
    if targets:
        published_backbone()
        write_pictures(tmp_path / "north", 0, 12)
    else:
        write_site(tmp_path / "north")
    job = automatic_job(tmp_path / "north", *targets)

    assert is_chosen(job, job.plan())
    assert describe_chosen_model(job, job.plan()) == create_first_model(job.plan(), job.path)


@pytest.mark.torch
def test_the_users_own_settings_are_still_checked(tmp_path):
    write_site(tmp_path / "north")
    with_patch = automatic_job(tmp_path / "north", "training.patch=[16, 16, 16]")
    assert not is_chosen(with_patch, with_patch.plan())
    with pytest.raises(InputError, match="matches no tensor"):
        plan_document(automatic_job(tmp_path / "north", "model.local=[misspelt]"))


@pytest.mark.torch
@pytest.mark.process
def test_the_plan_of_a_linear_head_does_not_load_torch(tmp_path):
    published_backbone()
    write_pictures(tmp_path / "north", 0, 12)
    arguments = ["plan", f"--site=north={tmp_path / 'north'}", "--target=diagnosis"]
    command = [sys.executable, "-X", "importtime", "-m", "fedward_cli.main", *arguments]
    imported = set(subprocess.run(command, capture_output=True, text=True, check=True).stderr.split())
    assert imported & {"numpy", "torch"} == {"numpy"}
