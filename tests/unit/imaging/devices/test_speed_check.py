"""The report of the speed check is what a site's operator reads."""

import json

import pytest

from fedward_node.trainer.main import main
from fedward_operator.api.site import Devices
from fedward_protocol.probes import TERMINATION_LOG

pytestmark = pytest.mark.torch


def test_the_subcommand_reports_the_cpu_and_leaves_torchs_settings(tmp_path, monkeypatch):
    import torch

    message = tmp_path / "termination-log"
    message.touch()
    monkeypatch.setenv(TERMINATION_LOG, str(message))
    threads = torch.get_num_threads()

    assert main(["measure"]) == 0

    assert Devices.model_validate(json.loads(message.read_text())).cpu is not None
    assert torch.get_num_threads() == threads
