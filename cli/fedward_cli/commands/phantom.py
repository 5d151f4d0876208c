"""The command `fedward phantom`."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.errors import InputError
from fedward_cli.installation import require

_SIZE = "32"
_LAYOUT = "brats2023"


def register(app: typer.Typer) -> None:
    """Add the command `phantom` to the CLI."""
    app.command()(phantom)


def phantom(
    out: Annotated[Path, typer.Argument(help="Output folder. Each site gets a subfolder.")],
    sites: Annotated[int, typer.Option(min=1, max=4, help="Number of sites, named north, south, east and west.")] = 4,
    size: Annotated[str, typer.Option(help="Volume size in voxels, such as 32 or 240x240x155.")] = _SIZE,
    seed: Annotated[int, typer.Option(min=0, max=2**31 - 1, help="Random seed for the synthetic patients.")] = 0,
    layout: Annotated[
        str, typer.Option("--format", help="brats2023, or brats2021, in which enhancing tumour has label 4.")
    ] = _LAYOUT,
    table: Annotated[
        bool, typer.Option("--table", help="Generate 13 sites with 285 patients in total, instead of using --sites.")
    ] = False,
    realistic: Annotated[
        bool,
        typer.Option("--realistic", help="Generate the demo's scans: whole heads in thick slices, with a test set."),
    ] = False,
) -> None:
    """Generate synthetic brain MRI with tumours for several simulated hospitals.

    The anatomy comes from the MNI152 atlas, and each site simulates a different scanner. By default, the scans are tiny
    volumes in the BraTS layout.
    """
    require("phantom", "fedward phantom")
    from fedward_cli.data.phantom import SITES, TABLE_SITES, parse_size, write_sites

    if realistic:
        if table or (size, layout) != (_SIZE, _LAYOUT):
            raise InputError("--realistic: has its own sites, size and layout; leave out --table, --size and --format")
        _write_heads(out, sites, seed)
        return
    chosen = TABLE_SITES if table else SITES[:sites]
    total = sum(sum(site.training + site.validation) for site in chosen)
    _show_progress(write_sites(out, chosen, parse_size(str(size)), seed, layout), total)
    for site in chosen:
        typer.echo(f"{out / site.name}: {sum(site.training)} synthetic training cases, {sum(site.validation)} held out")


def _write_heads(out: Path, sites: int, seed: int) -> None:
    from fedward_cli.data.phantom_heads import HOSPITALS, NEW, write_hospitals

    chosen = HOSPITALS[:sites]
    _show_progress(write_hospitals(out, chosen, seed), sum(each.patients for each in chosen))
    typer.echo(f"synthetic MRI of brain tumours: {out}, with scans to predict in {out / NEW}")


def _show_progress(patients: Iterable[str], total: int) -> None:
    from rich.console import Console
    from rich.progress import track

    console = Console(stderr=True)
    for _ in track(patients, "generating", total, console=console, transient=True, disable=not console.is_terminal):
        pass
