"""The `fedward` command; `kubectl fedward` is the same."""

from __future__ import annotations

import sys
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from fedward_cli.installation import explain_missing, install_command, require

try:
    import typer
except ImportError:
    sys.exit(f"error: this command needs typer; install it with: {install_command('cli')}")

from fedward_cli import hub_commands
from fedward_cli.commands import data, predict
from fedward_cli.deprecated import cluster as deprecated_cluster
from fedward_cli.deprecated import local as deprecated
from fedward_cli.deprecated.output import Format, Output, show
from fedward_cli.errors import BAD_INPUT, FAILED, INTERRUPTED, InputError, printable
from fedward_cli.options import Arguments, Effort, Job, Namespace, Overrides, Rounds, Sites, Source, is_folder

# Everything else is imported where it is used, so that `fedward --help` is fast.
if TYPE_CHECKING:
    from fedward_cli.job_file import JobFile
    from fedward_cli.results import Result
    from fedward_cli.view import View

app = typer.Typer(
    name="fedward",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    help="Federated learning for medical imaging: train one model at many hospitals without moving patient data.",
    epilog="Exit codes: 0 success; 1 the job failed, or a check found a problem; 2 bad input, no such job, no cluster, "
    "or a missing permission; 130 interrupted.",
)
audit = typer.Typer(no_args_is_help=True, help="Check what left a hospital.")


@app.callback(invoke_without_command=True)
def _root(
    version: Annotated[bool, typer.Option("--version", help="Print the version.")] = False,
    context: Annotated[str | None, typer.Option(help="Context of the kubeconfig.")] = None,
    kubeconfig: Annotated[str | None, typer.Option(help="Path of the kubeconfig.")] = None,
) -> None:
    if version:
        from importlib.metadata import version as version_of

        typer.echo(f"fedward {version_of('fedward')}")
        raise typer.Exit
    if context or kubeconfig:
        from fedward_cli.cluster.kubectl import use

        use(context, kubeconfig)


@app.command()
def run(
    source: Source = None,
    arguments: Arguments = None,
    sites: Sites = None,
    rounds: Rounds = None,
    out: Annotated[Path | None, typer.Option(help="Folder for the results. Default: runs/JOB.")] = None,
    overrides: Overrides = None,
    save: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Write the job file for a cluster, and run nothing.")
    ] = None,
    baselines: Annotated[
        bool, typer.Option("--baselines", help="Also train on each site alone, and on all data pooled.")
    ] = False,
    effort: Effort = None,
    metrics: deprecated.Metrics = None,
    output: Output = Format.TEXT,
) -> None:
    """Run a job on this machine, with the same processes, certificates and protocol as in a cluster.

    fedward run --site north=data/north --site south=data/south

    fedward run train.py --site north=data/north --site south=data/south --rounds 5

    Ctrl-C stops it; run the same command again to resume.
    """
    from fedward_cli.new_job import SOURCELESS_NAME

    resumed = None if save else out or Path("runs", SOURCELESS_NAME)
    job = _load(source, arguments, sites, rounds, overrides, effort, resumed)
    if save:
        from fedward_cli.automatic import configure_job
        from fedward_cli.saving import save_job

        typer.echo(save_job(configure_job(job, _warn), save))
        return
    from fedward_cli.deprecated.metrics_page import MetricsPage
    from fedward_cli.local.run import run_local
    from fedward_cli.plan import notes

    for note in notes(job):
        _warn(f"note: {note}")
    folder = out or Path("runs") / job.job.metadata.name
    view = _view(stderr=output is not Format.TEXT)
    page = MetricsPage()
    with ExitStack() as stack:
        if metrics is not None:
            view.say(f"metrics: {stack.enter_context(page.served(metrics))}")
        result = run_local(job, folder, view=view, baselines=baselines, report=True, on_metrics=page.follow)
    raise typer.Exit(_summarise(result, folder, output))


