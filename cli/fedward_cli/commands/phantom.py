"""The command `fedward phantom`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.installation import require


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command()(phantom)


def phantom(
    out: Annotated[Path, typer.Argument(help="Folder to write to, with one folder for each site.")],
    sites: Annotated[int, typer.Option(min=1, max=4, help="Number of sites: north, south, east, west.")] = 4,
    size: Annotated[str, typer.Option(help="Voxels of the volumes: 32, or 240x240x155.")] = "32",
    seed: Annotated[int, typer.Option(min=0, max=2**31 - 1, help="Another seed gives other patients.")] = 0,
    layout: Annotated[str, typer.Option("--format", help="brats2023, or brats2021 with its label 4.")] = "brats2023",
    table: Annotated[bool, typer.Option("--table", help="13 sites with 285 patients, in place of --sites.")] = False,
) -> None:
    """Generate test data: MNI152 anatomy with synthetic tumours and one scanner a site, in BraTS folders."""
    require("phantom", "fedward phantom")
    from rich.console import Console
    from rich.progress import track

    from fedward_cli.data.phantom import SITES, TABLE_SITES, parse_size, write_sites

    chosen = TABLE_SITES if table else SITES[:sites]
    total = sum(sum(site.training + site.validation) for site in chosen)
    console = Console(stderr=True)
    patients = write_sites(out, chosen, parse_size(str(size)), seed, layout)
    for _ in track(patients, "generating", total, console=console, transient=True, disable=not console.is_terminal):
        pass
    for site in chosen:
        typer.echo(f"{out / site.name}: {sum(site.training)} training cases, {sum(site.validation)} held out")
