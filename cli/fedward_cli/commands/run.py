"""The commands `fedward run`, `fedward evaluate` and `fedward plan`."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from fedward_cli.commands.options import (
    Arguments,
    Effort,
    ExternalSites,
    Include,
    Lesion,
    Overrides,
    Root,
    Rounds,
    Sites,
    Source,
    Targets,
    TestFraction,
    TrainAlone,
)
from fedward_cli.commands.terminal import progress_view, warn
from fedward_cli.errors import FAILED, INTERRUPTED, InputError, printable

if TYPE_CHECKING:
    from fedward_cli.jobs.job_file import JobFile
    from fedward_cli.records import Result
    from fedward_protocol.findings import Finding


def register(app: typer.Typer) -> None:
    """Add the commands `run`, `evaluate` and `plan` to the CLI."""
    app.command()(run)
    app.command()(evaluate)
    app.command()(plan)


def run(
    source: Source = None,
    arguments: Arguments = None,
    sites: Sites = None,
    rounds: Rounds = None,
    out: Annotated[
        Path | None, typer.Option(help="Folder for the results. Default: runs/JOB, then runs/JOB-2.")
    ] = None,
    overrides: Overrides = None,
    save: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Write a job file for a cluster instead of running the job.")
    ] = None,
    effort: Effort = None,
    include: Include = None,
    external_sites: ExternalSites = None,
    test_fraction: TestFraction = None,
    train_alone: TrainAlone = False,
    targets: Targets = None,
    root: Root = None,
    lesion: Lesion = None,
) -> None:
    """Train a federated model on this machine, with the same processes, certificates and protocol as on a cluster.

    fedward run --site north=data/north --site south=data/south

    fedward run --site north=data/north --site south=data/south --target diagnosis

    fedward run train.py --site north=data/north --site south=data/south --rounds 5

    Press Ctrl-C to stop, and run the same command again to resume. To train for longer, repeat the command with the
    same --out and a higher --rounds.
    """
    from fedward_cli.local.request import Request

    request = Request(
        source,
        sites or (),
        rounds=rounds,
        overrides=overrides or (),
        arguments=arguments or (),
        include=include or (),
        root=root,
        effort=effort,
        external_sites=external_sites or (),
        test_fraction=test_fraction,
        train_alone=train_alone,
        targets=targets or (),
        lesion=lesion,
    )
    if save:
        _save(request.job(), save, has_own_policies=not request.folders().training)
        return
    _run_job(request.job_to_run(out), out)


def evaluate(
    model: Annotated[
        Path,
        typer.Argument(
            metavar="MODEL",
            help="A bundle, the --out folder of `run`, `report` or `models get`, or a folder of predicted masks.",
        ),
    ],
    datasets: Annotated[
        list[str],
        typer.Argument(metavar="DATASET...", help="Folders of scans with ground truth, each as DIR or NAME=DIR."),
    ],
    out: Annotated[
        Path | None, typer.Option(help="Folder for the results. Default: runs/evaluation, then runs/evaluation-2.")
    ] = None,
    overrides: Annotated[
        list[str] | None,
        typer.Option(
            "--set", metavar="FIELD=VALUE", help="Set a job field, as in --set evaluation.surfaceTolerance=2."
        ),
    ] = None,
    patients_of: Annotated[
        Path | None,
        typer.Option(metavar="RUN", help="Score the masks only on this run's held-out patients, with its settings."),
    ] = None,
) -> None:
    """Evaluate a trained model, or another tool's masks, on one or more labelled datasets, and write a report.

    fedward evaluate run data/east --out east-test

    fedward evaluate nnunet-masks sites --patients-of run --out nnunet

    To compare two models, evaluate both on the same folders and pass both results to `fedward report`. Exits with 1 if
    the evaluation fails.
    """
    from fedward_cli.local.evaluation import evaluation_job

    _run_job(evaluation_job(model, datasets, overrides or (), patients_of), out)


def _run_job(job: JobFile, out: Path | None) -> None:
    """Run a job on this machine, print its summary, and exit."""
    from fedward_cli.local.numbering import run_folder
    from fedward_cli.local.plan import notes
    from fedward_cli.local.run import run_local
    from fedward_cli.terminal.view import RecordingView

    for note in notes(job):
        warn(f"note: {note}")
    view = RecordingView(progress_view(has_summary=True))
    with run_folder(job, out, view.say) as folder:
        result = run_local(job, folder, view=view, report=True)
    raise typer.Exit(_summarise(result, folder, view.printed))


def plan(
    source: Source = None,
    arguments: Arguments = None,
    sites: Sites = None,
    rounds: Rounds = None,
    overrides: Overrides = None,
    effort: Effort = None,
    include: Include = None,
    external_sites: ExternalSites = None,
    test_fraction: TestFraction = None,
    train_alone: TrainAlone = False,
    targets: Targets = None,
    root: Root = None,
    namespace: Annotated[
        str | None,
        typer.Option(
            "--namespace",
            "-n",
            help="Show the plan of a job on the cluster. SOURCE is then the name of a FederatedJob in this namespace.",
        ),
    ] = None,
    as_yaml: Annotated[
        bool,
        typer.Option(
            "--yaml",
            help="Print all settings and reasons as YAML. This is the default when the output is piped or redirected.",
        ),
    ] = False,
    lesion: Lesion = None,
) -> None:
    """Check a job without running it. Show its main settings, the reason for each, and estimated time and traffic."""
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() and not as_yaml else None
    if namespace:
        changes = (arguments, sites, overrides, effort, include, external_sites, train_alone, targets, lesion, root)
        if any(changes) or rounds is not None or test_fraction is not None:
            raise InputError("--namespace shows a plan that the hub has made, so leave out the options that change it")
        _show_plan_of_hub(source, namespace, width)
        return
    from fedward_cli.jobs.automatic import configure_job
    from fedward_cli.jobs.default_policy import forecast
    from fedward_cli.jobs.lost_parts import lost_parts
    from fedward_cli.local.plan import caveats, plan_document, plan_summary
    from fedward_cli.local.request import Request

    request = Request(
        source,
        sites or (),
        rounds=rounds,
        overrides=overrides or (),
        arguments=arguments or (),
        include=include or (),
        root=root,
        effort=effort,
        external_sites=external_sites or (),
        test_fraction=test_fraction,
        train_alone=train_alone,
        targets=targets or (),
        lesion=lesion,
    )
    given = request.job()
    job = configure_job(given, warn)
    for line in job.site_data.inventory if job.site_data else ():
        warn(line)
    if width and not job.needs_hub:
        typer.echo(plan_summary(job, width))
    else:
        typer.echo(plan_document(job), nl=False)
        for line in lost_parts(job.configuration.choices if job.configuration else ()):
            warn(f"note: {line}")
    for line in caveats(job):
        warn(line)
    for line in forecast(given, job) if job.has_own_folders and not job.needs_hub else ():
        warn(line)


def _show_plan_of_hub(name: Path | None, namespace: str, width: int | None) -> None:
    """Print the plan of a job at a hub: as a screen of `width` columns, or without a width as a document."""
    from fedward_cli.cluster.kubectl import find_job, kubectl
    from fedward_cli.cluster.plans import read_plan
    from fedward_cli.cluster.watch import hub_warnings
    from fedward_cli.local.plan import plan_with_masking
    from fedward_cli.terminal.plan_screen import plan_screen
    from fedward_operator.api.statuses import status_of_job
    from fedward_protocol.parsing.yaml_text import dump_all

    if name is None or name.is_file():
        raise InputError(f"--namespace needs the name of a job; `kubectl get fjob -n {namespace}` lists them")
    job = find_job(str(name), namespace, kubectl)
    document = plan_with_masking(*read_plan(job, kubectl))
    if duration := status_of_job(job).get("duration"):
        document["estimatedDuration"] = duration["message"]
        document["estimatedSites"] = duration.get("sites", [])
    if outlook := status_of_job(job).get("outlook"):
        document["outlook"] = outlook
    if choices := status_of_job(job).get("choices"):
        document["choices"] = choices
    if width:
        typer.echo("\n".join(plan_screen(document, job["spec"], width)))
    else:
        typer.echo(dump_all([document]), nl=False)
    for _, line in hub_warnings(status_of_job(job)):
        warn(line)


def _save(job: JobFile, file: Path, *, has_own_policies: bool) -> None:
    from fedward_cli.jobs.automatic import configure_job
    from fedward_cli.jobs.portability import cluster_warnings
    from fedward_cli.jobs.saving import check_no_policy_is_lost, configure_for_hub, save_job

    check_no_policy_is_lost(file)
    configured = configure_job(job, warn, runs_here=False) if has_own_policies else configure_for_hub(job, warn)
    typer.echo(save_job(configured, file))
    for warning in cluster_warnings(job):
        warn(warning.line())


def _summarise(result: Result, folder: Path, printed: list[Finding]) -> int:
    """Print how a run ended, and return the exit code."""
    from fedward_cli.report.content import Report
    from fedward_cli.runs import Run
    from fedward_cli.terminal import summary

    report = Report.of(Run(folder, result))
    for line in summary.scores(report):
        typer.echo(printable(line))
    for line in summary.problems(report, printed):
        warn(line)
    for line in summary.next_steps(report):
        typer.echo(printable(line))
    return {"Stopped": INTERRUPTED, "Failed": FAILED}.get(result.state, 0)
