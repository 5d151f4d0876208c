"""Detect a folder's layout and find its cases. Importing this module needs no image library."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.cases import LISTED_FORMATS, MASKS_FORMAT, PAIRS_FORMAT, Folder, Labels
from fedward_imaging.datasets.description import (
    DESCRIPTION,
    NEEDED,
    Description,
    find_description,
    invalid,
    parse_description,
)
from fedward_imaging.datasets.discovery.automatic_labels import automatic_label_notices
from fedward_imaging.datasets.discovery.brats import RELEASES, find_brats
from fedward_imaging.datasets.discovery.listed import find_listed
from fedward_imaging.datasets.discovery.masks import UnnamedMasksError, check_masks, find_masks, has_layers
from fedward_imaging.datasets.files import image_files, versions, walk
from fedward_imaging.datasets.refusals import OfferedDescription, UndescribedError
from fedward_imaging.datasets.regions import painting_order, share_values
from fedward_imaging.datasets.splits.patient_folders import grouping_folders
from fedward_imaging.datasets.splits.patients import group_cases, with_distinct_patients
from fedward_imaging.datasets.splits.proposals import Proposal, Topic, resolve
from fedward_imaging.datasets.splits.sources import declared_proposals, settle
from fedward_imaging.datasets.splits.split_files import with_test_scans
from fedward_imaging.datasets.splits.table_patients import (
    divided_cases,
    with_table_patients,
    with_warning_of_divided_patients,
)
from fedward_imaging.datasets.tables.other_tables import check_declared_columns, read_beside_masks
from fedward_imaging.datasets.tables.table_search import has_table
from fedward_imaging.datasets.voxels.colours import with_colours
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason, RefusedError


def find_cases(root: Path, wanted: str = "auto") -> Folder:
    """Find a folder's cases and what their labels mean.

    Args:
        root: the dataset's folder.
        wanted: `data.format`.

    Raises:
        RefusedError: DATASET_EMPTY, DATASET_UNREADABLE, or DATASET_FORMAT_UNKNOWN with what was found instead.
    """
    # Layouts are imported without image libraries.
    from fedward_imaging.datasets.discovery.healthy_cohorts import without_doubtful_health

    files, unopened = walk(root)
    # Converted datasets below a BraTS release do not describe it.
    description = find_description(root, [path for path in files if wanted not in RELEASES or path.parent == root])
    try:
        folder = _labelled(root, description, files, wanted)
    except UndescribedError as refused:
        refused.narrow(partial(_usable_choices, root, description, files))
        raise
    folder = without_doubtful_health(root, replace(folder, unopened=unopened), files)
    folder = with_test_scans(folder, description)
    return with_warning_of_divided_patients(_with_patients_and_split(folder, description, files))


def _usable_choices(
    root: Path, description: Description, files: list[Path], choices: Iterable[OfferedDescription]
) -> list[OfferedDescription]:
    from fedward_imaging.datasets.discovery.trials import usable_choices  # layouts are imported without image libraries

    others = [path for path in files if not ending_of(path.name)]

    def find(fields: Mapping[str, Any], sample: Sequence[Path]) -> Folder:
        described = parse_description(description.folder, {**description.document, **fields})
        return _labelled(root, described, [*sample, *others], "auto")

    return usable_choices(choices, find)


def _labelled(root: Path, description: Description, files: list[Path], wanted: str) -> Folder:
    """Find a folder's cases, their masks and the meaning of the masks' values. Patients and splits are set later."""
    from fedward_imaging.datasets.legend.resolve import with_legend  # layouts are imported without image libraries

    folder = _detect_with_pairs(root, description, files, wanted)
    if folder is None or not folder.cases:
        raise _nothing_found(root, files, wanted)
    if folder.format == MASKS_FORMAT and not description.channels:
        _refuse_guessed_channels(folder)
    folder = with_legend(folder, description, files)
    class_order = description.class_order if folder.labels == description.labels else ()
    folder = replace(
        folder,
        cases=tuple(sorted(folder.cases, key=lambda case: case.name)),
        undrawn=_undrawn(description, folder.labels),
        label_values=painting_order(folder.labels, class_order),
        declares_order=bool(class_order),
        overlapping=share_values(folder.labels) or any(map(has_layers, folder.cases)),
        missing_is_empty=description.missing_is_empty,
        names_labels=bool(description.labels),
        has_complete_masks=description.has_complete_masks,
        root=root,
        description=description.folder / DESCRIPTION if description.document else None,
        notices=folder.notices + _stored_twice(folder, files) + _not_applied(folder, description),
    )
    folder = replace(folder, notices=folder.notices + automatic_label_notices(folder, description))
    folder = check_masks(folder)
    folder = with_colours(folder)
    if description.skips_slices:
        folder = replace(folder, cases=tuple(replace(case, skips_slices=True) for case in folder.cases))
        folder = folder.with_source("slices", "slices without any label are treated as not annotated")
    return folder


def _refuse_guessed_channels(folder: Folder) -> None:
    from fedward_imaging.datasets.discovery import rivals  # layouts are imported without image libraries

    if choices := rivals.other_channels(folder):
        raise UndescribedError(rivals.SEVERAL_IMAGES, lambda: choices)


def _with_patients_and_split(folder: Folder, description: Description, files: list[Path]) -> Folder:
    root = folder.root
    assert root is not None
    proposals = declared_proposals(folder, description)
    if folder.format != PAIRS_FORMAT:
        return _with_label_table(folder, description, files, proposals)
    of_others = description
    if folder.case_tables:
        folder = with_table_patients(folder, {case.name: case.patient for case in folder.cases})
        # Another table may still have the patients that the table of cases lacks.
        lacks_patients = not any(case.patient for case in folder.cases)
        columns = {role: name for role, name in description.columns.items() if role == "patient" and lacks_patients}
        of_others = replace(description, columns=columns)
    others = [path for path in files if path not in folder.case_tables]
    folder, of_table = read_beside_masks(resolve(folder, proposals), others, of_others)
    check_declared_columns(folder, of_others)
    return settle(folder, description, proposals + of_table, grouping_folders(root, folder.cases), files)


def _with_label_table(folder: Folder, description: Description, files: list[Path], declared: list[Proposal]) -> Folder:
    """Settle the patients and splits of a dataset in a standard layout, with the patients of a labels.csv.

    These are used only if they group cases together: mere new names would change the random split, which depends on
    the patients' names.
    """
    known = resolve(folder, declared)
    read = known
    proposals: list[Proposal] = []
    is_chosen = has_table(files) or bool(description.tables)
    has_patient_column = "patient" in description.columns
    if is_chosen and has_patient_column:
        read, proposals = read_beside_masks(known, files, description)
    elif is_chosen or has_patient_column:
        with suppress(RefusedError):  # the table was parsed before, and may be meant only for a classifier
            read, proposals = read_beside_masks(known, files, description)
    of_table = resolve(known, proposals)
    before, after = (len(set(group_cases(each.cases, None))) for each in (known, of_table))
    folder = with_table_patients(folder, {case.name: case.table_patient for case in read.cases})
    folder = replace(folder, suspicions=read.suspicions)
    if read.patients_fault:
        folder = replace(folder, notices=read.notices, patients_fault=read.patients_fault)
    folder = settle(folder, description, declared + proposals if after < before else declared, files=files)
    if Topic.PATIENTS in of_table.sources and not divided_cases(folder.cases):
        folder = replace(folder, patient_tables=tuple(table.path for table in read.tables))
    names_everyone = Topic.PATIENTS in of_table.sources and all(case.patient for case in of_table.cases)
    if names_everyone and after == len(known.cases):
        return with_distinct_patients(folder, of_table.sources[Topic.PATIENTS])
    return folder


def detect_layout(description: Description, files: list[Path], wanted: str) -> Folder | None:
    """Return the cases in `files` by the first layout that fits, such as nnU-Net's or BraTS's; None if none fits.

    `wanted` is the job's `data.format`. Patients and splits are set later.
    """
    listed = None if wanted in RELEASES else find_listed(description, files)
    if listed or wanted in LISTED_FORMATS:
        return listed
    # A dataset.json with channels describes a conversion, which may number the labels differently.
    brats = find_brats(files, wanted, {} if description.channels else description.labels)
    if wanted in RELEASES or (brats and any(case.label for case in brats.cases)):
        return brats
    return find_masks(description, files) or brats


def _detect_with_pairs(root: Path, description: Description, files: list[Path], wanted: str) -> Folder | None:
    """Return the cases of a known layout or, if that finds no labels, those of scans and masks paired by file name.

    Files are paired at once if dataset.json describes their paths, or names the masks and `wanted` is "auto".
    """
    from fedward_imaging.datasets.discovery.pairs import find_pairs  # layouts are imported without image libraries
    from fedward_imaging.datasets.discovery.suggestions import Suggestions, likely_masks

    if description.lists_cases or (description.mask_names and wanted == "auto"):
        return find_pairs(root, description, files)
    if wanted != "auto":
        return detect_layout(description, files, wanted)
    try:
        folder = detect_layout(description, files, wanted)
    except UnnamedMasksError as refused:
        if pairs := find_pairs(root, description, files):
            return pairs
        suggest = Suggestions(description, files).for_unpaired
        raise UndescribedError(refused.cause, suggest, f"{refused.remedy}, or ") from None
    if folder and (folder.format in LISTED_FORMATS or any(case.label or case.masks for case in folder.cases)):
        return folder
    if pairs := find_pairs(root, description, files):
        return pairs
    # Scans that are only named as in BraTS need a description if their masks lie elsewhere.
    return None if folder and folder.format in RELEASES and likely_masks(root, image_files(files)) else folder


def _nothing_found(root: Path, files: list[Path], wanted: str) -> RefusedError:
    from fedward_imaging.datasets.discovery.pairs import no_case_found  # layouts are imported without image libraries

    description = find_description(root, files)
    other = detect_layout(description, files, "auto")
    if wanted != "auto" and other is not None and other.cases:
        cause = f"data.format is {wanted}, but the folder is laid out as {other.format}"
        remedy = "set it to auto"
        return RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, remedy)
    is_listed = "training" in description.document or (description.folder / "imagesTr").is_dir()
    if description.folder / DESCRIPTION in files and not description.channels and (is_listed or not versions(files)):
        return invalid(NEEDED)
    return no_case_found(root, description, files)


def _undrawn(description: Description, labels: Labels) -> tuple[str, ...]:
    spellings = {label_name(name): name for name in labels}
    undrawn = set()
    for name in description.undrawn:
        if label_name(name) not in spellings:
            raise invalid(
                f'lists {name[:64]!r} as "undrawn", which is not a label', 'correct it, or add it to "labels"'
            )
        undrawn.add(name if name in labels else spellings[label_name(name)])
    return tuple(name for name in labels if name in undrawn)


def _stored_twice(folder: Folder, files: list[Path]) -> tuple[SiteFinding, ...]:
    used = {path for case in folder.cases for path in case.files}
    doubles = {path for group in versions(files) if not used.issuperset(group) for path in group}
    return finding_about(
        [case.name for case in folder.cases if not doubles.isdisjoint(case.files)],
        Code.CASES_REPEATED,
        "cases have the same file with two extensions; the declared one is read, or .nii.gz if none is declared",
        "Remove the outdated file.",
    )


def _not_applied(folder: Folder, description: Description) -> tuple[SiteFinding, ...]:
    if folder.format in LISTED_FORMATS:
        return ()
    keys = [key for key in ("numTraining", "numValidation", "file_ending") if description.document.get(key)]
    if description.labels and description.labels != folder.labels:
        keys.append("labels")
    if not keys:
        return ()
    message = f"the folder is read as {folder.format}, without these fields of dataset.json: {', '.join(keys)}"
    remedy = 'Remove them, or give "modality", "labels" and "training" and set data.format to auto.'
    return (SiteFinding.of(Code.FIELDS_NOT_APPLIED, len(keys), message, remedy),)
