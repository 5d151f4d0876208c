"""Read the scans and masks that a description gives, whether the hospital has written it or Fedward has guessed it."""

from __future__ import annotations

from dataclasses import replace

from fedward_imaging.datasets.annotation_files import describe_annotations
from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import IGNORE, Case, Labels
from fedward_imaging.datasets.description import Description, invalid
from fedward_imaging.datasets.guessing.pairing import without_other_masks
from fedward_imaging.datasets.guessing.pairs import Guess
from fedward_imaging.datasets.parsing.path_patterns import LABEL
from fedward_imaging.datasets.reading.case_list import list_cases
from fedward_imaging.datasets.reading.case_tables import tabled_cases
from fedward_imaging.datasets.reading.named_masks import has_named_segments, with_named_labels
from fedward_imaging.datasets.reading.patterns import described_cases, nothing_fits, without_unlabelled_splits
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.io.formats import SEGMENTS, ending_of
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.reasons import Reason

_IF_HEALTHY = 'If scans without a mask are healthy, set "missingMasks": "empty" in dataset.json'
_NO_MASK = (
    Reason.LABEL_MISSING,
    "a scan has no mask",
    f"add one that is named like the others, or remove the scan. {_IF_HEALTHY}",
)
_NO_MASK_IN_TABLE = (*_NO_MASK[:2], f"give its mask in the table of cases, or remove its row. {_IF_HEALTHY}")


def read_pairs(snapshot: Snapshot, guess: Guess | None = None) -> CaseTable:
    """Return the scans and masks that dataset.json describes, or else those of a guessed description.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if the description does not fit the files.
    """
    description = snapshot.description
    if description.scan_paths and not description.mask_paths:
        raise invalid('has a "scanPath" without a "maskPath"', "add one to segment, or name a target to classify")
    table = _guessed_cases(snapshot, guess) if guess else declared_cases(snapshot)
    if any(case.label or case.masks for case in table.cases):
        if description.scan_paths:
            table = without_other_masks(snapshot.root, table)
        table = without_unlabelled_splits(table)
    else:
        _check_healthy_cohort(table)
    cases = tuple(_for_segmentation(case, description) for case in table.cases)
    table = replace(table, cases=cases, labels=_labels(description))
    if table.labels:
        return table
    names_labels = any(case.masks or (case.label and ending_of(case.label.path.name) in SEGMENTS) for case in cases)
    if (names_labels and not guess) or any(map(has_named_segments, cases)):
        return with_named_labels(table, description)
    return table


def _guessed_cases(snapshot: Snapshot, guess: Guess) -> CaseTable:
    description = guess.description
    if description.scan_paths:
        return replace(described_cases(snapshot, description), sources={})
    table = list_cases(snapshot, description, description.listed)
    return replace(table, notices=guess.findings, unused=guess.unused, stray_masks=guess.stray_masks)


def _check_healthy_cohort(found: CaseTable) -> None:
    """Refuse cases of which none has a mask, unless that is declared and no other file could be a mask."""
    description = found.description
    snapshot = found.snapshot
    scans = {path for case in found.cases for path in case.files}
    may_have_masks = not scans.issuperset(snapshot.images) or bool(describe_annotations(snapshot.files))
    if may_have_masks or not description.missing_is_empty:
        if found.case_tables:
            remedy = "give their paths from the table, or name a target to classify"
            raise invalid('has a "caseTable" that names no mask of the folder', remedy)
        raise nothing_fits("maskPath", description, snapshot)
    if not _labels(description):
        raise invalid('has no "labels", and there is no mask', 'give those of the other sites, as in {"tumour": 1}')


def declared_cases(snapshot: Snapshot) -> CaseTable:
    """Return the cases that the patterns or the "caseTable" of dataset.json give."""
    description = snapshot.description
    return tabled_cases(snapshot) if description.case_tables else described_cases(snapshot, description)


def _for_segmentation(case: Case, description: Description) -> Case:
    """Drop a case's class, and decide what it means if the case has no mask."""
    if case.classes:
        case = replace(case, classes={})
    if case.label or case.masks or case.fault:
        return case
    if description.missing_is_empty:
        return replace(case, is_blank=True)
    return replace(case, fault=_NO_MASK_IN_TABLE if description.case_tables else _NO_MASK)


def _labels(description: Description) -> Labels:
    """Return the labels that dataset.json declares, each with its values in a label map.

    If it only names masks, these names are numbered from 1. The result is empty if it declares neither.
    """
    given = [pattern.given.get(LABEL, "") for pattern in description.mask_paths]
    declared = dict.fromkeys(given if description.lists_cases else description.mask_names)
    names = [IGNORE if label_name(name) == IGNORE else name for name in declared if name]
    return description.labels or {name: frozenset({value}) for value, name in enumerate(names, 1)}
