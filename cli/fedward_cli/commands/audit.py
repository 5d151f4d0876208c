"""The commands `fedward audit verify`, `export`, `status`, `archive`, `settle` and `patient`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.errors import FAILED, InputError

audit = typer.Typer(no_args_is_help=True, help="Inspect the audit log, which records what has left a hospital.")

Namespace = Annotated[
    str | None, typer.Option("--namespace", "-n", help="Namespace of the site. Default: kubectl's current namespace.")
]
Head = Annotated[
    str | None, typer.Option(help="The last entry's hash from an earlier check, to detect a truncated log.")
]
Why = Annotated[str, typer.Option(help="The reason for this action. The audit log records it with your name.")]


def register(app: typer.Typer) -> None:
    """Add the command group `audit` to the CLI."""
    app.add_typer(audit, name="audit")


@audit.command()
def verify(
    folder: Annotated[Path, typer.Argument(help="Audit folder of a site, or the --out folder of a run.")],
    head: Head = None,
) -> None:
    """Check that no entry of an audit log was changed, removed or inserted."""
    from fedward_node.gateway.audit_log.audit import verify

    root = folder / "audit" if (folder / "audit").is_dir() else folder
    logs = [root] if any(root.glob("*.jsonl")) else sorted({path.parent for path in root.glob("*/*.jsonl")})
    if not logs or (head and len(logs) > 1):
        hint = "name the folder of one site" if logs else "the log is missing, or this is another folder"
        raise InputError(f"{folder}: contains {len(logs)} audit logs; {hint}")
    verdicts = {log: verify(log, head) for log in logs}
    for log, found in verdicts.items():
        state = f"NOT intact after {found.records} records: {found.broken}" if found.broken else "intact"
        typer.echo(f"{log}: {state}, {found.records} records, head {found.head}", err=bool(found.broken))
    if not all(found.is_intact for found in verdicts.values()):
        raise typer.Exit(FAILED)


@audit.command()
def export(
    out: Annotated[Path, typer.Option(metavar="DIR", help="Folder for the log and its summary.")],
    namespace: Namespace = None,
    source: Annotated[
        Path | None,
        typer.Option(
            "--from", metavar="DIR", help="Read the log from this audit folder instead of the site's gateway."
        ),
    ] = None,
    head: Head = None,
) -> None:
    """Export and verify a hospital's audit log, with a summary by job and month in HTML and CSV.

    An earlier export in the same folder is replaced only if the log still contains all of its entries.
    """
    from fedward_cli.study.audit_export import export_log
    from fedward_cli.study.audit_summary import PAGE

    if source is not None and namespace is not None:
        raise InputError("--from and --namespace both name the log; give one of them")
    verdict = export_log(source or namespace, out, head)
    if verdict.broken:
        typer.echo(f"NOT intact after {verdict.records} records: {verdict.broken}", err=True)
        raise typer.Exit(FAILED)
    typer.echo(f"intact, {verdict.records} records, head {verdict.head}\nwrote {out / PAGE}")


@audit.command()
def status(namespace: Namespace = None) -> None:
    """Show whether the gateway is blocked by an audit log problem or a restored backup, and how to unblock it."""
    from fedward_cli.cluster import maintenance

    _show_problems(maintenance.status(namespace).problems)


@audit.command()
def archive(
    out: Annotated[Path, typer.Option(metavar="DIR", help="A new folder for the log and its summary.")],
    reason: Why,
    namespace: Namespace = None,
) -> None:
    """Move a hospital's audit log to a folder and start a new log. This also works if the log is damaged or full.

    The first entry of the new log records your name, the reason and the archived log. Keep the folder, because it holds
    the only copy.
    """
    from fedward_cli.cluster import maintenance
    from fedward_cli.study.audit_summary import describe_site_event, write_summary
    from fedward_node.gateway.audit_log.audit import verify

    outcome = maintenance.archive(namespace, out, reason)
    write_summary(out, verify(out), out)
    typer.echo(f"{describe_site_event('genesis', outcome.recorded)}\nKeep {out}: the site has no other copy of it.")
    _show_problems(outcome.problems)


@audit.command()
def settle(
    reason: Why,
    namespace: Namespace = None,
    copies: Annotated[
        list[Path] | None,
        typer.Option("--from", metavar="DIR", help="An export or an archive of the site's log. Repeatable."),
    ] = None,
    renamed: Annotated[
        list[str] | None,
        typer.Option(
            metavar="OLD=NEW",
            help="Carry the privacy budget that a renamed dataset has spent over to its new name. Repeatable.",
        ),
    ] = None,
    retired: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME",
            help="Declare that this dataset was removed, and that no other dataset contains its patients. Repeatable.",
        ),
    ] = None,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Continue even though part of the log, or the cohort key, is lost.")
    ] = False,
) -> None:
    """Update the spent privacy budget from the audit log, so that a site restored from a backup can send again."""
    from fedward_cli.cluster import maintenance
    from fedward_cli.study.audit_summary import describe_site_event

    successors: dict[str, str | None] = dict.fromkeys(retired or ())
    for pair in renamed or ():
        old, _, new = pair.partition("=")
        if not (old and new) or old in successors:
            raise InputError(f"--renamed {pair}: write OLD=NEW, and name each dataset once")
        successors[old] = new
    outcome = maintenance.settle(namespace, copies or (), successors, reason, accept_loss=accept_loss)
    typer.echo(describe_site_event("settled", outcome.recorded))
    _show_problems(outcome.problems)


def _show_problems(problems: Sequence[str]) -> None:
    if not problems:
        typer.echo("The audit log is intact, and the privacy ledger has all that it records.")
        return
    typer.echo("\n".join(["The gateway holds results back:", *(f"- {each}" for each in problems)]), err=True)
    raise typer.Exit(FAILED)


@audit.command()
def patient(
    name: Annotated[
        str, typer.Argument(help="The patient's ID, or the name of one of their cases or scans, as in an opt-out list.")
    ],
    namespace: Namespace = None,
    source: Annotated[
        Path | None,
        typer.Option("--from", metavar="DIR", help="The --out folder of a local run or comparison."),
    ] = None,
    erase: Annotated[
        bool,
        typer.Option("--erase", help="Erase Fedward's copies of the patient's data, and record this in the audit log."),
    ] = False,
    only: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME", help="The dataset, or the site of a local run, if the ID occurs in several. Repeatable."
        ),
    ] = None,
    import_state: Annotated[
        Path | None,
        typer.Option(
            metavar="DIR",
            help="The --state folder of DICOM imports, if you changed it. Without --namespace or --from, only this "
            "folder is searched.",
        ),
    ] = None,
) -> None:
    """List the jobs and models that used a patient's data, and the copies of that data that Fedward holds.

    Exits with 1 if the patient is not found, or if --erase may have missed a copy.
    """
    from fedward_cli.study import patients

    if source is not None and namespace is not None:
        raise InputError("--from and --namespace both name the site; give one of them")
    imports = patients.import_states(import_state)
    if source is not None:
        answer = patients.search_run(name, source, erase=erase, only=only or ())
    elif import_state is not None and namespace is None:
        answer = patients.Answer(["Jobs are not searched; for those, add --namespace or --from."])
    else:
        answer = patients.search_hospital(name, namespace, erase=erase, only=only or ())
    patients.search_imports(name, imports, answer, erase=erase, is_partial=bool(only))
    typer.echo("\n".join(answer.text(is_erased=erase)))
    if not answer.is_known or (erase and answer.obstacles):
        raise typer.Exit(FAILED)
