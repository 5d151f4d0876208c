"""Compare a study under default policies with its reference: the same study on folders given with `--site`."""

import csv
import json
from fnmatch import fnmatchcase

import numpy as np
from tests.studies import models
from tests.studies.hospitals import new_patients
from tests.studies.judge import Run

from fedward_cli.folders.run import Folder
from fedward_protocol.scores.presence import name_of

CHANGED_BY_POLICY = ("data.fitSplit", "data.smallTest", "sumsTests")
"""The fields of a plan that default policies may change."""
_TOLERANCE = 0.03
_CLASSIFIED_PATIENTS = 200
"""So many that a few decisions near the threshold do not exceed the tolerance."""
_COUNTED_BY_LABELS = ("auc", "sensitivity", "specificity", "accuracy", "log_loss", "dice_present", "false_alarms")
_SECTIONS = ("roc", "sizeRoc", "calibration", "mistakes", "heterogeneity")


def fields_of(document, prefix=""):
    """Return a plan's values by their paths. A list of sections, such as one for each channel, is numbered."""
    if isinstance(document, list) and document and isinstance(document[0], dict):
        document = dict(enumerate(document))
    if not isinstance(document, dict):
        return {prefix.removesuffix("."): document}
    fields = {}
    for name, value in document.items():
        fields |= fields_of(value, f"{prefix}{name}.")
    return fields


def changed_fields(plain, protected, allowed):
    """Return both values of each field in which two plans differ, unless a pattern in `allowed` matches its path."""
    changed = {}
    for path in plain.keys() | protected.keys():
        may_differ = any(fnmatchcase(path, pattern) for pattern in allowed)
        if plain.get(path) != protected.get(path) and not may_differ:
            changed[path] = (plain.get(path), protected.get(path))
    return changed


def differences(study, out, reference):
    """Yield a sentence for each way in which the run in `out` has learnt something else than that in `reference`."""
    plans = [fields_of(json.loads(Folder(folder).plan.read_text())) for folder in (reference, out)]
    allowed = ["job.*", *CHANGED_BY_POLICY]
    if study.values >= {"ct", "three"}:
        allowed.append("training.normalization.*")  # the intensities of south's three findings stay at south
    for path, (plain, protected) in changed_fields(*plans, allowed).items():
        yield f"The plan has {protected} instead of {plain} in {path}."

    for split in ("validation", "test"):
        if moved := Run(study, out).patients(split) ^ Run(study, reference).patients(split):
            yield f"Only one of the runs has these {split} patients: {sorted(moved)}."

    expected = _scores_of(study, reference)
    for name, score in _scores_of(study, out).items():
        if not abs(score - expected[name]) <= _TOLERANCE:
            yield f"The model's {name} on new patients is {score:.3f} instead of {expected[name]:.3f}."


def _scores_of(study, model):
    if not study.classifies:
        return {"Dice": Run(study, model).quality()}
    patients = new_patients(study, _CLASSIFIED_PATIENTS)
    # A model can rank the patients well, and still decide wrongly.
    diagnoses = models.diagnose(model, patients)
    probabilities = [each["probabilities"]["ill"] for each in diagnoses]
    are_right = np.equal([each["predicted"] == "ill" for each in diagnoses], [each.is_ill for each in patients])
    return {"AUC": models.auc(probabilities, patients), "accuracy": float(are_right.mean())}


def lacking_figures(out, reference):
    """Return the names of the figures that only the reference reports, for all labels together or for one of them."""
    return {name for name, _ in _overall_figures(reference) - _overall_figures(out)}


def unequal_test_figures(out, reference):
    """Yield each overall test score whose counts are not the reference's, or whose mean is not that of its cases.

    The two models differ slightly, so only the counts that the labels decide are compared between them.
    """
    found, expected = (_overall_test_scores(folder) for folder in (out, reference))
    rows = []
    for table in out.glob("run/trainers/*/cases.csv"):
        rows += [row for row in csv.DictReader(table.read_text("utf-8-sig").splitlines()) if row["split"] == "test"]
    for key, score in found.items():
        metric, label, statistic = key
        counts = (score["patients"], score["cases"])
        if metric in _COUNTED_BY_LABELS and counts != (expected[key]["patients"], expected[key]["cases"]):
            yield f"{key} has other counts than the reference: {counts}."
        column = name_of(metric, label)
        if statistic == "mean" and any(column in row for row in rows):
            values = [float(row[column]) for row in rows if row.get(column)]
            if score["cases"] != len(values) or not abs(score["value"] - np.mean(values)) < 1e-6:
                yield f"{key} is {score['value']} of {counts}, but its {len(values)} cases have {np.mean(values)}."


def _overall_test_scores(out):
    scores = json.loads((out / "result.json").read_text())["scores"]
    overall = (each for each in scores if (each["split"], each["site"]) == ("test", ""))
    return {(each["metric"], each["label"], each["statistic"]): each for each in overall}


def _overall_figures(out):
    """Return name and label of each figure that a run's report has for all hospitals together."""
    result = json.loads((out / "result.json").read_text())
    figures = {(section, "") for section in _SECTIONS if result.get(section)}
    for score in result["scores"]:
        # A figure that lacks a hospital is no overall figure.
        if not score["site"] and not score["meanWithout"]:
            figures.add((f"{score['split']} {score['metric']}", score["label"]))
    return figures
