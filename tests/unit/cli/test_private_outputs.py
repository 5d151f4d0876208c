"""A new output folder belongs to its owner alone."""

import os
import stat
import tempfile
from pathlib import Path

import pytest
from tests.unit.cli.models.stored_models import keep, liver_plan
from tests.unit.cli.scans import write_site

from fedward_cli.data.split import split_dataset
from fedward_cli.folders.permissions import output_folder
from fedward_node.gateway.audit_log.audit import AuditLog


@pytest.fixture
def shared():
    """Yield a folder that all accounts can reach, unlike `tmp_path`."""
    before = os.umask(0o022)
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        Path(folder).chmod(0o755)
        write_site(Path(folder, "home/data"))
        yield Path(folder)
    os.umask(before)


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


def test_copies_of_open_data_and_their_new_parents_are_closed(shared):
    split_dataset(shared / "home/data", shared / "new/sites", sites=2)

    assert [mode_of(shared / each) for each in ("new/sites", "new", ".")] == [0o700, 0o700, 0o755]


def test_opening_the_new_folder_to_a_group_opens_all_that_it_holds(shared):
    split_dataset(shared / "home/data", shared / "sites", sites=2)

    visible = (shared / "sites").glob("[!.]*/**/*")
    assert {mode_of(path) & stat.S_IRGRP for path in visible} == {stat.S_IRGRP}


def test_copies_of_a_model_and_of_an_audit_log_are_closed(shared, command):
    home = shared / "home"
    keep(home, liver_plan())
    with AuditLog(home / "audit") as log:
        log.append("statistics", {"dataset": "liver"})

    command("models", "get", "liver", "--from", home, "--out", shared / "got")
    command("models", "strip", shared / "got", "--out", shared / "new/stripped")
    command("models", "export", shared / "got", "--out", shared / "bundle")
    command("audit", "export", "--from", home / "audit", "--out", shared / "audit")

    outputs = ("got", "new", "new/stripped", "bundle", "audit")
    assert {name: mode_of(shared / name) for name in outputs} == dict.fromkeys(outputs, 0o700)


def test_a_comparison_that_is_refused_at_first_does_not_leave_an_open_folder(shared, command):
    command("compare", shared / "home/data", "--sites", "100", "--out", shared / "study", code=2)

    assert mode_of(shared / "study") == 0o700


def test_an_existing_folder_keeps_its_permissions(shared):
    (shared / "sites").mkdir()

    split_dataset(shared / "home/data", shared / "sites", sites=2)

    assert mode_of(shared / "sites") == 0o755


def test_a_refused_command_leaves_no_folder(shared):
    with pytest.raises(ValueError, match="refused"), output_folder(shared / "new/out"):
        raise ValueError("refused")

    assert not (shared / "new").exists()
