"""The commands `fedward manual` and `fedward examples`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.manual import copy_examples, read_page


def register(app: typer.Typer) -> None:
    """Add the commands `manual` and `examples` to the CLI."""
    app.command()(manual)
    app.command()(examples)


def manual(
    page: Annotated[
        str, typer.Argument(help="A page's name or path. Add #SECTION for one section.", show_default="the index")
    ] = "README",
) -> None:
    """Print a page of the manual, as Markdown and without its pictures.

    fedward manual own-scans

    fedward manual docs/how-to/data.md#patients
    """
    typer.echo(read_page(page).rstrip())


def examples(out: Annotated[Path, typer.Argument(help="Folder for the examples.")] = Path("examples")) -> None:
    """Copy the example programs and job files into a folder. Files that exist there stay as they are."""
    copied = copy_examples(out)
    typer.echo(f"the examples are in {out} ({copied} copied); {out / 'README.md'} lists them")
