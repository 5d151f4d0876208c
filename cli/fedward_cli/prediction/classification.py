"""`fedward predict` for a classifier: one row of `predictions.csv` for each scan, and a page of heat maps.

If the classes belong to patients, `patient-predictions.csv` has a row for each of them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from fedward_cli.errors import InputError
from fedward_cli.folders.synthetic import is_synthetic
from fedward_cli.folders.trained_model import TrainedModel
from fedward_cli.prediction import results
from fedward_cli.prediction.batch import find_inputs
from fedward_cli.prediction.classification_page import PAGE, HeatMapsPage
from fedward_cli.prediction.dicom_inputs import DicomCase
from fedward_cli.prediction.dicom_results import as_files
from fedward_cli.prediction.lesion_masks import LesionMasks
from fedward_cli.prediction.log import Log
from fedward_cli.prediction.options import Options
from fedward_cli.prediction.output import SCRATCH_PREFIX, first_file, note_of
from fedward_cli.prediction.scan_patients import find_patients
from fedward_cli.prediction.writer import Writer, settings_of
from fedward_cli.records.result import ClassifiedTarget
from fedward_cli.report.thresholds import RULE, tabulated, threshold_table
from fedward_imaging.datasets import Case
from fedward_imaging.datasets.inputs import with_distinct_names
from fedward_protocol import classifier
from fedward_protocol.files import write_file
from fedward_protocol.plan import Target
from fedward_protocol.reasons import RefusedError
from fedward_protocol.spreadsheets import exact_csv_text

if TYPE_CHECKING:
    from fedward_imaging.classification.predictor import Prediction, Predictor

TABLE = "predictions.csv"
PATIENT_TABLE = "patient-predictions.csv"


def predict(model: TrainedModel, options: Options) -> bool:
    """Write the table, and return whether every scan has a class. A scan that fails has a row with the cause.

    Raises:
        InputError: nothing can be predicted; `--out` is then untouched.
    """
    table = _check_options(options)
    found = find_inputs(model, options.inputs, options.rules)
    cases = _named_after_files(found.cases)
    patients = None
    if model.plan.data.classifies_patients:
        patients, tables = find_patients(cases, options, model.plan.data)
        found = found.with_tables(options.inputs, tables)
    patient_table = options.out / PATIENT_TABLE
    page_file = options.out / PAGE
    masks = _find_masks(model, options, found.cases)
    settings = settings_of(model, options.rules, *([masks.settings] if masks else []))
    writer = Writer(table, page_file, cases, settings, overwrite=options.overwrite)
    log = options.log
    rules = list(_decision_rules(model))
    for line in _rule_lines(model, rules):
        log.say(line)
    found.show(log, model.plan.data.modalities)
    for warning in masks.warnings if masks else ():
        log.warn(warning)
    predictor = _load(model, log)

    targets = model.plan.data.targets or ()
    page = HeatMapsPage(predictor, model.plan.data, model.thresholds)

    def predict_one(case: Case) -> results.Prediction:
        prediction = _predict(predictor, case, options.out, masks)
        page.add(case.name, prediction)
        return _result(case, prediction, targets)

    patient_table.unlink(missing_ok=True)  # an earlier one would not belong to the new results
    scans = writer.predict(predict_one, page, log, predictor.device.type, predictor.assumptions)
    are_synthetic = all(map(is_synthetic, options.inputs))
    facts = {"files": found.files, "channels": ", ".join(model.plan.data.modalities), "decision": ". ".join(rules)}
    warnings = [*(masks.warnings if masks else ()), *predictor.assumptions, *found.omissions]
    page.write(page_file, facts, warnings, predictor.gaps, is_synthetic=are_synthetic)
    if patients is not None:
        log.patients += _classify_patients(scans, patients, predictor, targets)
        text = exact_csv_text(_patient_rows(log.patients, targets))
        write_file(patient_table, text.encode(errors="backslashreplace"))
    writer.finish(exact_csv_text(_rows(scans, targets, patients)))
    for assumption in predictor.assumptions:
        log.note(assumption)
    if patients is not None:
        classified = sum(bool(patient.classes) for patient in log.patients)
        log.say(f"classified {classified} of {len(log.patients)} patients, for research only: {patient_table}")
    log.say(f"classified {log.written} of {len(cases)} scans, for research only: {table}")
    log.show_doubts(predictor.gaps)
    log.say(f"open {page_file}{'' if are_synthetic else ' (contains patient images)'}")
    return not log.failed


def _check_options(options: Options) -> Path:
    """Check that the options suit a classifier and that `--out` is usable, and return the path of `predictions.csv`."""
    labels = () if options.masks else options.labels
    given = {"--label": labels, "--labels-from": options.labels_from, "--rtstruct": options.rtstruct}
    if unusable := [flag for flag, value in given.items() if value]:
        raise InputError(f"{unusable[0]}: applies to segmentation, but this model is a classifier; leave it out")
    if options.out.exists() and not options.out.is_dir():
        raise InputError(f"--out {options.out}: is a file; name a folder")
    return options.out / TABLE


def _find_masks(model: TrainedModel, options: Options, scans: Sequence[Case]) -> LesionMasks | None:
    lesion = model.plan.data.lesion
    if lesion is None:
        return None
    if options.masks is None:
        remedy = "add --masks with a folder of manual masks, or with the --out of a segmentation's `fedward predict`"
        raise InputError(f"this classifier needs a mask of the lesion ({lesion!r}) for each scan; {remedy}")
    return LesionMasks(options.masks, lesion, scans, options.labels)


def _named_after_files(cases: Sequence[Case]) -> list[Case]:
    """Name each single-file case after its file, including any channel number, so that it matches a table of labels."""
    named = []
    for case in cases:
        files = set(case.files)
        is_one_file = len(files) == 1 and not isinstance(case, DicomCase)
        named.append((files.pop() if is_one_file else Path(case.name).absolute(), case))
    return with_distinct_names(named)


def _rule_lines(model: TrainedModel, rules: Sequence[str]) -> list[str]:
    """Return the lines that print the `rules` of the model's targets. Many thresholds share a table."""
    chosen = classifier.thresholds_by_target(model.plan.data, model.thresholds)
    targets = [
        ClassifiedTarget(
            name=target.name,
            classes=target.classes or (),
            threshold=chosen.get(number),
            is_threshold_given=target.threshold is not None,
            is_threshold_share=classifier.threshold_from_share(model.plan.data, target) is not None,
        )
        for number, target in enumerate(model.plan.data.targets or ())
    ]
    table = threshold_table(targets)
    if not table:
        return list(rules)
    others = [rule for rule, target in zip(rules, targets, strict=True) if target not in tabulated(targets)]
    return [*others, RULE, *table.lines()]


