"""Today's `fedward` command without a new interpreter."""

import io
import sys
from contextlib import redirect_stderr, redirect_stdout

import pytest

from fedward_cli.main import main


def fedward(*arguments, code=0):
    """Run the command in this process, which imports its modules once. Check the exit code, and return all output."""
    printed = io.StringIO()
    with pytest.MonkeyPatch.context() as patch, redirect_stdout(printed), redirect_stderr(printed):
        patch.setattr(sys, "argv", ["fedward", *map(str, arguments)])
        with pytest.raises(SystemExit) as ended:
            main()
    assert ended.value.code == code, printed.getvalue()
    return printed.getvalue()
