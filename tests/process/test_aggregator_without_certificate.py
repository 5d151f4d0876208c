"""An aggregator that is started without its TLS files."""

import subprocess
import sys

import pytest
from tests.unit.server.aggregator_bench import PLAN

pytestmark = pytest.mark.process


def test_an_aggregator_names_its_missing_certificate_and_may_be_started_again(tmp_path):
    (tmp_path / "plan.json").write_bytes(PLAN.canonical())
    folders = ("--plan", tmp_path / "plan.json", "--state", tmp_path / "state", "--tls", tmp_path / "tls")
    options = ("--attempt", "1", "--listen", "127.0.0.1:0", "--metrics", "127.0.0.1:0")
    done = subprocess.run([sys.executable, "-m", "fedward_server", *folders, *options], capture_output=True, text=True)
    output = done.stdout + done.stderr
    assert (done.returncode, "Traceback" in output) == (1, False)
    assert "needs a readable and valid tls.crt" in output
