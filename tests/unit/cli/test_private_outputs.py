"""A new output folder is as private as the data that it is made from."""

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


@pytest.mark.parametrize(
    ("closed", "mode", "expected"),
    [
        ("home/data", 0o755, 0o755),
        ("home/data", 0o700, 0o700),
        ("home/data", 0o711, 0o700),
        ("home/data", 0o750, 0o750),
        ("home", 0o700, 0o700),
        ("home", 0o711, 0o755),
    ],
)
def test_copies_and_their_new_parents_are_closed_to_whoever_cannot_read_the_source(shared, closed, mode, expected):
    (shared / closed).chmod(mode)
    (shared / "link").symlink_to(shared / "home/data")

    split_dataset(shared / "link", shared / "new/sites", sites=2)

    assert [mode_of(shared / each) for each in ("new/sites", "new", ".")] == [expected, expected, 0o755]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a folder to any group")
def test_the_sources_group_does_not_open_the_output_to_another_group(shared):
    os.chown(shared / "home/data", -1, 4242)
    (shared / "home/data").chmod(0o750)

    split_dataset(shared / "home/data", shared / "sites", sites=2)

    assert mode_of(shared / "sites") == 0o700


@pytest.mark.parametrize(
    ("closed", "mode", "expected"),
    [
        ("imagesTr", 0o700, 0o700),
        ("imagesTr/*", 0o600, 0o700),
        ("imagesTr/*", 0o640, 0o750),
        ("check.html", 0o600, 0o755),
        (".git", 0o700, 0o755),
        ("lost+found", 0o700, 0o755),
    ],
)
def test_closed_scans_in_an_open_folder_are_private_but_other_closed_files_are_not(shared, closed, mode, expected):
    data = shared / "home/data"
    (data / "lost+found").mkdir()
    (data / ".git").mkdir()
    (data / ".git/config").touch()
    (data / "check.html").touch()
    for path in data.glob(closed):
        path.chmod(mode)

    split_dataset(data, shared / "sites", sites=2)

    assert mode_of(shared / "sites") == expected


@pytest.mark.parametrize("linked", ["*", "*/*"])
def test_links_to_closed_scans_are_private(shared, linked):
    data = shared / "home/data"
    for path in data.glob(linked):
        link = shared / "links" / path.relative_to(data)
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(path)
    (shared / "links/dataset.json").unlink(missing_ok=True)
    (data / "dataset.json").rename(shared / "links/dataset.json")
    (shared / "home").chmod(0o700)

    split_dataset(shared / "links", shared / "sites", sites=2)

    assert mode_of(shared / "sites") == 0o700


@pytest.mark.parametrize("mode", [0o755, 0o700])
def test_copies_of_a_model_and_of_an_audit_log_follow_their_source(shared, command, mode):
    home = shared / "home"
    keep(home, liver_plan())
    with AuditLog(home / "audit") as log:
        log.append("statistics", {"dataset": "liver"})
    (home / "audit").chmod(0o755)
    home.chmod(mode)

    command("models", "get", "liver", "--from", home, "--out", shared / "got")
    command("models", "strip", shared / "got", "--out", shared / "new/stripped")
    command("models", "export", shared / "got", "--out", shared / "bundle")
    command("audit", "export", "--from", home / "audit", "--out", shared / "audit")

    outputs = ("got", "new", "new/stripped", "bundle", "audit")
    assert {name: mode_of(shared / name) for name in outputs} == dict.fromkeys(outputs, mode)


def test_a_comparison_that_is_refused_at_first_does_not_leave_an_open_folder(shared, command):
    (shared / "home").chmod(0o700)

    command("compare", shared / "home/data", "--sites", "100", "--out", shared / "study", code=2)

    assert mode_of(shared / "study") == 0o700


def test_an_existing_folder_keeps_its_permissions(shared):
    (shared / "home/data").chmod(0o700)
    (shared / "sites").mkdir()

    split_dataset(shared / "home/data", shared / "sites", sites=2)

    assert mode_of(shared / "sites") == 0o755


def test_a_refused_command_leaves_no_folder(shared):
    (shared / "home").chmod(0o700)

    with pytest.raises(ValueError, match="refused"), output_folder(shared / "new/out", [shared / "home/data"]):
        raise ValueError("refused")

    assert not (shared / "new").exists()
