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
        bool, typer.Option(help="Include PersistentVolumes and their claims. Omit them if you restore from snapshots.")
    ] = True,
) -> None:
    """Print the Kubernetes objects needed to restore the hub, including the private key of its CA.

    The jobs' journals and models are not included, because they are stored on the jobs' volumes.
    """
    from fedward_cli.cluster.dump import dump_hub

    typer.echo(json.dumps(dump_hub(namespace, volumes=volumes), indent=1))
