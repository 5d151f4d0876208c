"""The first release's commands for clusters: `sites`, `logs`, `describe`, `backup`."""

from __future__ import annotations

from typing import Annotated

import typer

from fedward_cli.commands.admin import HubNamespace
from fedward_cli.deprecated.output import Format, Output, show, show_next

# Everything else is imported where it is used, so that `fedward --help` is fast.


def register(app: typer.Typer) -> None:
    """Add the deprecated commands `sites` and `backup` to the CLI, hidden from `--help`."""
    app.command(hidden=True)(sites)
    app.command(hidden=True)(backup)


def sites(
    namespace: Annotated[
        str | None, typer.Option("--namespace", "-n", help="Namespace of the jobs, if you may not list all.")
    ] = None,
    output: Output = Format.TEXT,
) -> None:
    """List the sites. Deprecated: use kubectl get fsite."""
    from fedward_cli.cluster.kubectl import kubectl
    from fedward_cli.deprecated.cluster_documents import of_sites

    if output is Format.TEXT:
        typer.echo(kubectl(["get", "federatedsites.fedward.io", "-o", "wide"]).rstrip() or "No site is invited.")
    else:
        show(output, of_sites(namespace))


def logs(job: str, namespace: str | None, site: str | None, since: str | None, follow: bool, output: Format) -> None:
    """Print the log of a job's aggregator at the hub, or of its trainer and the gateway at a hospital."""
    from fedward_cli.deprecated.cluster_jobs import find_either, log_lines

    for line in log_lines(find_either(job, namespace), site, since, follow):
        if output is Format.TEXT:
            typer.echo(f"[pod/{line['from']}] {line['text']}" if line["from"] else line["text"])
        else:
            show_next(output, line)


def describe(job: str, namespace: str | None, output: Format) -> None:
    """Print a job's problems, status and events."""
    from fedward_cli.deprecated.cluster_documents import of_description
    from fedward_cli.deprecated.cluster_jobs import find_either

    document = of_description(find_either(job, namespace))
    show(Format.YAML if output is Format.TEXT else output, document)


def backup(namespace: HubNamespace = "fedward") -> None:
    """Print the manifests that restore a hub: its authority with the key, its sites and its unfinished jobs."""
    from fedward_cli.deprecated.backup import manifests

    typer.echo(manifests(namespace), nl=False)
    typer.echo("This contains the key of the federation's authority; keep it secret.", err=True)
