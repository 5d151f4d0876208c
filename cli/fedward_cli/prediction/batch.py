"""Predict many scans, one after the other."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryFile
from typing import TYPE_CHECKING

from fedward_autoconfig.spec.draft import show_names
from fedward_cli.errors import InputError
from fedward_cli.folders.synthetic import is_synthetic
from fedward_cli.folders.trained_model import TrainedModel
from fedward_cli.prediction.dicom_inputs import DicomCase, find_dicom
from fedward_cli.prediction.dicom_results import identify, predict_series
from fedward_cli.prediction.labels import Labels, show_values
from fedward_cli.prediction.log import Log
from fedward_cli.prediction.output import COLUMNS, SCRATCH_PREFIX, LabelMaps, volume_rows
from fedward_cli.prediction.page import OutlinesPage
from fedward_cli.prediction.results import Prediction
from fedward_cli.prediction.writer import Writer, settings_of
from fedward_imaging.datasets import Case, Unused, wanted_channels
from fedward_imaging.datasets.inputs import find_scans, with_distinct_names, with_incomplete_scans
from fedward_imaging.datasets.views import Account, Role, account_of_inputs
from fedward_imaging.outlines import views_of
from fedward_imaging.segmentation.probabilities import Probabilities
from fedward_imaging.segmentation.specification import is_softmax
from fedward_imaging.training.lean_import import without_optional_packages
from fedward_import.dicom.results import Algorithm
from fedward_protocol.reasons import RefusedError
from fedward_protocol.scores.marked_sizes import show_rule
from fedward_protocol.spreadsheets import csv_text

if TYPE_CHECKING:
    from fedward_imaging.segmentation.prediction.predictor import Predictor

_MAX_NAMES = 3


@dataclass(frozen=True, slots=True)
class Inputs:
    """The scans to predict.

    Attributes:
        warnings: The warnings about DICOM series that are left out or doubtful.
        account: Which of the input files that are not DICOM were used, and why the others were not.
        dicom_files: The DICOM files. An archive counts as one.
    """

    cases: list[Case]
    warnings: list[str]
    account: Account
    dicom_files: Collection[Path]

    @property
    def files(self) -> str:
        """A line that counts the used input files by their kind."""
        read = [str(group) for group in self.account.files if group.role is not Role.UNUSED]
        if count := len(self.dicom_files):
            read.append(f"{count} DICOM file{'' if count == 1 else 's'}")
        return ", ".join(read)

    def with_tables(self, inputs: Sequence[Path], tables: Sequence[Path]) -> Inputs:
        """Return a copy in which these tables among the `inputs` count as used."""
        scans = [case for case in self.cases if not isinstance(case, DicomCase)]
        return replace(self, account=account_of_inputs(inputs, scans, self.dicom_files, tables))

    @property
    def omissions(self) -> list[str]:
        """The warnings about images in unsupported formats, followed by the warnings about DICOM series."""
        unread = [group for group in self.account.groups(Role.UNUSED) if group.why == Unused.FORMAT]
        return [f"no result for {group}; convert such files, as to PNG or NIfTI" for group in unread] + self.warnings

    def show(self, log: Log, channels: Sequence[str]) -> None:
        """Print the input files that get no result, and the order of channels if the file names do not show it."""
        is_named = (name.lower() in each.path.name.lower() for case in self.cases for name, each in case.images.items())
        if len(views_of(channels)) > 1 and not all(is_named):
            log.say(f"channels: {', '.join(channels)}")
        for group in self.account.groups(Role.UNUSED):
            if group.why != Unused.FORMAT:
                log.note(f"unused: {group}")
        for warning in self.omissions:
            log.warn(warning)


def predict_all(
    model: TrainedModel,
    labels: Labels,
    inputs: Sequence[Path],
    out: Path,
    *,
    overwrite: bool,
    rules: Path | None = None,
    rtstruct: bool = False,
    log: Log | None = None,
    probabilities: bool = False,
    owns_process: bool = False,
) -> bool:
    """Segment each scan among `inputs`, write the results into `out`, and return whether every scan has a result.

    Each scan gets a label map, and a DICOM scan also a DICOM-SEG. One HTML page shows the predicted outlines.
    If regions can overlap, each also gets a mask of its own.

    With `rtstruct`, DICOM also gets an RT Structure Set. `log` receives the messages and each scan's result.
    With `probabilities`, each region of each scan gets a file with its probabilities.

    Raises:
        InputError: nothing can be predicted; `out` is then untouched.
    """
    found = find_inputs(model, inputs, rules)
    cases = found.cases
    if rtstruct and not any(isinstance(case, DicomCase) for case in cases):
        raise InputError("--rtstruct: needs DICOM scans, but the inputs contain none; give the DICOM folder")
    may_overlap = len(labels.values) > 1 and not is_softmax(model.plan)
    overlapping = [label.region for label in labels.values] if may_overlap else []
    output = LabelMaps(out, cases, rtstruct=rtstruct, overlapping=overlapping, smallest_sizes=model.thresholds)
    further = ["probabilities"] if probabilities else []  # so that stored digests without them stay valid
    settings = settings_of(model, rules, labels.values, rtstruct, *further)
    writer = Writer(
        output.table,
        output.page,
        cases,
        settings,
        overwrite=overwrite,
        files_of=output.files_of,
        protects_page=True,
        is_complete=lambda case: output.masks.are_complete(case.name),
    )
    log = log or Log()
    channels = wanted_channels(model.plan.data)
    warnings = list(labels.warnings)
    if others := output.left_over(cases):
        warnings.append(
            f"{out} still has earlier results of other scans, which the new {output.table.name} does not list: "
            f"{show_names(others, _MAX_NAMES)}; delete them if they come from another model"
        )
    for warning in warnings:
        log.warn(warning)
    found.show(log, channels)
    predictor = _load(model, labels, log, owns_process=owns_process)
    algorithm = identify(model.weights)

    page = OutlinesPage(channels, labels.data.region_names, model.thresholds)
    predict_one = partial(_predict, predictor, algorithm, output, page, probabilities=probabilities)
    scans = writer.predict(predict_one, page, log, predictor.device.type, predictor.assumptions)

    are_synthetic = all(map(is_synthetic, inputs))
    values = show_values(labels.values)
    facts = {"files": found.files, "channels": ", ".join(channels), "label values": f"{values} (from {labels.source})"}
    answers = dict(_answers(scans, model))
    facts |= {f"answer for {region}": answer for region, answer in answers.items()}
    warnings += [*predictor.assumptions, *found.omissions]
    page.write(output.page, facts, warnings, predictor.gaps, is_synthetic=are_synthetic)
    writer.finish(csv_text([COLUMNS, *volume_rows(scans)]))

    for assumption in predictor.assumptions:
        log.note(assumption)
    of_what = " of synthetic scans" if are_synthetic else ""
    log.say(f"wrote {log.written} of {len(cases)} masks{of_what} to {out}, and their volumes to {output.table.name}")
    _count_findings(scans, answers.values(), log)
    if overlapping and log.written:
        folder = output.masks.folder / "REGION"
        log.say(f"regions can overlap and cover each other in those masks, so each is also written whole to {folder}")
    if segs := sum(output.seg_of(case).exists() for case in cases):
        log.say(f"DICOM-SEG, for research only: {segs} in {out / '*.seg.dcm'}")
    if sets := sum(path.exists() for path in map(output.rtstruct_of, cases) if path):
        log.say(f"RT Structure Sets, for research only: {sets} in {out / '*.rtstruct.dcm'}")
    if probabilities and log.written:
        log.say(f"probabilities: a file for each scan and region in {output.probabilities}")
    log.show_doubts(predictor.gaps)
    if cut := [scan.case for scan in scans if any(each.partial in ("edge", "blank") for each in scan.regions.values())]:
        names = show_names(cut, _MAX_NAMES)
        log.say(f"volumes may be too small, because a structure reaches the scan's edge or blank slices in {names}")
    log.say(f"open {output.page}{'' if are_synthetic else ' (contains patient images)'}")
    return not log.failed


def find_inputs(model: TrainedModel, inputs: Sequence[Path], rules: Path | None) -> Inputs:
    """Find the scans to predict among the input paths, and record which other files were found and left unused.

    Raises:
        InputError: an input is missing, or has no scan.
    """
    if missing := [path for path in inputs if not path.exists()]:
        raise InputError(*(f"{path}: there is no such file or folder" for path in missing))
    dicom = find_dicom(inputs, model.plan, rules, model.grid_channel)
    try:
        channels = wanted_channels(model.plan.data)
        cases = find_scans(dicom.others, channels)
        if model.plan.training.channel_dropout:
            cases = with_incomplete_scans(cases, dicom.others, channels)
        cases = [replace(case, grid_channel=case.grid_channel or model.grid_channel) for case in cases]
        account = account_of_inputs(inputs, cases, dicom.files)
    except RefusedError as error:
        raise InputError(error.detail or str(error)) from error
    if dicom.cases:
        cases = with_distinct_names([(Path(case.name).absolute(), case) for case in cases] + dicom.cases)
    return Inputs(cases, dicom.warnings, account, dicom.files)


def _load(model: TrainedModel, labels: Labels, log: Log, *, owns_process: bool) -> Predictor:
    # torch takes seconds to import, so the arguments are checked first.
    with without_optional_packages() if owns_process else nullcontext():
        from fedward_imaging.segmentation.prediction.predictor import Predictor

    training = model.plan.training
    training = training.model_copy(update={"image_size_range": training.image_size_range or model.image_size_range})
    plan = model.plan.model_copy(update={"data": labels.data, "training": training})
    try:
        return Predictor(plan, model.weights, labels.values, log.warn)
    except RefusedError as error:
        raise InputError(f"{model.weights}: {error}; copy the whole model from its run again") from error


def _predict(
    predictor: Predictor,
    algorithm: Algorithm,
    output: LabelMaps,
    page: OutlinesPage,
    case: Case,
    *,
    probabilities: bool,
) -> Prediction:
    """Segment one scan, and add its results to `output` and `page`."""
    with TemporaryFile(prefix=SCRATCH_PREFIX, dir=output.folder) as scratch:
        kept = Probabilities(scratch) if probabilities else None
        if isinstance(case, DicomCase):
            prediction = predict_series(predictor, case, algorithm, output.seg_of(case), output.rtstruct_of(case), kept)
        else:
            prediction = predictor.predict(case, probabilities=kept)
        result = output.add(case, prediction)
    page.add(case.name, prediction)
    return result


def _answers(scans: Sequence[Prediction], model: TrainedModel) -> Iterator[tuple[str, str]]:
    """Yield each predicted region that has a smallest size, with a sentence on the scans that are positive."""
    for region, smallest in model.thresholds.items():
        answered = {scan.case: scan.regions[region].is_positive for scan in scans if region in scan.regions}
        if not answered:
            continue
        positive = [case for case, is_positive in answered.items() if is_positive]
        rule = show_rule(smallest, is_2d=len(model.plan.training.patch) == 2)
        names = f": {show_names(positive, _MAX_NAMES)}" if positive else ""
        yield region, f"{len(positive)} of {len(answered)} scans are positive for {region} ({rule}){names}"


def _count_findings(scans: Sequence[Prediction], answers: Iterable[str], log: Log) -> None:
    written = [scan for scan in scans if scan.failure is None]
    if empty := sum(not any(region.voxels for region in scan.regions.values()) for scan in written):
        log.say(f"the model found nothing in {empty} of these scans")
    for answer in answers:
        log.say(answer)