def _load(
    source: Path | None,
    arguments: list[str] | None,
    sites: list[str] | None,
    rounds: int | None,
    overrides: list[str] | None,
    effort: str | None,
    resumed: Path | None = None,
) -> JobFile:
    from fedward_cli.automatic import sourceless_spec
    from fedward_cli.job_file import load_job
    from fedward_cli.new_job import parse_sites

    changes = [*([] if rounds is None else [f"rounds.count={rounds}"]), *(overrides or ())]
    folders = parse_sites(sites or ())
    spec = None if source else sourceless_spec(resumed)
    job = load_job(source, changes, folders, arguments or (), spec=spec)
    if effort is None:
        return job
    if job.job.spec.model.auto is None:
        raise InputError("--effort: applies to a new run without a source, or to a job with model.auto; leave it out")
    return load_job(source, [*changes, f"model.auto.effort={effort}"], folders, spec=spec)


def _warn(text: str) -> None:
    typer.echo(printable(text), err=True)


def _view(*, stderr: bool = False) -> View:
    from rich.console import Console

    from fedward_cli.view import Lines, LiveTable

    console = Console(stderr=stderr)
    return LiveTable(console) if console.is_terminal else Lines(lambda line: typer.echo(line, err=stderr))


def _summarise(result: Result, folder: Path, output: Format) -> int:
    """Print how a run ended, and return the exit code."""
    from fedward_cli import summary

    for line in summary.problems(result, folder):
        _warn(line)
    if output is Format.TEXT:
        for line in summary.achievements(result, folder):
            typer.echo(printable(line))
    else:
        show(output, {"folder": str(folder), **result.model_dump(mode="json", by_alias=True)})
    return {"Stopped": INTERRUPTED, "Failed": FAILED}.get(result.state, 0)


@app.command()
def plan(
    source: Source = None,
    arguments: Arguments = None,
    sites: Sites = None,
    rounds: Rounds = None,
    overrides: Overrides = None,
    effort: Effort = None,
    output: Output = Format.TEXT,
) -> None:
    """Check a job, and print its plan as YAML: all defaults, and each automatic choice with its reason."""
    from fedward_cli.automatic import configure_job
    from fedward_cli.deprecated.documents import of_plan
    from fedward_cli.plan import caveats, plan_document

    job = configure_job(_load(source, arguments, sites, rounds, overrides, effort), _warn)
    if output is not Format.TEXT:
        show(output, of_plan(job))
        return
    typer.echo(plan_document(job), nl=False)
    for line in caveats(job):
        _warn(line)


@app.command()
def watch(job: Job, namespace: Namespace = None, output: Output = Format.TEXT) -> None:
    """Show a job's progress until it ends. Exits with 1 if it failed."""
    from fedward_cli.cluster.watch import follow_job
    from fedward_cli.deprecated.documents import Documents
    from fedward_cli.deprecated.run_folder import follow_run

    view = _view() if output is Format.TEXT else Documents(output)
    is_local = ("/" in job or Path(job, "run", "lock").exists()) and is_folder(job, namespace)
    try:
        for progress in follow_run(Path(job)) if is_local else follow_job(job, namespace, view.say):
            view.show(progress)
            if progress.outcome:
                raise typer.Exit(0 if progress.outcome == "Completed" else FAILED)
    finally:
        view.close()


@app.command()
def report(
    job: Job,
    out: Annotated[Path | None, typer.Option(help="Folder for what is fetched. Default: runs/JOB.")] = None,
    namespace: Namespace = None,
    output: Output = Format.TEXT,
) -> None:
    """Write the report of a job that has ended; of a FederatedJob, fetch model, bundle and metrics first."""
    is_local = is_folder(job, namespace or out)
    if is_local:
        from fedward_cli.report import write_report

        folder = Path(job)
        written = write_report(folder)
    else:
        from fedward_cli.cluster.fetch import fetch

        folder = out or Path("runs") / job
        written = fetch(job, namespace, folder)
    weights = folder / "model.safetensors"
    model = str(weights) if weights.exists() else None
    if output is Format.TEXT:
        typer.echo(written if is_local else f"model:  {model or 'none'}\nreport: {written}")
    else:
        show(output, {"folder": str(folder), "model": model, "report": str(written)})


