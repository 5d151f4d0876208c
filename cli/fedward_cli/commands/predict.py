"""The command `fedward predict`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.errors import FAILED
from fedward_cli.installation import require


def register(app: typer.Typer) -> None:
    """Add the command `predict` to the CLI."""
    app.command()(predict)


def predict(
    model: Annotated[
        Path, typer.Argument(metavar="MODEL", help="The --out folder of `run`, `report` or `models get`, or a bundle.")
    ],
    inputs: Annotated[
        list[Path], typer.Argument(metavar="INPUT...", help="Scans, folders of scans, or DICOM exports.")
    ],
    out: Annotated[Path, typer.Option(metavar="DIR", help="Folder for the results.")],
    labels_from: Annotated[
        Path | None, typer.Option(metavar="DATASET", help="Use the label values of this dataset.")
    ] = None,
    label: Annotated[
        list[str] | None,
        typer.Option(
            metavar="REGION=VALUE",
            help="Write only the regions given so; a later one covers an earlier. "
            "With --masks, the lesion's value in them.",
        ),
    ] = None,
    overwrite: Annotated[bool, typer.Option("--overwrite", help="Replace earlier results in --out.")] = False,
    rules: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Rules of `data import` that choose the DICOM series.")
    ] = None,
    rtstruct: Annotated[
        bool, typer.Option("--rtstruct", help="For DICOM, also write an RT Structure Set for planning systems.")
    ] = False,
    masks: Annotated[
        Path | None,
        typer.Option(metavar="DIR", help="For a classifier of lesions: drawn masks, or the --out of a segmentation."),
    ] = None,
    probabilities: Annotated[
        bool, typer.Option("--probabilities", help="For a segmentation, also write each region's probabilities.")
    ] = False,
) -> None:
    """Apply a trained model to new scans.

    fedward predict run new-scans --out results

    A segmentation writes a label map on each scan's own grid, volumes.csv, the page outlines.html, and for a DICOM
    series a DICOM-SEG. A classifier writes predictions.csv and the page heat-maps.html. A result that needs a look
    gets a note in the table. Exits with 1 if a scan failed; the others are still written.
    """
    require("node", "fedward predict")
    from fedward_cli.prediction.options import Options
    from fedward_cli.prediction.run import predict_with

    options = Options(
        inputs,
        out,
        overwrite,
        rules,
        labels=label or (),
        labels_from=labels_from,
        rtstruct=rtstruct,
        masks=masks,
        probabilities=probabilities,
        owns_process=True,
    )
    if any(each.failure for each in predict_with(model, options).scans):
        raise typer.Exit(FAILED)
