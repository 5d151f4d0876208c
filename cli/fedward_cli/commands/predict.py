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
        Path,
        typer.Argument(
            metavar="MODEL", help="The trained model: a bundle, or the --out folder of `run`, `report` or `models get`."
        ),
    ],
    inputs: Annotated[
        list[Path], typer.Argument(metavar="INPUT...", help="Scans, folders of scans, or DICOM exports.")
    ],
    out: Annotated[Path, typer.Option(metavar="DIR", help="Folder for the results.")],
    labels_from: Annotated[
        Path | None, typer.Option(metavar="DATASET", help="Number the labels in the output as this dataset does.")
    ] = None,
    label: Annotated[
        list[str] | None,
        typer.Option(
            metavar="REGION=VALUE",
            help="Write only these regions, with these label values. Where they overlap, the later one wins. With "
            "--masks, the lesion's label value in those masks.",
        ),
    ] = None,
    overwrite: Annotated[bool, typer.Option("--overwrite", help="Replace earlier results in --out.")] = False,
    rules: Annotated[
        Path | None, typer.Option(metavar="FILE", help="A rules file from `data import`, to select the DICOM series.")
    ] = None,
    rtstruct: Annotated[
        bool,
        typer.Option(
            "--rtstruct", help="For DICOM input, also write an RT Structure Set for treatment planning systems."
        ),
    ] = False,
    masks: Annotated[
        Path | None,
        typer.Option(
            metavar="DIR",
            help="For a lesion classifier: the lesion masks, either manual or the --out folder of a segmentation "
            "model's predictions.",
        ),
    ] = None,
    probabilities: Annotated[
        bool,
        typer.Option("--probabilities", help="For a segmentation model, also write a probability map for each region."),
    ] = False,
) -> None:
    """Apply a trained model to new scans.

    fedward predict run new-scans --out results

    A segmentation model writes a label map on each scan's original voxel grid, volumes.csv and outlines.html. For a
    DICOM series, it also writes a DICOM-SEG. A classifier writes predictions.csv and heat-maps.html.

    Results that you should review have a note in the CSV file. Exits with 1 if any scan fails, but still writes the
    other results.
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
