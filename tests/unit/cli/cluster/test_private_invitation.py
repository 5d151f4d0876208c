"""An invitation that is redirected to a file is private."""

import stat
from contextlib import redirect_stdout

import pytest

from fedward_cli.commands.terminal import print_secret


@pytest.mark.linux
def test_only_its_owner_can_read_a_file_that_a_secret_is_printed_to(tmp_path):
    path = tmp_path / "north.yaml"
    with path.open("w") as file, redirect_stdout(file):
        path.chmod(0o644)
        print_secret("token: made-up")
    assert (stat.S_IMODE(path.stat().st_mode), path.read_text()) == (0o600, "token: made-up")
