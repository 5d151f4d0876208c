"""Detect a folder's layout and find its cases. Importing this module needs no image library."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import LISTED_FORMATS, MASKS_FORMAT, Labels
from fedward_imaging.datasets.description import (
    DESCRIPTION,
    NEEDED,
    Description,
    invalid,
)
from fedward_imaging.datasets.discovery.assignment import assign_beside_masks
from fedward_imaging.datasets.discovery.automatic_labels import automatic_label_notices
from fedward_imaging.datasets.discovery.brats import RELEASES, find_brats
from fedward_imaging.datasets.discovery.listed import find_listed
from fedward_imaging.datasets.discovery.masks import UnnamedMasksError, check_masks, find_masks, has_layers
from fedward_imaging.datasets.files import image_files, versions
from fedward_imaging.datasets.refusals import OfferedDescription, UndescribedError
from fedward_imaging.datasets.regions import painting_order, share_values
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.split_files import with_test_scans
from fedward_imaging.datasets.voxels.colours import with_colours
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason, RefusedError


def find_cases(snapshot: Snapshot) -> CaseTable:
    """Find a folder's cases and what their labels mean.

    Raises:
        RefusedError: DATASET_EMPTY, DATASET_UNREADABLE, or DATASET_FORMAT_UNKNOWN with what was found instead.
    """
    # Layouts are imported without image libraries.
    from fedward_imaging.datasets.discovery.healthy_cohorts import without_doubtful_health

    try:
        folder = _labelled(snapshot)
    except UndescribedError as refused:
        refused.narrow(partial(_usable_choices, snapshot))
        raise
    folder = without_doubtful_health(snapshot.root, folder, snapshot.files)
    folder = with_test_scans(folder, snapshot.description)
    return assign_beside_masks(folder)


def _usable_choices(snapshot: Snapshot, choices: Iterable[OfferedDescription]) -> list[OfferedDescription]:
    from fedward_imaging.datasets.discovery.trials import usable_choices  # layouts are imported without image libraries

    others = [path for path in snapshot.files if not ending_of(path.name)]

    def find(fields: Mapping[str, Any], sample: Sequence[Path]) -> CaseTable:
        return _labelled(replace(snapshot, files=[*sample, *others], layout="auto").assuming(fields))

    return usable_choices(choices, find)


def _labelled(snapshot: Snapshot) -> CaseTable:
    """Find a folder's cases, their masks and the meaning of the masks' values. Patients and splits are set later."""
    from fedward_imaging.datasets.legend.resolve import read_legends  # layouts are imported without image libraries

    description = snapshot.description
    files = snapshot.files
    folder = _detect_with_pairs(snapshot)
    if folder is None or not folder.cases:
        raise _nothing_found(snapshot)
    if folder.format == MASKS_FORMAT and not description.channels:
        _refuse_guessed_channels(folder)
    legends = read_legends(description, files, folder.cases, folder.labels, folder.format)
    folder = replace(
        folder,
        cases=tuple(legends.cases),
        labels=legends.labels,
        named_by=legends.named_by or folder.named_by,
        notices=folder.notices + legends.findings,
    )
    class_order = description.class_order if folder.labels == description.labels else ()
    folder = replace(
        folder,
        cases=tuple(sorted(folder.cases, key=lambda case: case.name)),
        undrawn=_undrawn(description, folder.labels),
        label_values=painting_order(folder.labels, class_order),
        declares_order=bool(class_order),
        overlapping=share_values(folder.labels) or any(map(has_layers, folder.cases)),
        notices=folder.notices + _stored_twice(folder, files) + _not_applied(folder, description),
    )
    folder = replace(folder, notices=folder.notices + automatic_label_notices(folder, description))
    folder = check_masks(folder)
    folder = with_colours(folder)
    if description.skips_slices:
        folder = replace(folder, cases=tuple(replace(case, skips_slices=True) for case in folder.cases))
        folder = folder.with_source("slices", "slices without any label are treated as not annotated")
    return folder


def _refuse_guessed_channels(folder: CaseTable) -> None:
    from fedward_imaging.datasets.discovery import rivals  # layouts are imported without image libraries

    if choices := rivals.other_channels(folder):
        raise UndescribedError(rivals.SEVERAL_IMAGES, lambda: choices)


def detect_layout(snapshot: Snapshot, wanted: str) -> CaseTable | None:
    """Return the cases in `files` by the first layout that fits, such as nnU-Net's or BraTS's; None if none fits.

    `wanted` is the job's `data.format`. Patients and splits are set later.
    """
    description = snapshot.description
    listed = None if wanted in RELEASES else find_listed(snapshot)
    if listed or wanted in LISTED_FORMATS:
        return listed
    # A dataset.json with channels describes a conversion, which may number the labels differently.
    brats = find_brats(snapshot, wanted, {} if description.channels else description.labels)
    if wanted in RELEASES or (brats and any(case.label for case in brats.cases)):
        return brats
    return find_masks(snapshot) or brats


def _detect_with_pairs(snapshot: Snapshot) -> CaseTable | None:
    """Return the cases of a known layout or, if that finds no labels, those of scans and masks paired by file name.

    Files are paired at once if dataset.json describes their paths, or names the masks and `wanted` is "auto".
    """
    from fedward_imaging.datasets.discovery.pairs import find_pairs  # layouts are imported without image libraries
    from fedward_imaging.datasets.discovery.suggestions import Suggestions, likely_masks

    root, description, files, wanted = snapshot.root, snapshot.description, snapshot.files, snapshot.layout
    if description.lists_cases or (description.mask_names and wanted == "auto"):
        return find_pairs(snapshot)
    if wanted != "auto":
        return detect_layout(snapshot, wanted)
    try:
        folder = detect_layout(snapshot, wanted)
    except UnnamedMasksError as refused:
        if pairs := find_pairs(snapshot):
            return pairs
        suggest = Suggestions(description, files).for_unpaired
        raise UndescribedError(refused.cause, suggest, f"{refused.remedy}, or ") from None
    if folder and (folder.format in LISTED_FORMATS or any(case.label or case.masks for case in folder.cases)):
        return folder
    if pairs := find_pairs(snapshot):
        return pairs
    # Scans that are only named as in BraTS need a description if their masks lie elsewhere.
    return None if folder and folder.format in RELEASES and likely_masks(root, image_files(files)) else folder


def _nothing_found(snapshot: Snapshot) -> RefusedError:
    from fedward_imaging.datasets.discovery.pairs import no_case_found  # layouts are imported without image libraries

    root, description, files, wanted = snapshot.root, snapshot.description, snapshot.files, snapshot.layout
    other = detect_layout(snapshot, "auto")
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


def _stored_twice(folder: CaseTable, files: Sequence[Path]) -> tuple[SiteFinding, ...]:
    used = {path for case in folder.cases for path in case.files}
    doubles = {path for group in versions(files) if not used.issuperset(group) for path in group}
    return finding_about(
        [case.name for case in folder.cases if not doubles.isdisjoint(case.files)],
        Code.CASES_REPEATED,
        "cases have the same file with two extensions; the declared one is read, or .nii.gz if none is declared",
        "Remove the outdated file.",
    )


def _not_applied(folder: CaseTable, description: Description) -> tuple[SiteFinding, ...]:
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
