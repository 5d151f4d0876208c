"""The command `fedward compare`."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Annotated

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
    Targets,
    TestFraction,
)
from fedward_cli.commands.terminal import print_note, progress_view, warn
from fedward_cli.errors import FAILED, INTERRUPTED, printable


def register(app: typer.Typer) -> None:
    """Add the command `compare` to the CLI."""
    app.command()(compare)


def compare(
    source: Annotated[
        Path | None,
        typer.Argument(
            help="A folder of sites from `data split`, a single dataset (with --sites), a job file, or a training "
            "program."
        ),
    ] = None,
    arguments: Arguments = None,
    sites: Sites = None,
    simulated_sites: Annotated[
        int | None,
        typer.Option(
            "--sites",
            metavar="NUMBER",
            help="Split a single dataset into this many equal sites. See also `data split`.",
        ),
    ] = None,
    added: Annotated[
        list[str] | None,
        typer.Option(
            "--variant",
            metavar="NAME:FIELD=VALUE",
            help="Add a federated variant with this setting. Repeat the option with the same name to give it more "
            "settings.",
        ),
    ] = None,
    file: Annotated[
        Path | None,
        typer.Option(
            "--variants",
            metavar="FILE",
            help="A YAML file of variants to compare instead of federated, pooled and single-site training.",
        ),
    ] = None,
    only: Annotated[
        list[str] | None, typer.Option(metavar="NAME,NAME", help="Compare only these variants. Use * as a wildcard.")
    ] = None,
    seeds: Annotated[
        int, typer.Option(metavar="NUMBER", help="Number of random seeds to train each variant with.")
    ] = 1,
    out: Annotated[Path | None, typer.Option(help="Folder for runs and results. Default: runs/comparison.")] = None,
    rounds: Rounds = None,
    overrides: Overrides = None,
    effort: Effort = None,
    test_fraction: TestFraction = None,
    external_sites: ExternalSites = None,
    targets: Targets = None,
    include: Include = None,
    root: Root = None,
    lesion: Lesion = None,
    folds: Annotated[
        int | None,
        typer.Option(
            metavar="NUMBER", help="Run cross-validation with this many folds, so that every patient is tested once."
        ),
    ] = None,
) -> None:
    """Compare federated, pooled and single-site training, and your own variants, on the same test patients.

    fedward compare --site north=data/north --site south=data/south

    fedward compare data/all --sites 4 --seeds 3 --variant secure:aggregation.secure=true

    Press Ctrl-C to stop, and run the same command again to resume. If you add a variant or a seed, only the missing
    models are trained.
    """
    from fedward_cli.local.compare import comparing
    from fedward_cli.local.compare.page import SCORES
    from fedward_cli.local.compare.run_warnings import bias_notes
    from fedward_cli.local.compare.variants import choose_variants, parse_variants
    from fedward_cli.local.numbering import comparison_folder
    from fedward_cli.local.request import Request
    from fedward_cli.local.run import run_training
    from fedward_cli.report.paired.tables import notes_on, summary_lines, tables_of
    from fedward_cli.terminal.cautions import finding_line
    from fedward_protocol.findings import comparison_warning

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
        targets=targets or (),
        lesion=lesion,
    )
    variants = choose_variants(file, parse_variants(added or ()), only or ())
    new_view = partial(progress_view, has_summary=True)
    out = out or comparison_folder(comparing.DEFAULT_OUT, new_view().say)
    compared = comparing.compare(
        request, variants, out, run_training, new_view, seeds=seeds, simulated_sites=simulated_sites, folds=folds
    )
    outcome, paired = compared.outcome, compared.paired
    for line in summary_lines(tables_of(paired.shown, paired.counted)):
        typer.echo(printable(line))
    for note in (*compared.changes, *notes_on(paired)):
        print_note(note)
    for warning in (*compared.closing_warnings, *paired.warnings):
        warn(comparison_warning(warning).line())
    for finding in bias_notes(outcome.completed):
        warn(finding_line(finding))
    for training, cause in outcome.failures.items():
        warn(f"error: {training}: {cause}")
    if compared.page:
        typer.echo(printable(f"\ntable:  {out / SCORES}\nreport: {compared.page}"))
    if outcome.is_stopped:
        warn("stopped; run the same command again to resume")
        raise typer.Exit(INTERRUPTED)
    raise typer.Exit(FAILED if outcome.failures or not paired.is_complete else 0)
