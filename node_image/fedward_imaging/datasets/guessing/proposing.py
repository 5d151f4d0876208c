"""Propose a description for a folder that has none and is in no standard layout, or say why there is none."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.annotation_files import IMPORT_REMEDY, describe_annotations, describe_unread
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.guessing.pairs import Guess, guess_pairs
from fedward_imaging.datasets.guessing.suggestions import Suggestions, for_tables
from fedward_imaging.datasets.parsing.files import count_kinds
from fedward_imaging.datasets.parsing.words import relative_path
from fedward_imaging.datasets.reading.case_list import list_cases
from fedward_imaging.datasets.reading.case_tables import linking_tables, tabled_cases
from fedward_imaging.datasets.reading.conventions import is_named_mask
from fedward_imaging.datasets.refusals import ExplainedError, OfferedDescription, UndescribedError
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_protocol.reasons import Reason, RefusedError


def guess_description(snapshot: Snapshot) -> Guess | None:
    """Return the only description that fits a folder; None if no mask is named after a scan.

    Raises:
        UndescribedError: several descriptions fit, which the error offers.
    """
    description = snapshot.description
    are_chosen = description.mask_names or description.scan_names
    tables = [] if are_chosen else for_tables(linking_tables(snapshot))
    guess = _beside_tables(snapshot, tables) if tables else guess_pairs(snapshot)
    if guess is None and description.missing_is_empty:
        return _healthy_scans(snapshot)
    return guess


def _beside_tables(snapshot: Snapshot, tables: list[OfferedDescription]) -> Guess:
    """Pair scans and masks by their names, unless one of the `tables` that link them could mean something else."""
    guess = None
    with suppress(UndescribedError):  # the tables may settle it
        guess = guess_pairs(snapshot)
    by_name = list_cases(snapshot, guess.description, guess.description.listed).cases if guess else ()
    by_table = []
    offers = []
    for table in tables:
        try:
            by_table.append(tabled_cases(snapshot.assuming(table.fields)).cases)
        except RefusedError:  # reported once the table is declared
            offers.append(table)
        else:
            offers.append(replace(table, cases=len(by_table[-1])))
    if guess and (not by_table or any(_links(cases) <= _links(by_name) for cases in by_table)):
        return guess

    def suggest() -> Iterator[OfferedDescription]:
        yield from offers
        if labelled := [case for case in by_name if case.is_labelled]:
            yield from Suggestions(snapshot).for_cases("the masks that are named after the scans", labelled)

    raise UndescribedError("a table seems to give each scan its mask", suggest)


def _links(cases: Sequence[Case]) -> set[tuple[Path, Path]]:
    return {(scan, path) for case in cases for scan in case.image_files for path in case.files if path != scan}


def _healthy_scans(snapshot: Snapshot) -> Guess | None:
    """Describe a single folder of images as scans without masks; None if some of its files may be annotations."""
    base = snapshot.description.folder
    images = snapshot.images
    if len({path.parent for path in images}) != 1 or not images[0].is_relative_to(base):
        return None
    if any(is_named_mask(snapshot.root, path) for path in images) or describe_annotations(snapshot.files):
        return None
    scans = relative_path(base, images[0].with_name("{case}.*"))
    return Guess(snapshot.assuming({"scanPath": scans, "maskPath": "masks/{case}.*"}).description)


def no_case_found(snapshot: Snapshot) -> RefusedError:
    """Return the error for a folder in no known layout. If it has images, the error suggests dataset.json fields."""
    files = snapshot.files
    cause = f"no scan with a matching mask was found among {count_kinds(files)}"
    advice = (
        "give the folder that holds both, as images/CASE.png and masks/CASE.png, or one with a dataset.json. "
        "For DICOM, run `fedward data import` first. For a program that reads its own data, set format: files, "
        "and for one that needs no labels, format: unlabelled"
    )
    images = snapshot.images
    has_masks = any(is_named_mask(snapshot.root, path) for path in images)
    if annotations := describe_annotations(files):
        if has_masks:
            return UndescribedError(annotations, Suggestions(snapshot).for_unpaired, f"{IMPORT_REMEDY}, or ")
        return ExplainedError(Reason.DATASET_FORMAT_UNKNOWN, annotations, annotations, IMPORT_REMEDY)
    if not has_masks and (unread := describe_unread(files)):
        return unread
    if not images:
        return RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, advice)
    if has_masks:
        advice = "give each mask the file name of its scan, or "
    elif snapshot.description.missing_is_empty:
        advice = (
            "if nobody has a finding, no mask shows which files are the scans, so give their paths in dataset.json, "
            'as in {"scanPath": "{case}/ct.nii.gz", "maskPath": "{case}/mask.nii.gz"}. The masks need not exist. '
            "If the masks are in this folder, "
        )
    else:
        advice += '. If nobody has a finding, set "missingMasks": "empty" in dataset.json'
        advice += ". To classify, give the table's column of classes with --target. If the masks are in this folder, "
    return UndescribedError(cause, Suggestions(snapshot).for_unpaired, advice, has_masks=has_masks)
