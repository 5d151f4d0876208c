"""The deprecated commands and options that need no cluster."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.commands.options import Job, Namespace, is_folder
from fedward_cli.deprecated.completion import SCRIPTS, Shell, candidates
from fedward_cli.deprecated.output import Format, Output, show, show_next
from fedward_cli.errors import printable

Metrics = Annotated[str | None, typer.Option("--metrics", metavar="[HOST:PORT]", hidden=True)]


def register(app: typer.Typer) -> None:
    """Add the commands, hidden from `--help`."""
    for command in (logs, describe, completion):
        app.command(hidden=True)(command)
    app.command("__complete", hidden=True)(_complete)


def logs(
    job: Job,
    site: Annotated[str | None, typer.Option(help="Only the lines of this site.")] = None,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Continue as more is written.")] = False,
    since: Annotated[str | None, typer.Option(help="No older than this: 90s, 10m, 2h.")] = None,
    namespace: Namespace = None,
    output: Output = Format.TEXT,
) -> None:
    """Print the logs of a job. Deprecated: read OUT/logs, or use kubectl logs."""
    from fedward_cli.commands import deprecated_cluster
    from fedward_cli.deprecated import documents, run_folder

    if not is_folder(job, namespace):
        deprecated_cluster.logs(job, namespace, site, since, follow, output)
        return
    for process, line in run_folder.log_lines(Path(job), site, since, follow=follow):
        if output is Format.TEXT:
            typer.echo(f"{process} {line}")
        else:
            show_next(output, documents.of_log_line(process, line))


def describe(job: Job, namespace: Namespace = None, output: Output = Format.TEXT) -> None:
    """Show the state and the problems of a job. Deprecated: use fedward report, or kubectl describe."""
    from fedward_cli.commands import deprecated_cluster
    from fedward_cli.deprecated import documents

    if not is_folder(job, namespace):
        deprecated_cluster.describe(job, namespace, output)
        return
    found = documents.of_run(Path(job))
    if output is not Format.TEXT:
        show(output, found)
        return
    lines = [found["what"]]
    lines += [f"{each['level']}: {each['about']}: {each['message']}" for each in found["findings"]]
    lines += [f"{name:10} {value}" for name, value in found["details"].items()]
    lines += [f"site {site['name']}: {site['state']}" for site in found["progress"]["sites"]]
    typer.echo(printable("\n".join(lines)))


def completion(shell: Shell) -> None:
    """Print the script that completes commands in a shell. Deprecated: use --install-completion."""
    typer.echo(SCRIPTS[shell], nl=False)


def _complete(context: typer.Context, words: Annotated[list[str] | None, typer.Argument()] = None) -> None:
    for word in candidates(context.find_root().command, words or ()):
        typer.echo(word)


def complete_for_kubectl(app: typer.Typer) -> None:
    """Print the shell completions for the command line of `kubectl fedward`, one on each line.

    The last line is `:0`, which tells kubectl that it may offer file names too.
    """
    for word in (*candidates(typer.main.get_command(app), sys.argv[1:]), ":0"):
        typer.echo(word)