def _decision_rules(model: TrainedModel) -> Iterator[str]:
    thresholds = classifier.thresholds_by_target(model.plan.data, model.thresholds)
    for number, target in enumerate(model.plan.data.targets or ()):
        classes = target.classes or ()
        if number in thresholds:
            source = "chosen on the validation set" if target.threshold is None else "set in the job"
            if classifier.threshold_from_share(model.plan.data, target):
                source = "from its share of the study's cases"
            threshold = classifier.show_threshold(thresholds[number])
            rule = f"{classes[1]} if its probability is at least {threshold} (the threshold {source})"
            yield f"{target.name}: {rule}, otherwise {classes[0]}"
        else:
            weights = classifier.weights_by_target(model.plan.data).get(number)
            yield f"{target.name}: {classifier.show_choice(classes, weights)}"


def _load(model: TrainedModel, log: Log) -> Predictor:
    # torch takes seconds to import, so the arguments are checked first.
    from fedward_imaging.classification.predictor import Predictor

    try:
        return Predictor(model.plan, model.weights, model.thresholds, log.warn)
    except RefusedError as error:
        raise InputError(f"{model.weights}: {error.detail or error}") from error


def _predict(predictor: Predictor, case: Case, out: Path, masks: LesionMasks | None) -> Prediction:
    readable = case
    notes: list[str] = []
    with ExitStack() as stack:
        if isinstance(case, DicomCase):
            scratch = stack.enter_context(TemporaryDirectory(prefix=SCRATCH_PREFIX, dir=out))
            readable, notes = as_files(case, Path(scratch))
        if masks:
            readable, about_mask = masks.attach(case, readable)
            notes += about_mask
        prediction = predictor.predict(readable)
    return replace(prediction, warnings=[*notes, *prediction.warnings])


def _result(case: Case, prediction: Prediction, targets: Sequence[Target]) -> results.Prediction:
    classes = _classes(prediction, targets)
    notes = tuple(prediction.warnings)
    return results.Prediction(case.name, Path(first_file(case)), notes, classes=classes, logits=prediction.logits)


def _classes(prediction: Prediction, targets: Sequence[Target]) -> dict[str, results.PredictedClass]:
    return {
        target.name: results.PredictedClass(name, dict(zip(target.classes or (), probabilities, strict=True)))
        for target, name, probabilities in zip(targets, prediction.classes, prediction.probabilities, strict=True)
    }


def _classify_patients(
    scans: Sequence[results.Prediction], patients: Mapping[str, str], predictor: Predictor, targets: Sequence[Target]
) -> Iterator[results.PatientPrediction]:
    """Yield each patient's result from their scans that have one. `patients` has the patient by the scan's name."""
    by_patient = defaultdict(list)
    for scan in scans:
        if scan.case in patients:
            by_patient[patients[scan.case]].append(scan)
    for patient, own in sorted(by_patient.items()):
        logits = [scan.logits for scan in own if scan.failure is None]
        classes = _classes(predictor.predict_patient(logits), targets) if logits else {}
        notes = []
        if failed := len(own) - len(logits):
            notes.append(f"{failed} of {len(own)} scans failed, and are left out")
        if flagged := sum(bool(scan.notes) for scan in own):
            notes.append(f"{flagged} of {len(own)} scans are flagged for review in {TABLE}")
        yield results.PatientPrediction(patient, len(logits), classes, tuple(notes))


def _columns(targets: Sequence[Target]) -> Iterator[str]:
    for target in targets:
        infix = f"_{target.name}" if len(targets) > 1 else ""
        yield f"predicted{infix}"
        yield from (f"probability{infix}_{name}" for name in target.classes or ())


def _cells(classes: Mapping[str, results.PredictedClass], columns: Sequence[str]) -> Sequence[object]:
    cells = [cell for predicted in classes.values() for cell in (predicted.name, *predicted.probabilities.values())]
    return cells or [""] * len(columns)


def _rows(
    scans: Sequence[results.Prediction], targets: Sequence[Target], patients: Mapping[str, str] | None
) -> Iterator[list[object]]:
    columns = list(_columns(targets))
    yield ["case", *columns, "scan", "note", *([] if patients is None else ["patient"])]
    for result in scans:
        row = [result.case, *_cells(result.classes, columns), str(result.scan), note_of(result)]
        if patients is not None:
            row.append(patients.get(result.case, ""))
        yield row


def _patient_rows(patients: Sequence[results.PatientPrediction], targets: Sequence[Target]) -> Iterator[list[object]]:
    columns = list(_columns(targets))
    yield ["patient", *columns, "scans", "note"]
    for result in patients:
        yield [result.patient, *_cells(result.classes, columns), result.scans, ". ".join(result.notes)]
