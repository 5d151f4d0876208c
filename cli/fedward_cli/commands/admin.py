"""The commands for administrators of a hub or a hospital: `invite`, `revoke`, `approve`, `doctor`."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Any

import typer

from fedward_cli.deprecated.output import Format, Output, show
from fedward_cli.errors import FAILED, InputError

# Everything else is imported where it is used, so that `fedward --help` answers at once.


class Approval(StrEnum):
    """Whether an invitation is enough to join."""

    AUTOMATIC = "automatic"
    MANUAL = "manual"


class Role(StrEnum):
    """The side of a federation."""

    HUB = "hub"
    SITE = "site"


HubNamespace = Annotated[str, typer.Option("--namespace", "-n", help="Namespace of the hub's release.")]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")]


def register(app: typer.Typer) -> None:
    """Add the commands to the program."""
    for each in (approve, invite, doctor):
        app.command()(each)
    revoke = typer.Typer(no_args_is_help=True, help="Exclude a site from the federation, at the hub.")
    revoke.command("site")(revoke_site)
    app.add_typer(revoke, name="revoke")


def approve(
    name: Annotated[
        str | None, typer.Argument(metavar="SITEJOB | site", help="Left out: list the jobs that wait.")
    ] = None,
    site: Annotated[str | None, typer.Argument(metavar="NAME", help="Name of the site, after the word site.")] = None,
    namespace: Annotated[
        str | None, typer.Option("--namespace", "-n", help="Namespace of the SiteJob; kubectl's default if left out.")
    ] = None,
    yes: Yes = False,
    output: Output = Format.TEXT,
) -> None:
    """Approve a job at a hospital whose SitePolicy has approval: manual.

    At the hub, "fedward approve site NAME" admits a site that was invited with --approval manual.
    """
    from fedward_cli.cluster import approvals
    from fedward_cli.deprecated.cluster_documents import of_request

    is_site = name == "site"
    chosen = site if is_site else name
    if site and not is_site:
        raise InputError(f'"{name} {site}" cannot be approved: name one SiteJob, or write site NAME')
    if chosen is None:
        waiting = approvals.pending_sites() if is_site else approvals.pending_jobs(namespace)
        text = "\n".join(map(str, waiting)) or "Nothing waits for an approval."
        _print(output, text, {"waiting": [of_request(each) for each in waiting]})
        return
    request = approvals.site_request(chosen) if is_site else approvals.job_request(chosen, namespace)
    typer.echo(request, err=output is not Format.TEXT)
    if not request.is_approved:
        confirm("Approve?", yes, output)
        if is_site:
            approvals.approve_site(request)
        else:
            approvals.approve_job(request)
    _print(output, "Approved.", of_request(request) | {"approved": True})


def invite(
    site: Annotated[str, typer.Argument(help="Name of the site in the federation.")],
    display_name: Annotated[str | None, typer.Option(help="Name of the hospital.")] = None,
    approval: Annotated[
        Approval | None, typer.Option(help="Whether a person at the hub has to approve the site; automatic by default.")
    ] = None,
    expires: Annotated[str, typer.Option(help="Lifetime of the invitation: 7d, 12h, 30m.")] = "168h",
    namespace: HubNamespace = "fedward",
    yes: Annotated[
        bool, typer.Option("--yes", "-y", help="Also if that excludes a site until it is approved again.")
    ] = False,
) -> None:
    """Invite a hospital; prints the values file for its chart, which contains a one-time token."""
    from fedward_cli.cluster.sites import invite

    invitation = invite(site, namespace, expires, display_name, approval, end_membership=yes)
    typer.echo(invitation.values(), nl=False)
    notes = [
        f"{site} is invited until {invitation.expires}. Send the file over a secure channel. The hospital installs:",
        f"  helm install fedward-site charts/fedward-site -n fedward --create-namespace -f {site}.yaml",
        *([f"Then approve it here: fedward approve site {site}"] if invitation.is_manual else []),
        *([f"warning: {invitation.warning}"] if invitation.warning else []),
    ]
    typer.echo("\n".join(notes), err=True)


def revoke_site(
    name: Annotated[str, typer.Argument(help="Name of the site in the federation.")],
    yes: Yes = False,
    output: Output = Format.TEXT,
) -> None:
    """Revoke a site: its tokens become invalid within seconds, and running jobs continue without it."""
    from fedward_cli.cluster.sites import jobs_of, revoke

    jobs = jobs_of(name)
    typer.echo(f"{name} takes part in {', '.join(jobs) or 'no job'}.", err=output is not Format.TEXT)
    confirm(f"Revoke {name}?", yes, output)
    revoke(name)
    _print(output, f"{name} is revoked.", {"site": name, "revoked": True, "jobs": jobs})


def doctor(
    namespace: Annotated[
        str | None, typer.Option("--namespace", "-n", help="Check this namespace only, not the whole cluster.")
    ] = None,
    gpu: Annotated[
        bool, typer.Option("--gpu", help="At a hospital: also test one GPU in a pod; print card, driver and precision.")
    ] = False,
    role: Annotated[Role | None, typer.Argument(hidden=True)] = None,
    output: Output = Format.TEXT,
) -> None:
    """Find out what is wrong with an installation and its jobs; exits with 1 if something is."""
    from fedward_cli.cluster.doctor import examine, require_role
    from fedward_cli.deprecated.cluster_documents import of_diagnosis

    if role:
        namespace = namespace or "fedward"
        require_role(role, namespace)
    # A hub's jobs are in other namespaces.
    diagnosis = examine(None if role is Role.HUB else namespace)
    _print(output, str(diagnosis), of_diagnosis(diagnosis, role, namespace))
    if gpu:
        from fedward_cli.cluster.gpu_check import check_gpu

        if not check_gpu(namespace or "fedward", lambda line: typer.echo(line, err=output is not Format.TEXT)):
            raise typer.Exit(FAILED)
    if not diagnosis.is_healthy:
        raise typer.Exit(FAILED)


def _print(output: Format, text: str, document: dict[str, Any]) -> None:
    if output is Format.TEXT:
        typer.echo(text)
    else:
        show(output, document)


def confirm(question: str, yes: bool, output: Format) -> None:
    """Ask, unless --yes was given; any other answer than yes ends the command."""
    if not yes and output is not Format.TEXT:
        raise InputError("--output asks no questions: add --yes")
    if not yes and not typer.confirm(question):
        raise typer.Exit(FAILED)
