"""Print warnings and choose the progress view, for all commands."""

from __future__ import annotations

import io
import os
import re
import shutil
import stat
import sys
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import typer

from fedward_cli.errors import printable
from fedward_imaging.progress import Position, watched

if TYPE_CHECKING:
    from fedward_cli.terminal.view import View


def warn(text: str) -> None:
    """Print to standard error, without control characters. On a terminal, lines break between words."""
    typer.echo(_fitted(text, is_terminal=sys.stderr.isatty()), err=True)


def print_note(text: str) -> None:
    """Print a sentence that belongs to a command's result to standard output, in the form of `warn`."""
    typer.echo(_fitted(text, is_terminal=sys.stdout.isatty()))


def print_secret(text: str) -> None:
    """Print to standard output. If that is redirected to a file, first make the file private to its owner."""
    try:
        descriptor = sys.stdout.fileno()
        if stat.S_ISREG(os.fstat(descriptor).st_mode) and sys.platform != "win32":
            os.fchmod(descriptor, 0o600)
    except io.UnsupportedOperation:
        pass  # a program has replaced the standard output by a buffer
    except OSError as error:
        from fedward_protocol.findings import Finding

        message = f"the file could not be made private ({error.strerror})"
        warn(Finding(code="FileNotPrivate", message=message, remedy="check who can read it").line())
    typer.echo(text, nl=False)


def _fitted(text: str, *, is_terminal: bool) -> str:
    text = printable(text)
    if is_terminal:
        width = shutil.get_terminal_size().columns
        text = "\n".join(_wrap(line, width) for line in text.split("\n"))
    return text


def _wrap(line: str, width: int) -> str:
    """Break a line between words, but not within a command or a piece of JSON, which users copy."""
    joined = re.sub(r"`[^`]*`|\{.*\}|\S*pip install .*", lambda code: code[0].replace(" ", "\0"), line)
    wrapped = textwrap.fill(joined, width, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False)
    return wrapped.replace("\0", " ")


@contextmanager
def progress_bar() -> Iterator[None]:
    """On a terminal, show the phases of a block as a bar, in place of the lines that every command prints for them."""
    from rich.console import Console
    from rich.markup import escape
    from rich.progress import Progress

    console = Console(stderr=True)
    if not console.is_terminal:
        yield
        return
    bars = Progress(console=console, transient=True)

    def show(now: Position | None) -> None:
        title = escape(printable(now.title)) if now else None
        for task in bars.tasks:
            if task.description != title:
                bars.remove_task(task.id)
        if now and title:
            bar = bars.task_ids[0] if bars.tasks else bars.add_task(title, total=now.total or None)
            bars.update(bar, completed=now.done)

    with bars, watched(show, interval_s=0.1):
        yield


def progress_view(*, has_summary: bool = False) -> View:
    """Return the display for a run's progress: a live table on a terminal, and plain lines elsewhere.

    `has_summary` says that a summary will be printed afterwards. The table then disappears at the end, and the plain
    display prints fewer lines.
    """
    from rich.console import Console

    from fedward_cli.terminal.view import FewLines, Lines, LiveTable

    console = Console()
    if console.is_terminal:
        return LiveTable(console, is_transient=has_summary)
    lines = FewLines if has_summary else Lines
    return lines(typer.echo)
