"""List scans with their masks: as dataset.json describes them, as a table links them, or else by a guess."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.annotation_files import IMPORT_REMEDY, describe_annotations, describe_unread
from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import IGNORE, PAIRS_FORMAT, Case, Labels
from fedward_imaging.datasets.description import Description, invalid, parse_description
from fedward_imaging.datasets.discovery import rivals
from fedward_imaging.datasets.discovery.case_list import CaseList, mask_files
from fedward_imaging.datasets.discovery.case_tables import MASK_LABEL, linking_tables, tabled_cases
from fedward_imaging.datasets.discovery.conventions import is_named_mask
from fedward_imaging.datasets.discovery.described import described_cases, nothing_fits, without_unlabelled_splits
from fedward_imaging.datasets.discovery.guessed_pairs import guess_pairs
from fedward_imaging.datasets.discovery.mask_content import content_of
from fedward_imaging.datasets.discovery.masks import has_named_segments, with_named_labels
from fedward_imaging.datasets.discovery.pairing import without_other_masks
from fedward_imaging.datasets.discovery.suggestions import Suggestions, for_tables
from fedward_imaging.datasets.files import count_kinds, image_files
from fedward_imaging.datasets.path_patterns import LABEL
from fedward_imaging.datasets.refusals import ExplainedError, OfferedDescription, UndescribedError
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.words import relative_path
from fedward_imaging.io.formats import SEGMENTS, ending_of
from fedward_imaging.samples import evenly
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.text import listed

_FEW_PAIRS = 3
_NO_MASK = (
    Reason.LABEL_MISSING,
    "a scan has no mask",
    "add one that is named like the others, or remove the scan. "
    'If scans without a mask are healthy, set "missingMasks": "empty" in dataset.json',
)


def find_pairs(snapshot: Snapshot) -> CaseTable | None:
    """Find a dataset's scans and pair them with their masks.

    The result is None if dataset.json gives neither path patterns nor a table of cases, and no mask is named after a
    scan.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if dataset.json does not fit the files, or if they can be paired in two
            ways.
    """
    root, description, files = snapshot.root, snapshot.description, snapshot.files
    if description.scan_paths and not description.mask_paths:
        raise invalid('has a "scanPath" without a "maskPath"', "add one to segment, or name a target to classify")
    found = declared_cases(snapshot) if description.lists_cases else _proposed(snapshot)
    if found is None and description.missing_is_empty:
        found = _scans_of_one_folder(root, description, files)
    if found is None:
        return None
    if any(case.label or case.masks for case in found.cases):
        if description.scan_paths:
            found = without_other_masks(root, found)
        found = without_unlabelled_splits(found)
    else:
        _check_healthy_cohort(found, description, files)
    cases = tuple(_with_missing_mask(replace(case, classes={}), description) for case in found.cases)
    folder = replace(found.as_folder(PAIRS_FORMAT, snapshot), cases=cases, labels=_labels(description))
    if folder.labels:
        return folder
    names_labels = any(case.masks or (case.label and ending_of(case.label.path.name) in SEGMENTS) for case in cases)
    if (found.source and names_labels) or any(map(has_named_segments, cases)):
        return with_named_labels(folder, description)
    return folder


def _scans_of_one_folder(root: Path, description: Description, files: Sequence[Path]) -> CaseList | None:
    """Return a case for each image of a dataset without masks; None if some of its files may be annotations."""
    images = image_files(files)
    folders = {path.parent for path in images}
    if len(folders) != 1 or any(is_named_mask(root, path) for path in images) or describe_annotations(files):
        return None
    if not images[0].is_relative_to(description.folder):
        return None
    scans = relative_path(description.folder, images[0].with_name("{case}.*"))
    paths = {"scanPath": scans, "maskPath": "masks/{case}.*"}
    found = described_cases(parse_description(description.folder, {**description.document, **paths}), files)
    return replace(found, source="")


def _check_healthy_cohort(found: CaseList, description: Description, files: Sequence[Path]) -> None:
    """Refuse cases of which none has a mask, unless that is declared and no other file could be a mask."""
    scans = {path for case in found.cases for path in case.files}
    may_have_masks = not scans.issuperset(image_files(files)) or bool(describe_annotations(files))
    if may_have_masks or not description.missing_is_empty:
        if found.tables:
            raise invalid('has a "caseTable" that names no mask of the folder', "give their paths from the table")
        raise nothing_fits("maskPath", description, files)
    if not _labels(description):
        raise invalid('has no "labels", and there is no mask', 'give those of the other sites, as in {"tumour": 1}')


def declared_cases(snapshot: Snapshot) -> CaseList:
    """Return the cases that the patterns or the "caseTable" of dataset.json give."""
    description = snapshot.description
    return tabled_cases(snapshot) if description.case_tables else described_cases(description, snapshot.files)


def no_case_found(root: Path, description: Description, files: Sequence[Path]) -> RefusedError:
    """Return the error for a folder in no known layout. If it has images, the error suggests dataset.json fields."""
    cause = f"no scan with a matching mask was found among {count_kinds(files)}"
    advice = (
        "give the folder that holds both, as images/CASE.png and masks/CASE.png, or one with a dataset.json. "
        "For DICOM, run `fedward data import` first. For a program that reads its own data, set format: files, "
        "and for one that needs no labels, format: unlabelled"
    )
    images = image_files(files)
    has_masks = any(is_named_mask(root, path) for path in images)
    if annotations := describe_annotations(files):
        if has_masks:
            return UndescribedError(annotations, Suggestions(description, files).for_unpaired, f"{IMPORT_REMEDY}, or ")
        return ExplainedError(Reason.DATASET_FORMAT_UNKNOWN, annotations, annotations, IMPORT_REMEDY)
    if not has_masks and (unread := describe_unread(files)):
        return unread
    if not images:
        return RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, advice)
    if has_masks:
        advice = "give each mask the file name of its scan, or "
    elif description.missing_is_empty:
        advice = (
            "if nobody has a finding, no mask shows which files are the scans, so give their paths in dataset.json, "
            'as in {"scanPath": "{case}/ct.nii.gz", "maskPath": "{case}/mask.nii.gz"}. The masks need not exist. '
            "If the masks are in this folder, "
        )
    else:
        advice += '. If nobody has a finding, set "missingMasks": "empty" in dataset.json'
        advice += ". To classify, give the table's column of classes with --target. If the masks are in this folder, "
    return UndescribedError(cause, Suggestions(description, files).for_unpaired, advice, has_masks=has_masks)


def have_sizes_of_scans(folder: CaseTable) -> bool:
    """Return whether, in a small sample of cases, any mask has the size of its scan, in any order of the axes."""
    drawn = [(case.files[0], case.label.path) for case in folder.cases if case.label]
    contents = [(content_of(scan), content_of(mask)) for scan, mask in evenly(drawn, _FEW_PAIRS)]
    return any(scan and mask and sorted(scan.shape) == sorted(mask.shape) for scan, mask in contents)


def _proposed(snapshot: Snapshot) -> CaseList | None:
    """Pair scans and masks if dataset.json does not say how: by a table that lists both, or by their file names.

    The table takes precedence, unless it only repeats pairs that the file names give.
    """
    root, description, files = snapshot.root, snapshot.description, snapshot.files
    are_chosen = description.mask_names or description.scan_names
    choices = [] if are_chosen else for_tables(linking_tables(snapshot))
    tabled = []
    for choice in choices:
        with suppress(RefusedError):  # reported once the table is declared
            tabled.append(tabled_cases(snapshot.assuming(choice.fields)))
    try:
        guessed = guess_pairs(root, description, files)
    except UndescribedError:
        if not tabled:
            raise
        guessed = None
    if not choices or (guessed and (not tabled or any(_links(each) <= _links(guessed) for each in tabled))):
        return guessed
    is_plain = len(choices) == 1 and "maskColumn" not in choices[0].fields
    by_name = [case for case in guessed.cases if case.is_labelled] if guessed else []
    if tabled and is_plain and len(tabled[0].cases) >= len(by_name):
        _refuse_joined_rows(root, tabled[0], choices[0], Suggestions(description, files))
        return tabled[0]
    choices += Suggestions(description, files).for_cases("the masks that are named after the scans", by_name)
    raise UndescribedError("a table seems to give each scan its mask", lambda: choices)


def _refuse_joined_rows(root: Path, found: CaseList, table: OfferedDescription, suggestions: Suggestions) -> None:
    """Refuse a table of cases that gives one scan several masks which may be of different labels or observers.

    This applies to a table that dataset.json does not name. The `UndescribedError` suggests fields for dataset.json.
    """
    volumes = [volume for case in found.cases for volume in (case.label, *case.masks.values()) if volume]
    if not (found.telling_columns or rivals.joins_masks(root, [(each.path, *each.further) for each in volumes])):
        return

    def suggest() -> Iterator[OfferedDescription]:
        # Patterns would lose what else the table gives.
        if not any(case.patient or case.split.is_used or case.masks for case in found.cases):
            links = [(case, path) for case in found.cases for _, path in mask_files(case)]
            yield from (each for each in suggestions.for_links(links) if each.cases)
        differing = f' although they differ in the column "{listed(found.telling_columns)}"'
        meaning = f"{table.meaning}, with those of a scan joined{differing if found.telling_columns else ''}"
        yield replace(table, meaning=meaning, cases=len(found.cases))

    advice = f'in the table of cases, name the column of labels "{MASK_LABEL}" or keep the rows of one observer, or '
    raise UndescribedError(rivals.SEVERAL_MASKS, suggest, advice)


def _links(found: CaseList) -> set[tuple[Path, Path]]:
    return {(scan, path) for case in found.cases for scan in case.image_files for path in case.files if path != scan}


def _with_missing_mask(case: Case, description: Description) -> Case:
    if case.label or case.masks or case.fault:
        return case
    return replace(case, is_blank=True) if description.missing_is_empty else replace(case, fault=_NO_MASK)


def _labels(description: Description) -> Labels:
    """Return the labels that dataset.json declares, each with its values in a label map.

    If it only names masks, these names are numbered from 1. The result is empty if it declares neither.
    """
    given = [pattern.given.get(LABEL, "") for pattern in description.mask_paths]
    declared = dict.fromkeys(given if description.lists_cases else description.mask_names)
    names = [IGNORE if label_name(name) == IGNORE else name for name in declared if name]
    return description.labels or {name: frozenset({value}) for value, name in enumerate(names, 1)}
