"""The table of single cases, the worst first. It names patients, and stays at the site.

For a program that submits probabilities, `label_error` is the largest distance between a probability and its label.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any

from fedward.scores import CaseScores
from fedward_protocol.findings import Mark
from fedward_protocol.label_check.findings import CaseFinding
from fedward_protocol.plan import Evaluation, metric_name
from fedward_protocol.scores.known_metrics import by_relevance, is_error
from fedward_protocol.scores.marked_sizes import is_positive
from fedward_protocol.spreadsheets import csv_text

_ERROR = "label_error"
"""A classifier's column: the largest distance between a probability and its label."""
_SCAN_NOTES = "scan_notes"
"""An external site's column: why a scan may not suit the model."""
_OF_PATIENT = "patient_probability_"
"""The start of the columns with the probabilities of a scan's patient, if the classes belong to patients."""


def case_table(
    splits: Mapping[str, CaseScores],
    evaluation: Evaluation,
    findings: Sequence[CaseFinding] = (),
    smallest_sizes: Mapping[str, float] | None = None,
) -> bytes:
    """Return a CSV table with the scores of each case in all splits, the worst case first.

    Cases whose labels are doubted in `findings` come first. The others are sorted by a classifier's error, or else by
    the job's metric or the most relevant one that they have. `smallest_sizes` are those of a segmentation.
    """
    rows = [row for split, scores in splits.items() for row in _rows(split, scores)]
    columns = list(dict.fromkeys(name for row in rows for name in row))
    of_sizes = _add_sizes(rows, list(splits.values()), smallest_sizes or {})
    metrics = [metric_name(name) for scores in splits.values() for name in scores.values]
    key = next((name for name in (_ERROR, *by_relevance(metrics, evaluation.metric)) if name in columns), "")
    less_is_better = evaluation.direction == "minimize" if key == evaluation.metric else is_error(key)
    sign = -1 if less_is_better else 1
    rows.sort(key=lambda row: sign * row[key] if key in row else math.inf)
    if findings:
        rows = _with_findings(rows, findings)
        columns = list(dict.fromkeys(["case", "patient", "split", *columns, "doubt", "note"]))
    # A new column comes last, because programs may read the earlier ones by their position.
    columns.sort(key=lambda name: (name.startswith(_OF_PATIENT), name == _SCAN_NOTES))
    columns += of_sizes

    cells = [[row.get(column) for column in columns] for row in rows]
    return csv_text([columns, *cells]).encode("utf-8-sig", errors="backslashreplace")


def _add_sizes(rows: list[dict[str, Any]], splits: Sequence[CaseScores], smallest: Mapping[str, float]) -> list[str]:
    """Add a segmentation's answer for each scan to the rows of all splits, and return the new columns.

    A region that every scan has gets none, unless the model has a smallest size for it.
    """
    columns = []
    for region in dict.fromkeys(region for scores in splits for region in scores.sizes or ()):
        drawn: list[bool | None] = []
        sizes: list[float | None] = []
        for scores in splits:
            unknown = [None] * len(scores.cases)  # an earlier release may have scored this split
            drawn += (scores.drawn or {}).get(region, unknown)
            sizes += (scores.sizes or {}).get(region, unknown)
        if False not in drawn and region not in smallest:
            continue
        for row, is_drawn, size in zip(rows, drawn, sizes, strict=True):
            row[f"has_{region}"] = None if is_drawn is None else int(is_drawn)
            row[f"marked_size_{region}"] = size
            if size is not None and region in smallest:
                row[f"positive_{region}"] = int(is_positive(size, smallest[region]))
        columns += [f"has_{region}", f"marked_size_{region}", f"positive_{region}"]
    return columns


def _with_findings(rows: list[dict[str, Any]], findings: Sequence[CaseFinding]) -> list[dict[str, Any]]:
    """Merge the label check's findings into the table of cases: first the cases with a finding, then all others."""
    scored = {(row["case"], row["split"]): row for row in rows}
    checked = [each.model_dump(exclude={"pictures"}) | scored.pop((each.case, each.split), {}) for each in findings]
    return [*checked, *scored.values()]


def _rows(split: str, scores: CaseScores) -> list[dict[str, Any]]:
    rows = _rows_of_scans(split, scores.of_scans)
    if scores.scans is None:
        return rows
    for name, found in scores.predictions().items():
        patients = [scores.patients[position] for position in found.patients]
        probabilities = dict(zip(patients, found.scores.tolist(), strict=True))
        for row in rows:
            row[f"{_OF_PATIENT}{name}"] = probabilities.get(row["patient"])
    return rows


def _rows_of_scans(split: str, scores: CaseScores) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = [
        {"case": case, "patient": patient, "split": split}
        for case, patient in zip(scores.cases, scores.patients, strict=True)
    ]
    for column, groups in (scores.subgroups or {}).items():
        for row, group in zip(rows, groups, strict=True):
            row[f"subgroup_{column}"] = group
    for name, values in scores.values.items():
        for row, value in zip(rows, values, strict=True):
            if not math.isnan(value):
                row[metric_name(name)] = value
    for name, found in scores.predictions().items():
        for position, probability, label in zip(found.patients, found.scores, found.is_positive, strict=True):
            row = rows[position]
            row[_ERROR] = max(row.get(_ERROR, 0.0), abs(float(probability) - int(label)))
            row[f"label_{name}"] = int(label)
            row[f"probability_{name}"] = float(probability)
    for row, notes in zip(rows, scores.notes or (), strict=False):
        # As in a prediction, an assumption is stated once for all scans.
        row[_SCAN_NOTES] = ". ".join(text for cause, text in notes if cause not in Mark.ASSUMPTION.codes)
    return rows
