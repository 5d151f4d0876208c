"""The command `fedward audit verify`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.deprecated.output import Format, Output, show
from fedward_cli.errors import FAILED, InputError

audit = typer.Typer(no_args_is_help=True, help="Check what left a hospital.")


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.add_typer(audit, name="audit")


@audit.command()
def verify(
    folder: Annotated[Path, typer.Argument(help="Audit folder of a site, or the --out folder of a run.")],
    head: Annotated[str | None, typer.Option(help="Hash of the last entry that you know, to detect a cut end.")] = None,
    output: Output = Format.TEXT,
) -> None:
    """Check that no entry of an audit log was changed, removed or inserted."""
    from fedward_node.gateway.audit import verify

    root = folder / "audit" if (folder / "audit").is_dir() else folder
    logs = [root] if any(root.glob("*.jsonl")) else sorted({path.parent for path in root.glob("*/*.jsonl")})
    if not logs or (head and len(logs) > 1):
        hint = "name the folder of one site" if logs else "the log is missing, or this is another folder"
        raise InputError(f"{folder}: contains {len(logs)} audit logs; {hint}")
    verdicts = {log: verify(log, head) for log in logs}
    if output is not Format.TEXT:
        from fedward_cli.deprecated.documents import of_verdict

        show(output, {"logs": [of_verdict(log, found) for log, found in verdicts.items()]})
    for log, found in verdicts.items() if output is Format.TEXT else ():
        state = f"NOT intact after {found.records} records: {found.broken}" if found.broken else "intact"
        typer.echo(f"{log}: {state}, {found.records} records, head {found.head}", err=bool(found.broken))
    if not all(found.is_intact for found in verdicts.values()):
        raise typer.Exit(FAILED)
