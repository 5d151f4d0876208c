"""The commands for administrators: `review`, `approve`, `decline`, `invite`, `revoke`, `doctor`."""

from __future__ import annotations

from dataclasses import replace
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any

import typer

from fedward_cli.errors import FAILED, InputError
from fedward_protocol.manual import manual_command

# Everything else is imported where it is used, so that `fedward --help` answers at once.


class Approval(StrEnum):
    """Whether an invitation is enough to join."""

    AUTOMATIC = "automatic"
    MANUAL = "manual"


HubNamespace = Annotated[str, typer.Option("--namespace", "-n", help="Namespace of the hub's Helm release.")]
SiteNamespace = Annotated[
    str | None,
    typer.Option("--namespace", "-n", help="Namespace of the SiteJob. Default: kubectl's current namespace."),
]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]


def register(app: typer.Typer) -> None:
    """Add the commands to the program."""
    for each in (review, approve, decline, invite, doctor):
        app.command()(each)
    revoke = typer.Typer(no_args_is_help=True, help="Remove a site's access to the federation. Run this at the hub.")
    revoke.command("site")(revoke_site)
    app.add_typer(revoke, name="revoke")


def review(
    name: Annotated[
        str, typer.Argument(metavar="JOB | FILE", help="Name of a job at this hospital, or a job file (YAML).")
    ],
    namespace: SiteNamespace = None,
    html: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Also write an HTML page to print and sign.")
    ] = None,
    code: Annotated[Path | None, typer.Option(metavar="DIR", help="Save the researcher's code in this folder.")] = None,
    study: Annotated[
        bool, typer.Option("--study", help="Also show what an approval of the whole study would cover.")
    ] = False,
) -> None:
    """Explain what a job would do at a hospital: who requests it, which patients it uses, and what it sends out."""
    from fedward_cli.study import pages, subject
    from fedward_cli.study.review import review

    is_file = Path(name).suffix in (".yaml", ".yml", ".json")
    subjects = subject.of_file(Path(name)) if is_file else [subject.at_hospital(name, namespace)]
    reviews = [review(subject.as_study(each) if study else each) for each in subjects]
    typer.echo("\n\n".join(map(pages.as_text, reviews)))
    if html:
        html.write_text(pages.as_html(reviews), encoding="utf-8")
        typer.echo(f"wrote {html}", err=True)
    if code:
        pages.write_code(reviews[0], code)
        typer.echo(f"wrote the code to {code}" if reviews[0].code else "the job's plan contains no code", err=True)


def decline(
    name: Annotated[str, typer.Argument(metavar="JOB", help="Name of a job at this hospital.")],
    namespace: SiteNamespace = None,
    reason: Annotated[
        str, typer.Option(help="Why you decline. The researcher sees the reason, but not your name.")
    ] = "",
    study: Annotated[
        bool,
        typer.Option(
            "--study",
            help="Also withdraw the approval of the whole study. This declines the job through which the study was "
            "approved.",
        ),
    ] = False,
) -> None:
    """Decline a job at a hospital, or withdraw its approval.

    This stops the job's trainer and deletes the trainer's storage volume. "fedward approve" admits the job again, but
    does not restore the volume or the local layers that were stored on it.
    """
    from fedward_cli.cluster import approvals, studies
    from fedward_cli.cluster.trainer_states import after_decline
    from fedward_operator.site.views import LONGEST_REASON

    if len(reason) > LONGEST_REASON:
        raise InputError(f"--reason: has {len(reason)} characters; shorten it to {LONGEST_REASON}")
    request = approvals.job_request(name, namespace)
    covering = studies.covering_jobs(request.found)
    if study and not covering:
        raise InputError(
            f"--study: no approved study covers {name}, so nothing was changed; fedward approve lists them"
        )
    others = [approvals.job_request(each, namespace) for each in covering if each != request.name]
    declined = [request, *others] if study else [request]
    for each in declined:
        approvals.decline_job(each, reason)
    for each in declined:
        approvals.wait_until_declined(each)
        if approvals.is_kept_study(each.found):
            typer.echo(f"The approved job {each.details['job']} is already deleted.")
        else:
            done = "Withdrew the approval of" if each.is_approved else "Declined"
            typer.echo(f"{done} {each.details['job']}. It does not run here; what has left already cannot be recalled.")
            typer.echo(after_decline(each.found))
        if each.name in covering:
            studies.wait_until_ended(each)
            typer.echo("Ended its study's approval. Jobs that relied on it wait again, and keep their working copies.")
    if others and not study:
        typer.echo("Its study is still approved, so the same job would start under a new name. --study ends that.")
    if covering:
        for remaining in studies.list_studies(namespace):
            typer.echo(remaining)


