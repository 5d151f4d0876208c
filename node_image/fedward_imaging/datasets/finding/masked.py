"""Find the cases of a segmentation dataset: the files of each, and what the masks mean."""

from __future__ import annotations

from dataclasses import replace

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import LISTED_FORMATS, MASKS_FORMAT, Labels
from fedward_imaging.datasets.checking.colours import with_colours
from fedward_imaging.datasets.description import DESCRIPTION, NEEDED, Description, invalid
from fedward_imaging.datasets.finding.assignment import assign_beside_masks
from fedward_imaging.datasets.finding.described_pairs import read_pairs
from fedward_imaging.datasets.finding.healthy_cohorts import without_doubtful_health
from fedward_imaging.datasets.guessing import rivals
from fedward_imaging.datasets.guessing.proposing import guess_description, no_case_found
from fedward_imaging.datasets.guessing.suggestions import Suggestions, likely_masks
from fedward_imaging.datasets.legend.resolve import read_legends
from fedward_imaging.datasets.parsing.files import versions
from fedward_imaging.datasets.reading.automatic_labels import automatic_label_notices
from fedward_imaging.datasets.reading.brats import with_release
from fedward_imaging.datasets.reading.conventions import is_named_mask
from fedward_imaging.datasets.reading.layouts import find_layout
from fedward_imaging.datasets.reading.named_masks import UnnamedMasksError, check_masks, has_layers
from fedward_imaging.datasets.refusals import ExplainedError, UndescribedError
from fedward_imaging.datasets.regions import RELEASES, painting_order, share_values
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.listed_test_scans import with_test_scans
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason, RefusedError


def find_cases(snapshot: Snapshot) -> CaseTable:
    """Return a folder's scans with their masks, labels, patients and declared splits."""
    table = with_test_scans(_find_masked(snapshot))
    return with_release(assign_beside_masks(table))


def _find_masked(snapshot: Snapshot) -> CaseTable:
    """Return a folder's scans with their masks and labels. Their patients and splits are decided later.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN with what was found instead, or LABEL_MISSING.
    """
    return without_doubtful_health(_with_labels(_find_files(snapshot)))


def _find_files(snapshot: Snapshot) -> CaseTable:
    """Follow dataset.json if it locates the files, else a standard layout, else the only guess that fits."""
    description = snapshot.description
    table: CaseTable | None
    if description.lists_cases:
        table = read_pairs(snapshot)
    elif snapshot.layout != "auto":
        table = find_layout(snapshot, snapshot.layout)
    elif description.mask_names:
        table = _guessed(snapshot)
    else:
        table = _standard_or_guessed(snapshot)
    if table is None or not table.cases:
        raise _nothing_found(snapshot)
    if table.format == MASKS_FORMAT and not description.channels and (choices := rivals.other_channels(table)):
        raise UndescribedError(rivals.SEVERAL_IMAGES, lambda: choices)
    return table


def _standard_or_guessed(snapshot: Snapshot) -> CaseTable | None:
    try:
        standard = find_layout(snapshot, "auto")
    except UnnamedMasksError as refused:
        if guessed := _guessed(snapshot):
            return guessed
        raise UndescribedError(refused.cause, Suggestions(snapshot).for_unpaired, f"{refused.remedy}, or ") from None
    if standard and (standard.format in LISTED_FORMATS or any(case.label or case.masks for case in standard.cases)):
        return standard
    if guessed := _guessed(snapshot):
        return guessed
    if standard and standard.format in RELEASES and likely_masks(snapshot.root, snapshot.images):
        # Scans that are only named as in BraTS need a description if their masks lie elsewhere.
        return None
    return standard


def _guessed(snapshot: Snapshot) -> CaseTable | None:
    guess = guess_description(snapshot)
    return read_pairs(snapshot, guess) if guess else None


def _nothing_found(snapshot: Snapshot) -> RefusedError:
    description = snapshot.description
    other = find_layout(snapshot, "auto")
    if snapshot.layout != "auto" and other is not None and other.cases:
        cause = f"data.format is {snapshot.layout}, but the folder is laid out as {other.format}"
        return RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, "set it to auto")
    if empty := _empty_scan_folder(snapshot):
        cause = f"the folder {empty}/ is empty"
        remedy = "copy the scans into it, or check that their volume is mounted. For DICOM, run `fedward data import`"
        return ExplainedError(Reason.DATASET_FORMAT_UNKNOWN, cause, cause, remedy)
    is_listed = "training" in description.document or (description.folder / "imagesTr").is_dir()
    has_description = description.folder / DESCRIPTION in snapshot.files
    if has_description and not description.channels and (is_listed or not snapshot.images):
        return invalid(NEEDED)
    return no_case_found(snapshot)


def _empty_scan_folder(snapshot: Snapshot) -> str | None:
    """Return the name of the usual folder of scans if it has no file, and no scan lies elsewhere."""
    if snapshot.unopened or not all(is_named_mask(snapshot.root, path) for path in snapshot.images):
        return None
    for name in ("images", "imagesTr"):
        folder = snapshot.description.folder / name
        if folder.is_dir() and not any(path.is_relative_to(folder) for path in snapshot.files):
            return name
    return None


def _with_labels(table: CaseTable) -> CaseTable:
    """Add what the values of the masks mean, and mark the cases that lack the mask of a label."""
    description = table.description
    legends = read_legends(description, table.snapshot.files, table.cases, table.labels, table.format)
    labels = legends.labels
    class_order = description.class_order if labels == description.labels else ()
    cases = sorted(legends.cases, key=lambda case: case.name)
    sources = dict(table.sources)
    if description.skips_slices:
        cases = [replace(case, skips_slices=True) for case in cases]
        sources["slices"] = "slices without any label are treated as not annotated"
    findings = (
        *table.notices,
        *legends.findings,
        *_stored_twice(table),
        *_not_applied(table, labels),
        *automatic_label_notices(cases, description),
    )
    table = replace(
        table,
        cases=tuple(cases),
        labels=labels,
        named_by=legends.named_by or table.named_by,
        undrawn=_undrawn(description, labels),
        label_values=painting_order(labels, class_order),
        declares_order=bool(class_order),
        overlapping=share_values(labels) or any(map(has_layers, cases)),
        sources=sources,
        notices=findings,
    )
    return with_colours(check_masks(table))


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


def _stored_twice(table: CaseTable) -> tuple[SiteFinding, ...]:
    used = {path for case in table.cases for path in case.files}
    doubles = {path for group in versions(table.snapshot.files) if not used.issuperset(group) for path in group}
    return finding_about(
        [case.name for case in table.cases if not doubles.isdisjoint(case.files)],
        Code.CASES_REPEATED,
        "cases have the same file with two extensions; the declared one is read, or .nii.gz if none is declared",
        "Remove the outdated file.",
    )


def _not_applied(table: CaseTable, labels: Labels) -> tuple[SiteFinding, ...]:
    description = table.description
    if table.format in LISTED_FORMATS:
        return ()
    # Beside a table of cases, these may remain for nnU-Net and MONAI.
    of_lists = () if description.case_tables else ("numTraining", "numValidation", "file_ending")
    keys = [key for key in of_lists if description.document.get(key)]
    if description.labels and description.labels != labels:
        keys.append("labels")
    if not keys:
        return ()
    message = f"the folder is read as {table.format}, without these fields of dataset.json: {', '.join(keys)}"
    remedy = 'Remove them, or give "modality", "labels" and "training" and set data.format to auto.'
    return (SiteFinding.of(Code.FIELDS_NOT_APPLIED, len(keys), message, remedy),)
