"""Take scans without a mask for healthy only if their masks cannot have been overlooked."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.annotation_files import describe_annotations, describe_unread
from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.reading.conventions import is_named_scan, mentions_masks
from fedward_imaging.datasets.refusals import StrayMaskError
from fedward_imaging.io.formats import ending_of
from fedward_protocol.reasons import Reason
from fedward_protocol.text import listed

_DOCUMENTS = (".csv", ".tsv", ".xlsx", ".json", ".md", ".txt")
"""The endings of files such as labels.csv, whose names do not make them masks."""
_UNOPENED = (
    Reason.LABEL_MISSING,
    "no scan has a mask, and a folder that may hold the masks cannot be opened",
    "restore that folder or link, or remove it if all patients are healthy",
)
_UNUSED = (
    Reason.LABEL_MISSING,
    "no scan has a mask, although the dataset has other files that may be masks",
    "unpack or convert them, and name each after its scan. If all patients are healthy, move them out of the dataset",
)


def without_doubtful_health(table: CaseTable) -> CaseTable:
    """Mark the cases as unusable if none has a mask, and the dataset may hold masks that were not read.

    Raises:
        RefusedError: LABEL_MISSING if some scans count as healthy, although a mask is named after no scan.
    """
    if table.stray_masks and any(case.is_blank for case in table.cases):
        cause = 'a mask is named after no scan, so "missingMasks" may count an ill patient as healthy'
        remedy = "name each mask after its scan, or move it out of the dataset"
        raise StrayMaskError(Reason.LABEL_MISSING, cause, f"{cause}: {listed(table.stray_masks)}", remedy)
    has_masks = any(case.label or case.masks for case in table.cases)
    if has_masks or not any(case.is_blank for case in table.cases):
        return table
    if table.snapshot.unopened:
        fault = _UNOPENED
    elif _has_unread_masks(table):
        fault = _UNUSED
    else:
        return table
    cases = [replace(case, is_blank=False, fault=fault) if case.is_blank else case for case in table.cases]
    return replace(table, cases=tuple(cases))


def _has_unread_masks(table: CaseTable) -> bool:
    scans = {path for case in table.cases + table.test_cases for path in case.files}
    others = [path for path in table.snapshot.files if path not in scans]
    if describe_annotations(others) or describe_unread(others):
        return True
    return any(_may_be_mask(table.root, path) for path in others)


def _may_be_mask(root: Path, path: Path) -> bool:
    if ending_of(path.name):
        return not is_named_scan(root, path)
    if path.suffix.lower() in _DOCUMENTS:
        return False
    is_among_masks = path.parent != root and mentions_masks(path.parent.name)
    return is_among_masks or mentions_masks(path.name)