def approve(
    name: Annotated[
        str | None,
        typer.Argument(metavar="JOB | site", help="The job to approve. Omit it to list the jobs awaiting approval."),
    ] = None,
    site: Annotated[
        str | None, typer.Argument(metavar="NAME", help="Name of the site, in `approve site NAME`.")
    ] = None,
    namespace: SiteNamespace = None,
    yes: Yes = False,
    study: Annotated[
        bool,
        typer.Option(
            "--study",
            help="Approve the whole study: all built-in jobs with the same purpose, patients, split, sites and "
            "privacy protection.",
        ),
    ] = False,
) -> None:
    """Approve a job that waits at a hospital.

    At the hub, "fedward approve site NAME" admits a site that was invited with --approval manual.
    """
    from fedward_cli.cluster import approvals, studies
    from fedward_cli.cluster.waiting_jobs import describe_waiting_job

    is_site = name == "site"
    chosen = site if is_site else name
    if site and not is_site:
        raise InputError(f'"{name} {site}" cannot be approved: name one SiteJob, or write site NAME')
    if study:
        if is_site or chosen is None:
            raise InputError("--study: needs the name of one of the study's jobs; fedward approve lists what waits")
        _approve_study(chosen, namespace, yes)
        return
    if chosen is None:
        waiting = approvals.pending_sites() if is_site else approvals.pending_jobs(namespace)
        text = "\n".join(map(str if is_site else describe_waiting_job, waiting)) or "Nothing is waiting for approval."
        if not is_site:
            text = "\n".join([text, *studies.list_studies(namespace)])
        typer.echo(text)
        return
    request = approvals.site_request(chosen) if is_site else approvals.job_to_approve(chosen, namespace)
    if not is_site:
        typer.echo(f"{_short_review(request.found)}\n")
    typer.echo(request)
    if not request.is_approved:
        confirm("Approve?", yes)
        if is_site:
            approvals.approve_site(request)
        else:
            approvals.approve_job(request)
    typer.echo("Approved.")


def invite(
    site: Annotated[str, typer.Argument(help="Name of the site in the federation.")],
    display_name: Annotated[str | None, typer.Option(help="The hospital's full name.")] = None,
    approval: Annotated[
        Approval | None,
        typer.Option(
            help="With manual, the site can join only after someone at the hub approves it. Default: automatic."
        ),
    ] = None,
    expires: Annotated[str, typer.Option(help="How long the invitation is valid, such as 7d, 12h or 30m.")] = "168h",
    namespace: HubNamespace = "fedward",
    yes: Annotated[
        bool, typer.Option("--yes", "-y", help="Continue even if this locks the site out until it is approved again.")
    ] = False,
    readmit: Annotated[
        bool,
        typer.Option("--readmit", help="Permanently invalidate the site's old key and token, and lift any revocation."),
    ] = False,
    rights_only: Annotated[
        bool,
        typer.Option(
            "--rights-only", help="Only update the permissions of a site that was invited with an earlier release."
        ),
    ] = False,
) -> None:
    """Invite a hospital, and print the values file for its Helm chart. The file contains a one-time token."""
    from fedward_cli.cluster.sites import grant_rights, invite
    from fedward_cli.commands.terminal import print_secret

    if rights_only:
        if readmit or display_name or approval:
            raise InputError("--rights-only: changes nothing else; leave out --readmit, --display-name and --approval")
        warning = grant_rights(site)
        typer.echo(warning.line() if warning else f"The rights of {site} are up to date.", err=True)
        return
    invitation = invite(site, namespace, expires, display_name, approval, end_membership=yes, readmit=readmit)
    print_secret(invitation.values())
    guide = manual_command("docs/tutorials/hospital-first-job.md")
    notes = [
        f"{site} is invited until {invitation.expires}. Send the file over a secure channel. The hospital installs:",
        f"  helm install fedward-site charts/fedward-site -n fedward --create-namespace -f {site}.yaml -f data.yaml",
        f"The hospital writes data.yaml, with its registry and policy; see `{guide}`.",
        *([f"Then approve it here: fedward approve site {site}"] if invitation.is_manual else []),
        *([invitation.warning.line()] if invitation.warning else []),
    ]
    typer.echo("\n".join(notes), err=True)


