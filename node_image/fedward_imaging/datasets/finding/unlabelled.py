"""Find all scans of a dataset for a job that reads no labels, such as self-supervised pretraining."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable, Unused
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.checking.colours import with_colours
from fedward_imaging.datasets.declarations.file_names import is_named_for_exclusions
from fedward_imaging.datasets.finding.any_task import find_any
from fedward_imaging.datasets.finding.assignment import assign_without_labels
from fedward_imaging.datasets.finding.scans import find_scans_of_any_layout
from fedward_imaging.datasets.guessing.mask_content import masks_by_content
from fedward_imaging.datasets.guessing.scan_groups import scan_files
from fedward_imaging.datasets.parsing.words import folders_of
from fedward_imaging.datasets.refusals import UndescribedError
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.patient_sources import join_patients
from fedward_imaging.datasets.tables.given import Given
from fedward_imaging.datasets.tables.table_search import find_tables
from fedward_protocol.findings import Code, finding_about
from fedward_protocol.plan.data import UNLABELLED
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split


def find_unlabelled(whole: Snapshot, ignored: Collection[Path] = ()) -> CaseTable:
    """Find a folder's scans with their patients and splits, whether or not they have masks or classes.

    The scans that dataset.json lists for testing without labels stay unread, as in every job. The `ignored` files
    are treated as absent.

    Raises:
        RefusedError: the folder has no scans, or its dataset.json or its table of labels is invalid.
    """
    snapshot = whole.without(ignored)
    tables = find_tables(snapshot, []).tables
    table, stored_channels = find_scans_of_any_layout(snapshot, "auto", tables)
    # A standard layout omits scans without a mask, such as those that `data import` writes to imagesTs.
    unlisted = tuple(case for case in table.test_cases if case.split != Split.TEST)
    scans = [*table.cases, *with_colours(replace(table, cases=unlisted, channels=stored_channels)).cases]
    table = replace(
        table,
        cases=tuple(replace(case, classes={}, is_blank=False, needs_no_label=True) for case in scans),
        test_cases=tuple(case for case in table.test_cases if case.split == Split.TEST),
        labels={},
        ignores_labels=True,
    )
    if not snapshot.description.lists_cases:
        table = _without_excluded_folders(_without_unpaired_masks(table))
    table = _as_in_check(whole, assign_without_labels(table))
    return replace(
        table,
        format=UNLABELLED,
        cases=tuple(sorted(table.cases, key=lambda case: case.name)),
    )


def _as_in_check(snapshot: Snapshot, table: CaseTable) -> CaseTable:
    """Give each scan the patient and the split that `data check` shows, by which the hospital writes its lists.

    Cases that another source gives one patient stay together, and each name of a patient can still be used to opt out.
    """
    try:
        checked = find_any(replace(snapshot, layout="auto"))
    except RefusedError:
        # Without labels, the hospital checks the folder as unlabelled too.
        return table
    by_file = {path: case for case in checked.cases for path in case.image_files}
    cases = []
    for case in table.cases:
        shown = next((by_file[path] for path in case.image_files if path in by_file), None)
        cases.append(_with_declarations_of(shown, case) if shown else case)
    scans = [*cases, *table.test_cases]
    own = Given.by("the scans without labels", scans, [case.patient for case in table.cases + table.test_cases])
    sources = {topic: checked.sources[topic] for topic in ("patients", "split") if topic in checked.sources}
    sources |= table.sources
    scans, source = join_patients(scans, sources.get("patients", ""), own, len(cases))
    return replace(
        table,
        cases=tuple(scans[: len(cases)]),
        test_cases=tuple(scans[len(cases) :]),
        sources=sources | {"patients": source} if source else sources,
        split_fault=table.split_fault or checked.split_fault,
    )


def _with_declarations_of(shown: Case, case: Case) -> Case:
    aliases = [*case.aliases, *shown.aliases, case.patient]
    if shown.name != case.name:
        case = replace(case, checked_name=shown.name)
        aliases.append(shown.name)
    # A list that names the scan as the check does may fit no case here.
    is_split_as_shown = shown.split in (Split.TEST, Split.VALIDATION) or (
        case.checked_name and shown.split is not Split.UNDECIDED
    )
    return replace(
        case,
        patient=shown.patient or case.patient,
        declared_patient=shown.declared_patient or case.declared_patient,
        table_patient=shown.table_patient or case.table_patient,
        aliases=tuple(dict.fromkeys(filter(None, aliases))),
        split=shown.split if is_split_as_shown else case.split,
    )


def _without_excluded_folders(table: CaseTable) -> CaseTable:
    """Leave out the scans in folders such as withdrawn/, which are named like a list of exclusions or opt-outs."""
    root = table.root
    places = {name for case in table.cases for path in case.image_files for name in folders_of(root, path)}
    excluding = set(filter(is_named_for_exclusions, places))
    kept = []
    left_out = []
    for case in table.cases:
        if any(excluding.intersection(folders_of(root, path)) for path in case.image_files):
            left_out.append(case)
        else:
            kept.append(case)
    if not left_out:
        return table
    remedy = 'rename the folder, or give the paths of all scans with "scanPath" in dataset.json'
    if not kept:
        raise RefusedError(Reason.DATASET_EMPTY, "all scans lie in a folder that is named for excluded scans", remedy)
    notices = finding_about(
        [case.name for case in left_out],
        Code.FILES_UNUSED,
        "scans are left out, because their folder is named for excluded scans",
        f"If they may be used, {remedy}.",
    )
    unused = {**table.unused, **{path: Unused.EXCLUDED for case in left_out for path in case.image_files}}
    return replace(table, cases=tuple(kept), unused=unused, notices=table.notices + notices)


def _without_unpaired_masks(table: CaseTable) -> CaseTable:
    """Leave out the supposed scans whose values show that they are masks, although no scan has their names."""
    single = [case.image_files[0] for case in table.cases if len(case.image_files) == 1]
    masks = masks_by_content(table.root, single)
    scans = tuple(case for case in table.cases if masks.isdisjoint(case.image_files))
    if not (masks and scans):
        return table
    notices = finding_about(
        [case.name for case in table.cases if not masks.isdisjoint(case.image_files)],
        Code.FILES_UNUSED,
        "images are left out, because their values are those of masks",
        'If they are scans, give the paths of all scans with "scanPath" in dataset.json.',
    )
    unused = {**table.unused, **dict.fromkeys(masks, Unused.MASK)}
    return replace(table, cases=scans, unused=unused, notices=table.notices + notices)


def has_no_labels(root: Path) -> bool:
    """Return whether a folder shows no sign of masks or classes. Masks that cannot be paired are such a sign."""
    try:
        snapshot = Snapshot.take(root)
        if any(case.is_labelled for case in find_any(snapshot).cases):
            return False
    except UndescribedError as refused:
        if refused.has_masks:
            return False
    except RefusedError:
        return False
    return not masks_by_content(root, scan_files(root, snapshot.files))
