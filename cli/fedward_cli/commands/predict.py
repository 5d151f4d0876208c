"""The command `fedward predict`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.errors import FAILED
from fedward_cli.installation import require


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command()(predict)


def predict(
    model: Annotated[
        Path, typer.Argument(metavar="MODEL", help="The --out folder of `run`, `report` or `models get`, or a bundle.")
    ],
    inputs: Annotated[
        list[Path], typer.Argument(metavar="INPUT...", help="Scans, folders of scans, or DICOM exports.")
    ],
    out: Annotated[Path, typer.Option(metavar="DIR", help="Folder for the label maps and volumes.csv.")],
    labels_from: Annotated[
        Path | None, typer.Option(metavar="DATASET", help="Use the label values of this data set.")
    ] = None,
    label: Annotated[
        list[str] | None,
        typer.Option(metavar="REGION=VALUE", help="Write only the regions given so; a later one covers an earlier."),
    ] = None,
    overwrite: Annotated[bool, typer.Option("--overwrite", help="Replace earlier results in --out.")] = False,
    rules: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Rules of `data import` that choose the DICOM series.")
    ] = None,
    rtstruct: Annotated[
        bool, typer.Option("--rtstruct", help="For DICOM, also write an RT Structure Set for planning systems.")
    ] = False,
) -> None:
    """Segment new scans with a trained model: one label map for each, on the scan's own grid.

    fedward predict run new-scans --out labels

    A DICOM series also gets a DICOM-SEG. Exits with 1 if a scan failed; the others are still written.
    """
    require("node", "fedward predict")
    from fedward_cli.prediction.batch import predict_all
    from fedward_cli.prediction.labels import choose_labels
    from fedward_cli.prediction.model import open_model

    trained = open_model(model)
    labels = choose_labels(trained, label or (), labels_from)
    if not predict_all(trained, labels, inputs, out, overwrite=overwrite, rules=rules, rtstruct=rtstruct):
        raise typer.Exit(FAILED)
