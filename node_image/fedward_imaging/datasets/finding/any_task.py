"""Decide whether a dataset has masks or classes, if the job names no target."""

from __future__ import annotations

import shlex
from dataclasses import replace

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import PAIRS_FORMAT
from fedward_imaging.datasets.description import (
    DescriptionError,
)
from fedward_imaging.datasets.finding.classes import FOLDER_TARGET
from fedward_imaging.datasets.finding.classified import find_classified
from fedward_imaging.datasets.finding.masked import find_cases
from fedward_imaging.datasets.guessing.mask_content import content_of, masks_by_content
from fedward_imaging.datasets.reading.case_tables import lists_masks
from fedward_imaging.datasets.refusals import (
    ExplainedError,
    OfferedDescription,
    OnlyClassesError,
    UndescribedError,
    descriptions_for,
)
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.tables.table_search import has_table
from fedward_imaging.samples import evenly
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import Reason, RefusedError

_FEW_PAIRS = 3
_MIN_IN_UNASKED_FOLDER = 5
"""If the job names no target, folders count as classes only if they hold at least this many scans on average."""


def find_any(snapshot: Snapshot) -> CaseTable:
    """Find a dataset's cases for segmentation or, if it has classes instead of masks, for classification.

    Raises:
        RefusedError: no cases are found. If there is a table of classes, the error says what is wrong with it.
    """
    try:
        table = find_cases(snapshot)
    except RefusedError as refused:
        if refused.reason == Reason.DATASET_FORMAT_UNKNOWN and (classified := _unasked(snapshot, refused)):
            return replace(classified, notices=classified.notices + _unread_mask_notices(classified, refused))
        raise
    if any(case.label or case.masks for case in table.cases) and not _serves_declared_targets(table):
        return table
    return _unasked(snapshot) or table


def find_segmented(snapshot: Snapshot) -> CaseTable:
    """Find a dataset's cases for segmentation. This is for jobs that name no classification target.

    Raises:
        RefusedError: no cases are found. If the dataset has classes but no masks, the error suggests a target.
    """
    try:
        return find_cases(snapshot)
    except UndescribedError as refused:
        try:
            classified = None if refused.has_masks else _unasked(snapshot, refused)
        except RefusedError as other:
            if _is_about_declaration(other):
                raise
            classified = None
        if classified is None:
            raise
    cause = "the folder has classes but no masks"
    advice = "to classify, set data.targets or add --target"
    # The names of a table's columns stay at the site.
    remedy = f"{advice} {'COLUMN' if classified.tables.main else FOLDER_TARGET}"
    site_remedy = f"{advice} {shlex.quote(classified.targets[0])}"
    raise OnlyClassesError(Reason.DATASET_FORMAT_UNKNOWN, cause, cause, remedy, site_remedy)


def _unasked(snapshot: Snapshot, refusal: RefusedError | None = None) -> CaseTable | None:
    """Read a dataset for classification although the job names no target; None unless it clearly has classes.

    Args:
        snapshot: the dataset's folder.
        refusal: the error that explains why the folder cannot be segmented.
    """
    description = snapshot.description
    if description.mask_paths or lists_masks(snapshot):
        return None
    is_meant = has_table(snapshot.files) or description.lists_cases
    has_masks = refusal.has_masks if isinstance(refusal, UndescribedError) else isinstance(refusal, ExplainedError)
    try:
        table = find_classified(snapshot)
    except RefusedError as refused:
        if not has_masks and (is_meant or (refusal and isinstance(refused, ExplainedError))):
            raise
        if not has_masks and isinstance(refusal, UndescribedError) and _is_about_declaration(refused):
            raise
        return None
    if is_meant:
        return table
    if table.tables.main:
        return None if has_masks and not table.tables.is_chosen else table
    if table.description.targets:
        return table
    return table if _are_folders_classes(table, refusal, has_masks=has_masks) else None


def _is_about_declaration(refused: RefusedError) -> bool:
    """Return whether the fault lies in dataset.json or in a split, and not in the folder's layout."""
    return isinstance(refused, DescriptionError) or refused.reason is Reason.MALFORMED


def _has_class_of_masks(table: CaseTable, refusal: RefusedError | None) -> bool:
    """Return whether a folder that was taken for a class really holds the masks of the scans in another folder.

    `refusal` is the error from reading the dataset for segmentation. The result is True only if that error suggests a
    way to pair scans with masks.
    """
    cases = [case for case in table.cases if case.is_labelled]
    masks = masks_by_content(table.root, [case.files[0] for case in cases])
    classes = {name for case in cases for name in case.classes.values()}
    of_scans = {name for case in cases if case.files[0] not in masks for name in case.classes.values()}
    is_suspect = bool(of_scans) and of_scans != classes
    return is_suspect and isinstance(refusal, UndescribedError) and any(each.cases for each in refusal.choices)


def _unread_mask_notices(classified: CaseTable, refusal: RefusedError) -> tuple[SiteFinding, ...]:
    """Warn that a dataset is read for classification only because its masks could not be paired with its scans.

    The warning offers the dataset.json fields with which it would be read for segmentation.
    """
    if not isinstance(refusal, UndescribedError) or not refusal.has_masks or classified.description.targets:
        return ()
    message = f"the folder is read for classification, without its masks: {refusal.cause}"
    remedy = "To classify, name a target. To segment, put the description that fits into dataset.json:"
    return (SiteFinding.of(Code.FILES_UNUSED, 1, message, remedy, hint=descriptions_for(refusal)),)


def _are_folders_classes(table: CaseTable, refusal: RefusedError | None, *, has_masks: bool) -> bool:
    """Return whether the folders are evidently classes. If they only may be, `refusal` offers that reading too."""
    classes = {name for case in table.cases for name in case.classes.values()}
    if not 1 < len(classes) <= len(table.cases) / _MIN_IN_UNASKED_FOLDER:
        return False
    if not has_masks:
        return not _has_class_of_masks(table, refusal)
    # Beside masks, folders may as well hold patients, modalities, or versions of the same scans.
    if isinstance(refusal, UndescribedError):
        refusal.further.append(OfferedDescription("no masks, if the folders are classes", {"targets": [FOLDER_TARGET]}))
    return False


def _serves_declared_targets(table: CaseTable) -> bool:
    """Return whether dataset.json names targets and no labels, while most scans lack a mask or no mask fits."""
    if table.format != PAIRS_FORMAT:
        return False
    description = table.description
    if not description.targets or description.labels or description.mask_names:
        return False
    return 2 * sum(case.is_labelled for case in table.cases) < len(table.cases) or not _have_sizes_of_scans(table)


def _have_sizes_of_scans(table: CaseTable) -> bool:
    """Return whether, in a small sample of cases, any mask has the size of its scan, in any order of the axes."""
    drawn = [(case.files[0], case.label.path) for case in table.cases if case.label]
    contents = [(content_of(scan), content_of(mask)) for scan, mask in evenly(drawn, _FEW_PAIRS)]
    return any(scan and mask and sorted(scan.shape) == sorted(mask.shape) for scan, mask in contents)
