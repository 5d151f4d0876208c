"""A new output folder is as private as the data that it is made from."""

import os
import stat
import tempfile
from pathlib import Path

import pytest
from tests.unit.cli.scans import write_site

from fedward_cli.data.split import split_dataset
from fedward_cli.folders.permissions import output_folder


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
