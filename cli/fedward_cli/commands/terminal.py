"""What several commands print."""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from fedward_cli.errors import printable

if TYPE_CHECKING:
    from fedward_cli.terminal.view import View


def warn(text: str) -> None:
    """Print to standard error, without control characters."""
    typer.echo(printable(text), err=True)


def progress_view(*, stderr: bool = False) -> View:
    """Return a live table on a terminal, and plain lines elsewhere."""
    from rich.console import Console

    from fedward_cli.terminal.view import Lines, LiveTable

    console = Console(stderr=stderr)
    return LiveTable(console) if console.is_terminal else Lines(lambda line: typer.echo(line, err=stderr))
