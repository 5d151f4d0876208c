"""The command `dump`, which prints the Kubernetes objects from which a hub can be restored."""

from __future__ import annotations

import json
from typing import Annotated

import typer

from fedward_cli.commands.admin import HubNamespace


def register(app: typer.Typer) -> None:
    """Add the command to the program."""
    app.command()(dump)


def dump(
    namespace: HubNamespace = "fedward",
    volumes: Annotated[
        bool, typer.Option(help="Include claims and PersistentVolumes; leave them out to restore from snapshots.")
    ] = True,
) -> None:
    """Print the objects from which the hub can be restored, including the key of its CA.

    Journals and models are not included: they are on the jobs' volumes.
    """
    from fedward_cli.cluster.dump import dump_hub

    typer.echo(json.dumps(dump_hub(namespace, volumes=volumes), indent=1))
