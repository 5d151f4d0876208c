"""Today's `fedward` command without a new interpreter."""

import sys

import pytest

from fedward_cli.main import main


def fedward(*arguments, code=0):
    """Run the command in this process, which imports its modules once, and check the exit code."""
    with pytest.MonkeyPatch.context() as patch, pytest.raises(SystemExit) as ended:  # noqa: PT012
        patch.setattr(sys, "argv", ["fedward", *map(str, arguments)])
        main()
    assert ended.value.code == code
