"""Predict many scans, one after the other."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import typer
from rich.console import Console
from rich.progress import MofNCompleteColumn, Progress

from fedward_autoconfig.draft import show_names
from fedward_cli.errors import InputError, printable
from fedward_cli.folders.trained_model import TrainedModel
from fedward_cli.prediction.dicom_inputs import DicomCase, find_dicom
from fedward_cli.prediction.dicom_results import identify, predict_series
from fedward_cli.prediction.labels import Labels, show_values
from fedward_cli.prediction.output import Output, first_file
from fedward_imaging.datasets.cases import Unused
from fedward_imaging.datasets.discovery.account import Account, Role, account_of_inputs
from fedward_imaging.datasets.discovery.layouts import Case, wanted_channels
from fedward_imaging.datasets.discovery.unlabelled import find_scans, with_distinct_names, with_incomplete_scans
from fedward_imaging.dicom.results import Algorithm
from fedward_imaging.training.lean_import import without_optional_packages
from fedward_protocol.reasons import RefusedError

if TYPE_CHECKING:
    from fedward_imaging.segmentation.prediction.predictor import Predictor


@dataclass(frozen=True, slots=True)
class Inputs:
    """The scans to predict.

    Attributes:
        warnings: about DICOM series that are left out or doubtful.
        account: of the files that are no DICOM.
        dicom_files: the number of the others; an archive counts as one.
    """

    cases: list[Case]
    warnings: list[str]
    account: Account
    dicom_files: int

    def show(self, console: Console) -> None:
        """Print what each file is read as. An image that cannot be read gets a warning, as it has no result."""
        read = [str(group) for group in self.account.files if group.role is not Role.UNUSED]
        if self.dicom_files:
            read.append(f"{self.dicom_files} DICOM file{'' if self.dicom_files == 1 else 's'}")
        typer.echo(printable(f"files: {', '.join(read)}"))
        for group in self.account.groups(Role.UNUSED):
            if group.why == Unused.FORMAT:
                print_line(console, f"warning: no result for {group}; convert such files, as to PNG or NIfTI")
            else:
                typer.echo(printable(f"unused: {group}"))
        for warning in self.warnings:
            print_line(console, f"warning: {warning}")


def predict_all(
    model: TrainedModel,
    labels: Labels,
    inputs: Sequence[Path],
    out: Path,
    *,
    overwrite: bool,
    rules: Path | None = None,
    rtstruct: bool = False,
) -> bool:
    """Write a label map for each scan, and a DICOM-SEG for DICOM; return whether every scan has one.

    With `rtstruct`, DICOM also gets an RT Structure Set.

    Raises:
        InputError: nothing can be predicted; `out` is then untouched.
    """
    found = find_inputs(model, inputs, rules)
    cases = found.cases
    if rtstruct and not any(isinstance(case, DicomCase) for case in cases):
        raise InputError("--rtstruct: needs the scans as DICOM, and the inputs have none; give their export")
    output = Output(out, cases, overwrite=overwrite, rtstruct=rtstruct)
    console = Console(stderr=True)
    typer.echo(printable(f"channels: {', '.join(model.plan.data.modalities)}"))
    typer.echo(printable(f"labels: {show_values(labels.values)} (from {labels.source})"))
    for warning in labels.warnings:
        print_line(console, f"warning: {warning}")
    found.show(console)
    predictor = _load(model, labels, console)
    algorithm = identify(model.weights)
    output.begin()

    written = 0
    for case in with_progress(cases, console, predictor.device.type):
        written += _predict(predictor, algorithm, case, output, console)
    typer.echo(f"wrote {written} of {len(cases)} label maps to {out}\nvolumes: {output.table}")
    if segs := sum(output.seg_of(case).exists() for case in cases):
        typer.echo(f"DICOM-SEG, for research only: {segs} in {out / '*.seg.dcm'}")
    if sets := sum(path.exists() for path in map(output.rtstruct_of, cases) if path):
        typer.echo(f"RT Structure Sets, for research only: {sets} in {out / '*.rtstruct.dcm'}")
    show_doubts(output.noted, written, predictor.gaps)
    return written == len(cases)


def show_doubts(noted: Sequence[str], written: int, gaps: Sequence[str]) -> None:
    """Print what could not be checked, and then how many results need a look."""
    if not written:
        return
    for gap in gaps:
        typer.echo(printable(gap))
    if noted:
        typer.echo(printable(f"{len(noted)} of {written} results need a look (see their note): {show_names(noted)}"))
    else:
        caveat = "not every check was possible" if gaps else "a result without a note can still be wrong"
        typer.echo(f"0 of {written} results have a note, but {caveat}")


def with_progress(cases: Sequence[Case], console: Console, device: str) -> Iterator[Case]:
    """Yield the scans, with a progress bar in a terminal and else a line for each."""
    columns = (*Progress.get_default_columns(), MofNCompleteColumn())
    with Progress(*columns, console=console, transient=True, disable=not console.is_terminal) as progress:
        for number, case in enumerate(progress.track(cases, description=f"predicting on {device}"), 1):
            if not console.is_terminal:
                print_line(console, f"{number}/{len(cases)} {case.name}")
            yield case


def find_inputs(model: TrainedModel, inputs: Sequence[Path], rules: Path | None) -> Inputs:
    """Find the scans among the inputs, and account for all other files.

    Raises:
        InputError: an input is missing, or has no scan.
    """
    if missing := [path for path in inputs if not path.exists()]:
        raise InputError(*(f"{path}: there is no such file or folder" for path in missing))
    dicom = find_dicom(inputs, model.plan, rules)
    try:
        channels = wanted_channels(model.plan.data)
        cases = find_scans(dicom.others, channels)
        if model.plan.training.channel_dropout:
            cases = with_incomplete_scans(cases, dicom.others, channels)
        account = account_of_inputs(inputs, cases, dicom.files)
    except RefusedError as error:
        raise InputError(error.detail or str(error)) from error
    if dicom.cases:
        cases = with_distinct_names([(Path(case.name).absolute(), case) for case in cases] + dicom.cases)
    return Inputs(cases, dicom.warnings, account, len(dicom.files))


def _load(model: TrainedModel, labels: Labels, console: Console) -> Predictor:
    # torch takes seconds to import, so the arguments are checked first.
    with without_optional_packages():
        from fedward_imaging.segmentation.prediction.predictor import Predictor

    plan = model.plan.model_copy(update={"data": labels.data})
    try:
        return Predictor(plan, model.weights, labels.values, lambda text: print_line(console, f"warning: {text}"))
    except RefusedError as error:
        raise InputError(f"{model.weights}: {error}; copy the whole model from its run again") from error


def _predict(predictor: Predictor, algorithm: Algorithm, case: Case, output: Output, console: Console) -> bool:
    try:
        if isinstance(case, DicomCase):
            prediction = predict_series(predictor, case, algorithm, output.seg_of(case), output.rtstruct_of(case))
        else:
            prediction = predictor.predict(case)
        output.add(case, prediction)
    except Exception as error:  # noqa: BLE001 - torch and MONAI raise anything, and the other scans must go on
        cause = cause_of(error)
        print_line(console, f"error: {first_file(case)}: {cause}")
        output.add_failure(case, cause)
        return False
    for warning in prediction.warnings:
        print_line(console, f"warning: {first_file(case)}: {warning}")
    return True


def cause_of(error: BaseException) -> str:
    """Return the first line of what went wrong."""
    # MONAI wraps an error in others that only name the transform.
    while isinstance(error, RuntimeError) and error.__cause__ is not None:
        error = error.__cause__
    return str(error).partition("\n")[0] or type(error).__name__


def print_line(console: Console, line: str) -> None:
    console.out(printable(line), highlight=False)
