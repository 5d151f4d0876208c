"""The commands that read a run: `watch`, `report`, `track`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.commands.options import Job, Namespace, is_folder
from fedward_cli.commands.terminal import progress_view, warn
from fedward_cli.errors import FAILED, printable


def register(app: typer.Typer) -> None:
    """Add the commands `watch`, `report` and `track` to the CLI."""
    app.command()(watch)
    app.command()(report)
    app.command()(track)


def watch(job: Job, namespace: Namespace = None) -> None:
    """Show a job's progress until it ends, at the hub or at a hospital. Exits with 1 if it failed."""
    from fedward_cli.cluster.site_watch import follow_at_hub_or_site
    from fedward_cli.local.watching import follow_run

    view = progress_view()
    is_local = ("/" in job or Path(job, "run", "lock").exists()) and is_folder(job, namespace)
    try:
        for progress in follow_run(Path(job)) if is_local else follow_at_hub_or_site(job, namespace, view.say):
            view.show(progress)
            if progress.outcome == "Completed":
                break
            if progress.outcome:
                raise typer.Exit(FAILED)
    finally:
        view.close()
    if not is_local and not progress.is_at_site:
        warn(f"for the model and its final scores, run: fedward report {job} -n {progress.namespace}")


def report(
    job: Job,
    out: Annotated[
        Path | None,
        typer.Option(
            help="Folder for the downloaded results (default: runs/JOB), or for a comparison's HTML and CSV files."
        ),
    ] = None,
    namespace: Namespace = None,
    others: Annotated[
        list[str] | None,
        typer.Argument(metavar="[JOB]...", help="More jobs or runs to compare, or cross-validation folds to combine."),
    ] = None,
    without_scans: Annotated[
        bool, typer.Option("--without-scans", help="Also write report-without-scans.html, for sending to others.")
    ] = False,
) -> None:
    """Write the report of a finished job, or compare several jobs. Results on a cluster are downloaded first."""
    if others:
        _compare([job, *others], out, namespace)
        return
    is_local = is_folder(job, namespace or out)
    if is_local:
        from fedward_cli.report import write_report

        folder = Path(job)
        written = write_report(folder)
    else:
        from fedward_cli.cluster.fetch import fetch

        folder = out or Path("runs") / job
        written = fetch(job, namespace, folder)
    if without_scans:
        from fedward_cli.report.page import write_report_without_scans

        written = write_report_without_scans(folder)
    weights = folder / "model.safetensors"
    model = str(weights) if weights.exists() else None
    if not is_local:
        _summarise(folder)
    typer.echo(written if is_local else f"model:  {model or 'none'}\nreport: {written}")


def _summarise(folder: Path) -> None:
    """Print the scores and findings of a fetched job, as a local run does when it ends."""
    from fedward_cli.report.content import Report
    from fedward_cli.runs import Run
    from fedward_cli.terminal import summary
    from fedward_cli.terminal.cautions import findings

    report = Report.of(Run.open(folder))
    for line in summary.scores(report):
        typer.echo(printable(line))
    for line in findings(report):
        warn(line)


def _compare(jobs: list[str], out: Path | None, namespace: str | None) -> None:
    from fedward_cli.folders.permissions import output_folder
    from fedward_cli.report.comparison import RunComparison

    # A path is a folder even with --namespace, so that local runs can be compared with a cluster's.
    remote = {job: Path("runs") / job for job in jobs if not is_folder(job, None if "/" in job else namespace)}
    for job, folder in remote.items():
        from fedward_cli.cluster.fetch import fetch

        fetch(job, namespace, folder)
    comparison = RunComparison([remote.get(job, Path(job)) for job in jobs])
    page = None
    if out:
        with output_folder(out):
            page = str(comparison.write(out))
    for table in filter(None, (comparison.scores(), comparison.facts(), comparison.differences())):
        typer.echo(f"{table}\n")
    if comparison.folds:
        typer.echo(comparison.folds.heading)
        for table in comparison.folds.tables():
            typer.echo(f"{table}\n")
    for split in comparison.paired():
        typer.echo(f"{split.heading}, paired\n{split.overall}\n{split.caution}".rstrip() + "\n")
    for title, table in comparison.screening():
        typer.echo(f"{title}\n{table}\n")
    for note in comparison.notes():
        typer.echo(note)
    typer.echo(f"report: {page}" if page else "Add --out DIR for a page and a CSV table with each site and label.")


def track(
    folder: Annotated[Path, typer.Argument(help="The --out folder of a run, or of `fedward report`.")],
    uri: Annotated[
        str | None,
        typer.Option(metavar="URL", help="URL of the MLflow server, or sqlite:///FILE. Default: as set in the job."),
    ] = None,
    experiment: Annotated[
        str | None, typer.Option(help="Name of the MLflow experiment. Default: as set in the job, or NAMESPACE/JOB.")
    ] = None,
) -> None:
    """Log a run to MLflow, while it runs or afterwards. Nothing is logged twice."""
    from fedward_cli.tracking.track import track

    if not track(folder, uri, experiment, typer.echo):
        typer.echo("error: some data is not logged; run the same command again", err=True)
        raise typer.Exit(FAILED)
