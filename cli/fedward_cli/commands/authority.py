"""The commands of `fedward authority`, for the administrator of a hub."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated

import typer

from fedward_cli.commands.admin import HubNamespace, Yes, confirm
from fedward_cli.errors import FAILED

# Everything else is imported where it is used, so that `fedward --help` is fast.


def register(app: typer.Typer) -> None:
    """Add the commands to the program."""
    authority = typer.Typer(no_args_is_help=True, help="Show or replace the hub's certificate authority (CA).")
    authority.command("show")(show_authority)
    authority.command()(rotate)
    authority.command()(replace)
    app.add_typer(authority, name="authority")


def show_authority(namespace: HubNamespace = "fedward") -> None:
    """Show the trusted CAs, and the sites that have not received them yet."""
    from fedward_cli.cluster.authority import Rotation
    from fedward_protocol.parsing.yaml_text import dump_all

    typer.echo(dump_all([Rotation(namespace, datetime.now(UTC)).document()]), nl=False)


def rotate(
    namespace: HubNamespace = "fedward",
    anyway: Annotated[
        bool, typer.Option("--anyway", help="Continue even if the previous step has not reached all sites.")
    ] = False,
    yes: Yes = False,
) -> None:
    """Run the next of the three steps of a CA rotation: trust a new CA, sign with it, and remove the old one."""
    from fedward_cli.cluster.authority import Rotation

    rotation = Rotation(namespace, datetime.now(UTC))
    if rotation.obstacle and not anyway:
        typer.echo(f"error: {rotation.obstacle}", err=True)
        raise typer.Exit(FAILED)
    confirm(f"Next: {rotation.description}. Continue?", yes)
    rotation.take_step()
    typer.echo(f"Done: {rotation.description}.")


def replace(namespace: HubNamespace = "fedward", yes: Yes = False) -> None:
    """Replace the CA in one step after its key has leaked. Running jobs pause for a few minutes."""
    from fedward_cli.cluster.authority import replace_authority

    confirm("Replace the authority at once? Running jobs pause for a few minutes.", yes)
    replace_authority(namespace, datetime.now(UTC))
    typer.echo(
        "The Secret has a new authority. The old one works until the hub's operator has passed this on, which "
        "fedward authority show reports.\nBack up the hub again: earlier backups would restore the old key."
    )