def revoke_site(
    name: Annotated[str, typer.Argument(help="Name of the site in the federation.")],
    yes: Yes = False,
) -> None:
    """Revoke a site: its tokens become invalid within seconds, and jobs fail if their quorum needs it."""
    from fedward_cli.cluster.sites import jobs_of, revoke

    jobs = jobs_of(name)
    typer.echo(f"{name} takes part in {', '.join(jobs) or 'no job'}.")
    if jobs:
        typer.echo("A running job fails if its quorum needs this site. By default, it needs every site.", err=True)
    confirm(f"Revoke {name}?", yes)
    text = f"{name} is revoked." if revoke(name) else f"{name} is revoked: it had been deleted, and has no rights left."
    typer.echo(text)


def doctor(
    namespace: Annotated[
        str | None, typer.Option("--namespace", "-n", help="Check this namespace only, not the whole cluster.")
    ] = None,
    gpu: Annotated[
        bool,
        typer.Option(
            "--gpu", help="At a hospital, also test one GPU in a pod, and print its model, driver and precision."
        ),
    ] = False,
) -> None:
    """Diagnose problems with an installation and its jobs. Exits with 1 if it finds any."""
    from fedward_cli.cluster.doctor import examine

    diagnosis = examine(namespace)
    typer.echo(diagnosis)
    if gpu:
        from fedward_cli.cluster.gpu_check import check_gpu

        if not check_gpu(namespace or "fedward", typer.echo):
            raise typer.Exit(FAILED)
    if not diagnosis.is_healthy:
        raise typer.Exit(FAILED)


def _approve_study(name: str, namespace: str | None, yes: bool) -> None:
    from fedward_cli.cluster import approvals, studies
    from fedward_cli.study import pages, subject
    from fedward_cli.study.review import review

    request = approvals.job_to_approve(name, namespace)
    reviewed = subject.as_study(subject.of_site_job(request.found))
    digest, last_day = reviewed.study_digest, reviewed.study_until
    assert digest is not None
    assert last_day is not None
    request = replace(request, details=request.details | {"study": digest, "until": last_day})
    typer.echo(f"{pages.as_text(review(reviewed), is_short=True)}\n\n{request}")
    confirm("Approve the whole study?", yes)
    studies.approve_study(request, digest, last_day)
    typer.echo(f"Approved the study until {last_day}.")


def _short_review(site_job: dict[str, Any]) -> str:
    from fedward_cli.cluster.kubectl import ClusterError
    from fedward_cli.study import pages, subject
    from fedward_cli.study.review import review
    from fedward_protocol.findings import Finding

    try:
        return pages.as_text(review(subject.of_site_job(site_job)), is_short=True)
    except ClusterError as error:  # the site may be of a newer release than this command
        return Finding(code="ReviewUnavailable", message=f"there is no review: {pages.plain(error)}").line()


def confirm(question: str, yes: bool) -> None:
    """Ask for confirmation unless `--yes` was given, and end the command if the user does not confirm."""
    if not yes and not typer.confirm(question):
        raise typer.Exit(FAILED)
