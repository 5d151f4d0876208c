"""`docs/cli.md` names every command."""

from pathlib import Path

import typer

from fedward_cli.main import app

PAGE = Path(__file__).resolve().parents[3] / "docs/cli.md"


def commands(group, path=""):
    for name, each in getattr(group, "commands", {}).items():
        if not each.hidden:
            yield from commands(each, f"{path} {name}".strip())
    if not hasattr(group, "commands"):
        yield path


def test_every_command_is_on_the_page():
    text = PAGE.read_text(encoding="utf-8")
    assert [each for each in commands(typer.main.get_command(app)) if f"`{each}" not in text] == []
