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

Layout = Annotated[str, typer.Option("--format", help="Folder layout. Takes the same values as a job's data.format.")]
PatientPattern = Annotated[
    str | None,
    typer.Option(
        metavar="REGEX",
        help="A regular expression whose first group extracts the patient ID from a case name, like a job's "
        "data.patientPattern.",
    ),
]
Targets = Annotated[
    list[str] | None,
    typer.Option(
        "--target",
        metavar="COLUMN",
        help="Read class labels from this column of the label table. If it has a column for each class, write "
        "NAME=CLASS,CLASS. Repeatable.",
    ),
]
Threads = Annotated[int, typer.Option(min=1, max=64, help="Number of cases to load at a time.")]


def register(app: typer.Typer) -> None:
    """Add the group `data`."""
    app.add_typer(data, name="data")


@data.command("import")
def import_dicom(
    source: Annotated[str, typer.Argument(help="A folder, a zip archive or a DICOMweb URL. It is never modified.")],
    out: Annotated[
        Path | None, typer.Argument(help="Output folder for the dataset: a new one, or one from an earlier import.")
    ] = None,
    rules: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="A rules file that maps series to channels and structures to labels."),
    ] = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Import nothing. List the series and structures as a draft rules file.")
    ] = False,
    state: Annotated[
        Path | None,
        typer.Option(
            metavar="DIR",
            help="Folder for the pseudonymisation key and ID mapping. Default: ~/.local/state/fedward/import.",
        ),
    ] = None,
    workers: Annotated[
        int | None, typer.Option(min=1, help="Number of cases to load at a time. Default: one per CPU core.")
    ] = None,
    studies: Annotated[
        Path | None, typer.Option(metavar="FILE", help="For a PACS: a file with one Study Instance UID per line.")
    ] = None,
    token_file: Annotated[
        Path | None, typer.Option(metavar="FILE", help="For a PACS: a file with its bearer token.")
    ] = None,
    ca_file: Annotated[Path | None, typer.Option(metavar="FILE", help="For a PACS: its CA certificate.")] = None,
    retries: Annotated[int, typer.Option(min=0, max=100, help="For a PACS: how often to retry a failed request.")] = 5,
    labels: Annotated[
        Path | None, typer.Option(metavar="FILE", help="A table of class labels by patient ID or accession number.")
    ] = None,
    targets: Annotated[
        list[str] | None,
        typer.Option("--target", metavar="COLUMN", help="Import this column of the label table. Repeatable."),
    ] = None,
    line_width: Annotated[
        int | None,
        typer.Option(min=1, max=1000, metavar="PIXELS", help="For annotations: the width that lines get in the masks."),
    ] = None,
    allow_http_password: Annotated[
        bool,
        typer.Option("--allow-http-password", help="For a PACS: allow sending the password from ~/.netrc unencrypted."),
    ] = False,
) -> None:
    """Convert DICOM, or the export of an annotation tool, into a dataset.

    DICOM scans need contours or a table of class labels. Run the command again to resume a DICOM import or to add new
    studies. Annotations can be in COCO, LabelMe, CVAT or QuPath format.

    Faces and burnt-in text are not removed. Exits with 1 if anything could not be imported.
    """
    from fedward_import.importing.workers import warm_up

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
    folders: Annotated[
        list[Path],
        typer.Argument(metavar="DIR...", help="Dataset folders. If you give several, they are also compared."),
    ],
    as_json: Annotated[bool, typer.Option("--json", help="Print everything as JSON.")] = False,
    html: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE", help="Write an HTML page of slices with their mask contours. It contains patient data."
        ),
    ] = None,
    html_cases: Annotated[int, typer.Option(min=1, help="Number of cases per dataset on the HTML page.")] = 12,
    cases: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE", help="Write the table of cases as CSV, to correct and declare it. It contains patient data."
        ),
    ] = None,
    strict: Annotated[
        bool, typer.Option("--strict", help="Also exit with 1 on any warning, note or difference between datasets.")
    ] = False,
    layout: Layout = "auto",
    patient_pattern: PatientPattern = None,
    threads: Threads = 2,
    targets: Targets = None,
    lesion: Lesion = None,
    class_level: Annotated[
        str | None,
        typer.Option(metavar="LEVEL", help="With --target, whom a class describes: scan or patient (data.classLevel)."),
    ] = None,
) -> None:
    """Summarise a dataset, and list its problems and how to fix them. Exits with 1 if any case is unusable."""
    from fedward_cli.data.case_file import check_case_file, write_case_file
    from fedward_cli.data.check import check_folders
    from fedward_cli.data.options import data_section, wanted_targets
    from fedward_cli.data.page import write_page
    from fedward_cli.data.text import check_text
    from fedward_cli.folders.synthetic import is_synthetic

    if html and (html.suffix.lower() not in (".html", ".htm") or html.is_dir() or not html.parent.is_dir()):
        raise InputError(f"--html {html}: name a file that ends in .html, in a folder that exists")
    if cases:
        check_case_file(cases, folders)
    if lesion is not None and not targets:
        raise InputError("--lesion needs the column of classes; add it, as in --target diagnosis")
    if class_level is not None and not targets:
        raise InputError("--class-level needs the column of classes; add it, as in --target diagnosis")
    with progress_bar():
        section = data_section(layout, patient_pattern, lesion, class_level)
        report = check_folders(folders, section, threads, targets=wanted_targets(targets or ()))
    typer.echo(report.json() if as_json else check_text(report))
    if html:
        write_page(html, report, html_cases)
        content = "synthetic scans" if all(map(is_synthetic, folders)) else "patient data"
        typer.echo(f"wrote {html}; it contains {content}", err=True)
    if cases:
        typer.echo(write_case_file(cases, report), err=True)
    if report.problems or (strict and report.warnings):
        raise typer.Exit(FAILED)


@data.command()
def split(
    source: Annotated[Path, typer.Argument(help="The dataset to split. It is never modified.")],
    out: Annotated[Path, typer.Argument(help="A new or empty output folder. Each site gets a subfolder.")],
    sites: Annotated[
        int | None,
        typer.Option(min=1, help="Number of sites, named north, south, east, west, site-5 and so on. Default: 4."),
    ] = None,
    shares: Annotated[
        str | None, typer.Option(metavar="8,4,2,1", help="Relative number of patients at each site. Default: equal.")
    ] = None,
    test: Annotated[
        float, typer.Option(metavar="SHARE", help="Fraction of all patients to hold out as a test set in OUT/test.")
    ] = 0.0,
    seed: Annotated[int, typer.Option(help="Random seed for the split.")] = 0,
    layout: Layout = "auto",
    patient_pattern: PatientPattern = None,
    threads: Threads = 2,
    targets: Targets = None,
    by: Annotated[
        str | None,
        typer.Option(
            metavar="COLUMN",
            help="Create one site per value of this column, such as the centre. With --skew, the column whose "
            "classes are distributed unevenly.",
        ),
    ] = None,
    skew: Annotated[
        float | None,
        typer.Option(
            metavar="ALPHA",
            help="Make the sites non-IID by distributing each class with this Dirichlet alpha. 0.1 gives a strong "
            "skew, and 100 a slight one.",
        ),
    ] = None,
) -> None:
    """Split a copy of a dataset into simulated hospitals, keeping each patient's cases together."""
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
