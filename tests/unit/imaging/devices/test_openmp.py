"""Trainers and the command limit how long idle threads spin. torch's libgomp reports the limit that it uses."""

import os
import re
import subprocess
import sys

import pytest

pytestmark = pytest.mark.linux

THEN_LOAD_LIBGOMP = """
import contextlib, ctypes, importlib.util, pathlib
with contextlib.suppress(SystemExit):
    main()
ctypes.CDLL(next(pathlib.Path(importlib.util.find_spec("torch").origin).parent.glob("lib/libgomp*")))
"""


def spins(module, *arguments, **variables):
    others = {name: value for name, value in os.environ.items() if name not in ("GOMP_SPINCOUNT", "OMP_WAIT_POLICY")}
    command = [sys.executable, "-c", f"from {module} import main{THEN_LOAD_LIBGOMP}", *arguments]
    environment = others | {"OMP_DISPLAY_ENV": "VERBOSE"} | variables
    ran = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    return set(re.findall(r"GOMP_SPINCOUNT = '(\d+)'", ran.stderr))


def test_a_trainer_limits_the_spinning():
    assert spins("fedward_node.trainer.main", "--help") == {"3000"}


@pytest.mark.parametrize(
    ("variables", "expected"), [({}, "3000"), ({"GOMP_SPINCOUNT": "7"}, "7"), ({"OMP_WAIT_POLICY": "PASSIVE"}, "0")]
)
def test_the_command_limits_it_unless_the_user_has(variables, expected):
    assert spins("fedward_cli.main", "--version", **variables) == {expected}
