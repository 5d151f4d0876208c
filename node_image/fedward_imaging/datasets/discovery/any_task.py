"""Decide whether a dataset has masks or classes, if the job names no target."""

from __future__ import annotations

import re
import shlex
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import PAIRS_FORMAT, Case
from fedward_imaging.datasets.description import (
    DescriptionError,
)
from fedward_imaging.datasets.discovery.class_source import FOLDER_TARGET
from fedward_imaging.datasets.discovery.classified import find_classified
from fedward_imaging.datasets.discovery.layouts import find_cases
from fedward_imaging.datasets.discovery.mask_content import mask_kinds
from fedward_imaging.datasets.discovery.masks import is_modality
from fedward_imaging.datasets.discovery.pairs import have_sizes_of_scans
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.refusals import (
    ExplainedError,
    OnlyClassesError,
    UndescribedError,
    descriptions_for,
)
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.tables.table_search import has_table
from fedward_imaging.datasets.words import folder_words, words_of
from fedward_protocol.datasets.channels import channel_name
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import Reason, RefusedError

_DOMAIN = re.compile("source|domain|(un)?(labell?ed|annotated|segmented)")


_MIN_IN_UNASKED_FOLDER = 5
"""If the job names no target, folders count as classes only if they hold at least this many scans on average."""


def find_any(snapshot: Snapshot) -> CaseTable:
    """Find a dataset's cases for segmentation or, if it has classes instead of masks, for classification.

    Raises:
        RefusedError: no cases are found. If there is a table of classes, the error says what is wrong with it.
    """
    try:
        folder = find_cases(snapshot)
    except RefusedError as refused:
        if refused.reason == Reason.DATASET_FORMAT_UNKNOWN and (classified := _unasked(snapshot, refused)):
            return replace(classified, notices=classified.notices + _unread_mask_notices(classified, refused))
        raise
    if any(case.label or case.masks for case in folder.cases) and not _serves_declared_targets(folder):
        return folder
    return _unasked(snapshot) or folder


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
    remedy = f"{advice} {'COLUMN' if classified.table else FOLDER_TARGET}"
    site_remedy = f"{advice} {shlex.quote(classified.targets[0])}"
    raise OnlyClassesError(Reason.DATASET_FORMAT_UNKNOWN, cause, cause, remedy, site_remedy)


def _unasked(snapshot: Snapshot, refusal: RefusedError | None = None) -> CaseTable | None:
    """Read a dataset for classification although the job names no target; None unless it clearly has classes.

    Args:
        snapshot: the dataset's folder.
        refusal: the error that explains why the folder cannot be segmented.
    """
    description = snapshot.description
    if description.mask_paths or description.case_tables:
        return None
    is_meant = has_table(snapshot.files) or bool(description.scan_paths)
    has_masks = refusal.has_masks if isinstance(refusal, UndescribedError) else isinstance(refusal, ExplainedError)
    try:
        folder = find_classified(snapshot)
    except RefusedError as refused:
        if not has_masks and (is_meant or (refusal and isinstance(refused, ExplainedError))):
            raise
        if not has_masks and isinstance(refusal, UndescribedError) and _is_about_declaration(refused):
            raise
        return None
    if is_meant:
        return folder
    if folder.table:
        return None if has_masks and not folder.is_table_chosen else folder
    if folder.description.targets:
        return folder
    return (
        folder
        if _has_evident_classes(folder, has_masks=has_masks) and not _has_class_of_masks(folder, refusal)
        else None
    )


def _is_about_declaration(refused: RefusedError) -> bool:
    """Return whether the fault lies in dataset.json or in a split, and not in the folder's layout."""
    return isinstance(refused, DescriptionError) or refused.reason is Reason.MALFORMED


def _has_class_of_masks(folder: CaseTable, refusal: RefusedError | None) -> bool:
    """Return whether a folder that was taken for a class really holds the masks of the scans in another folder.

    `refusal` is the error from reading the dataset for segmentation. The result is True only if that error suggests a
    way to pair scans with masks.
    """
    cases = [case for case in folder.cases if case.is_labelled]
    masks = {path for kind in mask_kinds(folder.root, [case.files[0] for case in cases]) for path in kind}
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


def _has_evident_classes(folder: CaseTable, *, has_masks: bool) -> bool:
    classes = {name for case in folder.cases for name in case.classes.values()}
    if not 1 < len(classes) <= len(folder.cases) / _MIN_IN_UNASKED_FOLDER:
        return False
    # Beside masks, folders may also hold patients, or versions of the same scans.
    are_numbered = all(any(map(str.isdecimal, name)) for name in classes)
    are_versions = 2 * len({path.name for case in folder.cases for path in case.files}) <= len(folder.cases)
    are_modalities = all(any(map(is_modality, folder_words(name))) for name in classes)
    return not (has_masks and (are_numbered or are_versions or are_modalities or _are_domains(folder.cases)))


def _are_domains(cases: Sequence[Case]) -> bool:
    """Return whether the supposed classes are parts of a segmentation dataset, and not findings.

    They are if a folder is named like source/ or unlabelled/, or if each holds the scans of another modality.
    """
    last_words: dict[str, set[str]] = defaultdict(set)
    for case in filter(lambda case: case.is_labelled, cases):
        for name in case.classes.values():
            last_words[name].update(words_of(stem_of(case.files[0].name))[-1:])
    if any(_DOMAIN.fullmatch(word) for name in last_words for word in folder_words(name)):
        return True
    distinct = set().union(*last_words.values())
    have_one_each = len(distinct) > 1 and all(len(words) == 1 for words in last_words.values())
    return have_one_each and all(is_modality(channel_name(word)) or word.endswith(("t1", "t2")) for word in distinct)


def _serves_declared_targets(folder: CaseTable) -> bool:
    """Return whether dataset.json names targets and no labels, while most scans lack a mask or no mask fits."""
    if folder.format != PAIRS_FORMAT:
        return False
    description = folder.description
    if not description.targets or description.labels or description.mask_names:
        return False
    return 2 * sum(case.is_labelled for case in folder.cases) < len(folder.cases) or not have_sizes_of_scans(folder)
