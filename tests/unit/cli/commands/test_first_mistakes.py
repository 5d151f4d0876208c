"""The help, and the answers to what newcomers type by mistake."""

import io
import re
import sys

import numpy as np
import pytest
from PIL import Image
from tests.unit.cli.invoking import fedward
from typer.testing import CliRunner

from fedward_cli.main import app


def test_the_help_groups_every_command_by_its_users():
    shown = CliRunner().invoke(app, ["-h"]).stdout

    assert re.search(r"researchers.* data .* run .*hospitals.* approve .*the hub.* invite ", shown, re.DOTALL)
    assert "Commands" not in shown  # the heading of those without a group


def test_the_help_opens_with_the_three_commands_of_a_first_study():
    opening = CliRunner().invoke(app, ["-h"]).stdout.partition("Options")[0]

    assert re.findall(r"(?m)^ *fedward (data check|\w+) ", opening) == ["data check", "run", "predict"]


@pytest.mark.parametrize("command", ["", "run", "data check"])
def test_a_switch_is_shown_without_a_value(command):
    shown = CliRunner().invoke(app, [*command.split(), "-h"])

    assert (shown.exit_code, "--help" in shown.stdout, "bool" in shown.stdout) == (0, True, False)


@pytest.mark.parametrize(
    ("typed", "code", "advice"),
    [
        ("train", 2, "'fedward run'"),
        ("check North", 2, "'fedward data check'"),
        ("pedict", 2, "'fedward predict'"),
        ("run North St_Mary", 2, "--site north=North --site st-mary=St_Mary"),
        ("plan out", 2, "out/run/plan.json"),
        ("run out", 2, "--out out"),
        ("data check North/images", 1, "its parent folder, North"),
        ("data check North/masks", 1, "its parent folder, North"),
    ],
)
def test_a_mistake_is_answered_with_what_to_type(typed, code, advice, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for folder in ("North/images", "North/masks", "St_Mary", "out/run"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "out/run/plan.json").touch()
    picture = np.arange(256, dtype=np.uint8).reshape(16, 16)
    Image.fromarray(picture).save("North/images/1.png")
    Image.fromarray(picture // 128).save("North/masks/1.png")

    assert fedward(monkeypatch, *typed.split()) == code

    assert advice in " ".join("".join(capsys.readouterr()).split())


def test_an_error_is_wrapped_between_words_on_a_terminal_only(monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "40")
    fedward(monkeypatch, "run")
    [redirected] = capsys.readouterr().err.splitlines()

    terminal = io.StringIO()
    terminal.isatty = lambda: True
    monkeypatch.setattr(sys, "stderr", terminal)
    fedward(monkeypatch, "run")

    assert terminal.getvalue().split() == redirected.split()
    assert max(map(len, terminal.getvalue().splitlines())) <= 40 < len(redirected)
