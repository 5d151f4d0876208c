"""A variable with a value that cannot be read stops a command before its work."""

import sys

import pytest

from fedward_cli.main import main
from fedward_node.trainer.main import main as trainer

UNREADABLE = [
    *(("FEDWARD_MEMORY_BYTES", value) for value in ("8 gigs", "-1", "500m", "1.5")),
    ("FEDWARD_CACHE_BYTES", "half"),
    ("FEDWARD_GPUS", "all"),
    ("FEDWARD_PROCESSES", "2G"),
]


@pytest.mark.parametrize(("name", "value"), UNREADABLE)
def test_a_command_names_the_variable(name, value, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv(name, value)
    monkeypatch.setattr(sys, "argv", ["fedward", "data", "check", str(tmp_path)])
    with pytest.raises(SystemExit) as ended:
        main()
    assert ended.value.code == 2
    assert f"error: {name} is '{value}'; set it to" in capsys.readouterr().err


def test_a_trainer_names_the_variable(tmp_path, monkeypatch):
    monkeypatch.setenv("FEDWARD_MEMORY_BYTES", "lots")
    with pytest.raises(SystemExit, match="FEDWARD_MEMORY_BYTES is 'lots'"):
        trainer(["inspect", "--data", str(tmp_path), "--report", str(tmp_path / "report")])