@app.command()
def track(
    folder: Annotated[Path, typer.Argument(help="The --out folder of a run, or of `fedward report`.")],
    uri: Annotated[str | None, typer.Option(metavar="URL", help="The MLflow server. Default: the job's.")] = None,
    experiment: Annotated[
        str | None, typer.Option(help="The experiment. Default: the job's, or NAMESPACE/JOB.")
    ] = None,
    output: Output = Format.TEXT,
) -> None:
    """Log a run to MLflow, while it runs or afterwards. Nothing is logged twice."""
    from fedward_cli.tracking.track import track

    document: dict[str, object] = {"folder": str(folder)}

    def record(address: str | None, rounds: int) -> None:
        document.update(address=address, rounds=rounds)

    is_complete = track(folder, uri, experiment, typer.echo if output is Format.TEXT else _warn, on_end=record)
    if output is not Format.TEXT:
        show(output, document | {"complete": is_complete})
    if not is_complete:
        typer.echo("error: some data is not logged; run the same command again", err=True)
        raise typer.Exit(FAILED)


@app.command()
def phantom(
    out: Annotated[Path, typer.Argument(help="Folder to write to, with one folder for each site.")],
    sites: Annotated[int, typer.Option(min=1, max=4, help="Number of sites: north, south, east, west.")] = 4,
    size: Annotated[str, typer.Option(help="Voxels of the volumes: 32, or 240x240x155.")] = "32",
    seed: Annotated[int, typer.Option(min=0, max=2**31 - 1, help="Another seed gives other patients.")] = 0,
    layout: Annotated[str, typer.Option("--format", help="brats2023, or brats2021 with its label 4.")] = "brats2023",
    table: Annotated[bool, typer.Option("--table", help="13 sites with 285 patients, in place of --sites.")] = False,
) -> None:
    """Generate test data: MNI152 anatomy with synthetic tumours and one scanner a site, in BraTS folders."""
    require("phantom", "fedward phantom")
    from rich.console import Console
    from rich.progress import track

    from fedward_cli.phantom import SITES, TABLE_SITES, parse_size, write_sites

    chosen = TABLE_SITES if table else SITES[:sites]
    total = sum(sum(site.training + site.validation) for site in chosen)
    console = Console(stderr=True)
    patients = write_sites(out, chosen, parse_size(str(size)), seed, layout)
    for _ in track(patients, "generating", total, console=console, transient=True, disable=not console.is_terminal):
        pass
    for site in chosen:
        typer.echo(f"{out / site.name}: {sum(site.training)} training cases, {sum(site.validation)} held out")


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


data.register(app)
predict.register(app)
hub_commands.register(app)
deprecated.register(app)
deprecated_cluster.register(app)
app.add_typer(audit, name="audit")


def main() -> None:
    """Run the command; errors are printed without a traceback."""
    from fedward_cli.cluster.kubectl import ClusterError
    from fedward_protocol.reasons import RefusedError

    try:
        name = "kubectl fedward" if Path(sys.argv[0]).name.startswith("kubectl-") else "fedward"
        app(deprecated.normalised(sys.argv[1:]), prog_name=name)
    except InputError as error:
        for message in error.messages:
            _warn(f"error: {message}")
        sys.exit(BAD_INPUT)
    except ModuleNotFoundError as error:
        remedy = explain_missing(error)
        if remedy is None:
            raise
        _warn(f"error: {remedy}")
        sys.exit(BAD_INPUT)
    except ClusterError as error:
        _warn(f"error: {error}")
        sys.exit(BAD_INPUT)
    except (OSError, RefusedError) as error:
        _warn(f"error: {error}")
        sys.exit(FAILED)


def complete_for_kubectl() -> None:
    """Run `kubectl_complete-fedward`."""
    deprecated.complete_for_kubectl(app)


if __name__ == "__main__":
    main()
