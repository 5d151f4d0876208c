"""The commands `fedward data import`, `fedward data check` and `fedward data split`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.commands.options import Lesion
from fedward_cli.commands.terminal import progress_bar
from fedward_cli.errors import FAILED, InputError
from fedward_imaging.progress import phase, steps_as_phases

data = typer.Typer(
    no_args_is_help=True, help="Import DICOM or annotations, check datasets, and split one into simulated hospitals."
)

Layout = Annotated[str, typer.Option("--format", help="Layout of the folder, as in data.format.")]
PatientPattern = Annotated[
    str | None,
    typer.Option(metavar="REGEX", help="Its first group is the patient in a case's name, as in data.patientPattern."),
]
Targets = Annotated[
    list[str] | None,
    typer.Option("--target", metavar="COLUMN", help="Read classes from this column of the table. Can be repeated."),
]
Threads = Annotated[int, typer.Option(min=1, max=64, help="Number of cases in memory at a time.")]


def register(app: typer.Typer) -> None:
    """Add the group `data`."""
    app.add_typer(data, name="data")


@data.command("import")
def import_dicom(
    source: Annotated[str, typer.Argument(help="A folder, a zip archive or a DICOMweb address. It is only read.")],
    out: Annotated[Path | None, typer.Argument(help="The dataset: a new folder, or an earlier import's.")] = None,
    rules: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Which series are channels, and which structures are labels.")
    ] = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only list series and structures, as a draft of the rules.")
    ] = False,
    state: Annotated[
        Path | None,
        typer.Option(
            metavar="DIR", help="For the pseudonyms' key and mapping. Default: ~/.local/state/fedward/import."
        ),
    ] = None,
    workers: Annotated[
        int | None, typer.Option(min=1, help="Number of cases in memory at a time. Default: one for each core.")
    ] = None,
    studies: Annotated[
        Path | None, typer.Option(metavar="FILE", help="For a PACS: one Study Instance UID on each line.")
    ] = None,
    token_file: Annotated[Path | None, typer.Option(metavar="FILE", help="For a PACS: its bearer token.")] = None,
    ca_file: Annotated[Path | None, typer.Option(metavar="FILE", help="For a PACS: its CA certificate.")] = None,
    retries: Annotated[int, typer.Option(min=0, max=100, help="For a PACS: retries of each request.")] = 5,
    labels: Annotated[
        Path | None, typer.Option(metavar="FILE", help="A table of classes by patient ID or accession number.")
    ] = None,
    targets: Annotated[
        list[str] | None,
        typer.Option("--target", metavar="COLUMN", help="Import this column of that table. Can be repeated."),
    ] = None,
    line_width: Annotated[
        int | None, typer.Option(min=1, max=1000, metavar="PIXELS", help="For annotations: draw lines this wide.")
    ] = None,
    allow_http_password: Annotated[
        bool, typer.Option("--allow-http-password", help="For a PACS: send the password of ~/.netrc unencrypted.")
    ] = False,
) -> None:
    """Turn DICOM or an annotation tool's export into a dataset. Exits with 1 if something is not imported.

    DICOM needs contours or a table of classes; run it again to resume, or to add new studies. Annotations are those of
    COCO, LabelMe, CVAT or QuPath. Faces and burnt-in text are not removed.
    """
    from fedward_imaging.importing.workers import warm_up

    if out is None and not dry_run:
        raise InputError("give the dataset's folder after the source, or --dry-run")
    warm_up(__name__)  # each worker imports the CLI again
    from fedward_cli.data.importing import Origin, run_import

    origin = Origin(source, studies, token_file, ca_file, retries, allow_http_password, out)
    with progress_bar(), steps_as_phases() as progress:
        folder = None if dry_run else out
        text, is_complete = run_import(
            origin, folder, rules, state, workers, progress, labels, targets or (), line_width
        )
    typer.echo(text)
    if not is_complete:
        raise typer.Exit(FAILED)


@data.command()
def check(
    folders: Annotated[list[Path], typer.Argument(metavar="DIR...", help="Datasets; several are also compared.")],
    as_json: Annotated[bool, typer.Option("--json", help="Print everything as JSON.")] = False,
    html: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Write a page of slices with label outlines. It contains patient data."),
    ] = None,
    html_cases: Annotated[int, typer.Option(min=1, help="Cases of each dataset on that page.")] = 12,
    strict: Annotated[
        bool, typer.Option("--strict", help="Exit with 1 on any warning, note or difference too.")
    ] = False,
    layout: Layout = "auto",
    patient_pattern: PatientPattern = None,
    threads: Threads = 2,
    targets: Targets = None,
    lesion: Lesion = None,
) -> None:
    """Show what a dataset holds, what is wrong with it, and what to do. Exits with 1 if a case cannot be used."""
    from fedward_cli.data.check import check_folders
    from fedward_cli.data.options import data_section, wanted_targets
    from fedward_cli.data.page import write_page
    from fedward_cli.data.text import check_text
    from fedward_cli.folders.synthetic import is_synthetic

    if html and (html.suffix.lower() not in (".html", ".htm") or html.is_dir() or not html.parent.is_dir()):
        raise InputError(f"--html {html}: name a file that ends in .html, in a folder that exists")
    if lesion is not None and not targets:
        raise InputError("--lesion needs the column of classes; add it, as in --target diagnosis")
    with progress_bar():
        section = data_section(layout, patient_pattern, lesion)
        report = check_folders(folders, section, threads, targets=wanted_targets(targets or ()))
    typer.echo(report.json() if as_json else check_text(report))
    if html:
        write_page(html, report, html_cases)
        content = "synthetic scans" if all(map(is_synthetic, folders)) else "patient data"
        typer.echo(f"wrote {html}; it contains {content}", err=True)
    if report.problems or (strict and report.warnings):
        raise typer.Exit(FAILED)


@data.command()
def split(
    source: Annotated[Path, typer.Argument(help="The dataset. It is only read.")],
    out: Annotated[Path, typer.Argument(help="A new or empty folder; it gets one folder for each site.")],
    sites: Annotated[
        int | None, typer.Option(min=1, help="Number of sites: north, south, east, west, site-5, ... Default: 4.")
    ] = None,
    shares: Annotated[
        str | None, typer.Option(metavar="8,4,2,1", help="Relative numbers of patients. Default: equal.")
    ] = None,
    test: Annotated[float, typer.Option(metavar="SHARE", help="Share of all patients to hold out in OUT/test.")] = 0.0,
    seed: Annotated[int, typer.Option(help="Another seed gives another split.")] = 0,
    layout: Layout = "auto",
    patient_pattern: PatientPattern = None,
    threads: Threads = 2,
    targets: Targets = None,
    by: Annotated[
        str | None,
        typer.Option(
            metavar="COLUMN",
            help="Make a site for each value of this column, such as the centre. With --skew, the column to skew.",
        ),
    ] = None,
    skew: Annotated[
        float | None,
        typer.Option(
            metavar="ALPHA",
            help="Divide each class among the sites by a Dirichlet distribution (non-IID): 0.1 is strong, 100 slight.",
        ),
    ] = None,
) -> None:
    """Copy a dataset into simulated hospitals, with all cases of a patient at one site."""
    from fedward_cli.data.split import split_dataset
    from fedward_cli.data.text import split_text

    try:
        weights = None if shares is None else [float(share) for share in shares.split(",")]
    except ValueError:
        raise InputError(f"--shares {shares}: give one number for each site, such as 8,4,2,1") from None
    with progress_bar(), phase("dividing"):
        result = split_dataset(
            source,
            out,
            sites=sites,
            shares=weights,
            by=by,
            skew=skew,
            test=test,
            seed=seed,
            targets=targets or (),
            patient_pattern=patient_pattern,
            layout=layout,
            threads=threads,
        )
    typer.echo(split_text(result))
