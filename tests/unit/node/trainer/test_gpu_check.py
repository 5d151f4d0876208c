"""The check of allocated GPUs, with all of them hidden; tests/gpu runs it on real ones."""

import json

import pytest

from fedward_node.trainer.agent import Assignment, take_part
from fedward_node.trainer.main import main
from fedward_node.trainer.program import ProgramProcess
from fedward_protocol.plan import Model, Script
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch


async def test_the_hub_gets_the_reason_and_no_details_before_a_script_starts(site, hub, tmp_path, monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    monkeypatch.setenv("FEDWARD_GPUS", "1")
    token = tmp_path / "job-token"
    token.write_bytes(site.envelope())
    assignment = Assignment(site.plan, token, tmp_path / "state", f"127.0.0.1:{site.port}", site.folder / "tls/ca.crt")
    plan = site.plan.model_copy(update={"model": Model(script=Script(files={"train.py": "raise SystemExit(1)"}))})

    with pytest.raises(RefusedError, match="image with CUDA"):
        await take_part(assignment, ProgramProcess(plan, "north", (), tmp_path / "program"))

    failure = await hub.receive("failure")
    assert failure.reason == "GpuUnusable"
    assert "CUDA" not in failure.message


def test_the_subcommand_reports_a_pytorch_that_cannot_be_loaded(tmp_path, monkeypatch, capsys):
    (tmp_path / "torch.py").write_text("raise OSError('libcudnn.so.9 is missing')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    assert main(["gpu"]) == 1
    report = json.loads(capsys.readouterr().out)
    assert (report["usable"], report["gpus"]) == (False, [])
    assert "libcudnn.so.9" in report["problem"]


def test_the_convolution_passes_on_a_working_device():
    import torch

    from fedward_imaging.training.device_check import convolve

    convolve(torch.device("cpu"))


@pytest.mark.parametrize(("major", "expected"), [(7, "torch.float16"), (8, "torch.bfloat16")])
def test_bfloat16_is_for_ampere_and_later(major, expected, monkeypatch):
    import torch

    from fedward_imaging.training.device import half_precision

    monkeypatch.setattr(
        torch.cuda, "is_bf16_supported", lambda including_emulation=True: including_emulation or major > 7
    )
    assert str(half_precision(torch.device("cuda"))) == expected
    assert half_precision(torch.device("cpu")) is None
