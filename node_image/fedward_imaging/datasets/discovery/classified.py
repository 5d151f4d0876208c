"""Find the cases of a dataset for classification: scans with a table of labels, or in one folder for each class."""

from __future__ import annotations

import re
import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.cases import LISTED_FORMATS, PAIRS_FORMAT, Case, Folder, Unused
from fedward_imaging.datasets.description import (
    DESCRIPTION,
    Description,
    DescriptionError,
    find_description,
    read_description,
)
from fedward_imaging.datasets.discovery.class_source import FOLDER_TARGET, from_folders, from_tables
from fedward_imaging.datasets.discovery.layouts import detect_layout, find_cases
from fedward_imaging.datasets.discovery.mask_content import mask_kinds
from fedward_imaging.datasets.discovery.masks import UnnamedMasksError, is_modality, without_numbered_masks
from fedward_imaging.datasets.discovery.pairing import without_masks
from fedward_imaging.datasets.discovery.pairs import declared_cases, have_sizes_of_scans
from fedward_imaging.datasets.discovery.unlabelled import (
    are_perhaps_frames,
    chosen_scans,
    group_scans,
    guess_channels,
    scan_files,
)
from fedward_imaging.datasets.files import count_kinds, walk
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.refusals import (
    ExplainedError,
    OnlyClassesError,
    UndescribedError,
    descriptions_for,
    setting,
)
from fedward_imaging.datasets.splits.proposals import resolve
from fedward_imaging.datasets.splits.sources import declared_proposals, settle
from fedward_imaging.datasets.tables.label_table import TABLE
from fedward_imaging.datasets.tables.other_tables import read_beside_classes
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.table import Table
from fedward_imaging.datasets.tables.table_reading import Reading
from fedward_imaging.datasets.tables.table_search import Candidates, find_tables, has_table
from fedward_imaging.datasets.voxels.colours import with_colours
from fedward_imaging.datasets.words import folder_words, words_of
from fedward_protocol.datasets.channels import channel_name
from fedward_protocol.datasets.classes import ABSENT, PRESENT, Wanted, class_name
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split

TABLE_FORMAT = "table"
FOLDERS_FORMAT = "folders"

TableReader = Callable[[Candidates, RowIndex, Folder, Wanted, Description], Reading | None]

_DOMAIN = re.compile("source|domain|(un)?(labell?ed|annotated|segmented)")
_MIN_IN_UNASKED_FOLDER = 5
"""If the job names no target, folders count as classes only if they hold at least this many scans on average."""


def find_classified(root: Path, targets: Wanted | None = None, layout: str = "auto") -> Folder:
    """Find a folder's scans with their classes, without reading masks. A case may have no class at all.

    Args:
        root: the dataset's folder.
        targets: the classes by target. The default is the targets of dataset.json, or every column that could be a
            target.
        layout: `data.format`.

    Raises:
        RefusedError: as `find_cases`, or LABEL_MISSING or LABEL_CONVENTION if no case has a class of the job.
    """
    return find_with_targets(root, targets, layout, from_tables, has_classes=True)


def find_with_targets(
    root: Path, targets: Wanted | None, layout: str, read: TableReader, *, has_classes: bool
) -> Folder:
    """Find a folder's scans with their patients, their splits and, in `Case.classes`, the values of their targets.

    Args:
        root: the dataset's folder.
        targets: the classes by target. The default is the targets of dataset.json.
        layout: `data.format`.
        read: a function that reads the values from the tables, or returns None if the names of folders give them.
        has_classes: whether the values are classes, which are then spelt as the job spells them.

    Raises:
        RefusedError: as `find_classified`.
    """
    files, unopened = walk(root)
    description = find_description(root, files)
    wanted = targets or dict.fromkeys(description.targets, ())
    candidates = find_tables(root, files, description, list(wanted))
    folder, stored_channels = find_scans_of_any_layout(root, description, files, layout, candidates.tables)
    proposals = declared_proposals(folder, description)
    folder = resolve(folder, proposals)  # a table's rows may name the declared patients
    scans = folder.cases
    extras = with_colours(replace(folder, cases=folder.test_cases, channels=stored_channels)).cases
    grouping: Sequence[str | None] = ()
    index = RowIndex(root, [*scans, *extras])
    reading = read(candidates, index, folder, wanted, description)
    if reading and targets and (findings := reading.findings.keys() - wanted.keys()):
        # The plan names each finding instead of their column, so the check must read what the trainer will.
        wanted = {name: (ABSENT, PRESENT) if name in findings else own for name, own in reading.wanted.items()}
        candidates = find_tables(root, files, description, list(wanted))
        reading = read(candidates, index, folder, wanted, description)
    if reading:
        wanted = reading.wanted
        proposals += reading.proposals
        cases = [case for position, case in enumerate(reading.cases) if position < len(scans) or case.lines]
        folder = replace(reading.record_in(folder), is_table_chosen=candidates.are_chosen)
        folder = replace(folder, cases=tuple(cases))
    else:
        wanted = wanted or {FOLDER_TARGET: ()}
        folder, grouping = from_folders(folder, wanted, description)
    folder, of_columns = read_beside_classes(folder, candidates, wanted, description)
    folder = settle(replace(folder, targets=tuple(wanted)), description, of_columns + proposals, grouping, files)
    cases, notices = _with_wanted_classes(folder, wanted) if has_classes else (list(folder.cases), ())
    return replace(
        folder,
        format=TABLE_FORMAT if reading else FOLDERS_FORMAT,
        cases=tuple(sorted(cases, key=lambda case: case.name)),
        test_cases=tuple(case for case in folder.test_cases if case.split == Split.TEST),
        description=description.folder / DESCRIPTION if description.document else None,
        unopened=unopened,
        notices=folder.notices + notices,
        has_classes=has_classes,
        declared_targets=description.targets,
    )


def find_any(root: Path, layout: str = "auto") -> Folder:
    """Find a dataset's cases for segmentation or, if it has classes instead of masks, for classification.

    Raises:
        RefusedError: no cases are found. If there is a table of classes, the error says what is wrong with it.
    """
    try:
        folder = find_cases(root, layout)
    except RefusedError as refused:
        if refused.reason == Reason.DATASET_FORMAT_UNKNOWN and (classified := _unasked(root, layout, refused)):
            return replace(classified, notices=classified.notices + _unread_mask_notices(classified, refused))
        raise
    if any(case.label or case.masks for case in folder.cases) and not _serves_declared_targets(folder):
        return folder
    return _unasked(root, layout) or folder


def find_segmented(root: Path, layout: str) -> Folder:
    """Find a dataset's cases for segmentation. This is for jobs that name no classification target.

    Raises:
        RefusedError: no cases are found. If the dataset has classes but no masks, the error suggests a target.
    """
    try:
        return find_cases(root, layout)
    except UndescribedError as refused:
        try:
            classified = None if refused.has_masks else _unasked(root, layout, refused)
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


def _unasked(root: Path, layout: str, refusal: RefusedError | None = None) -> Folder | None:
    """Read a dataset for classification although the job names no target; None unless it clearly has classes.

    Args:
        root: the dataset's folder.
        layout: `data.format`.
        refusal: the error that explains why the folder cannot be segmented.
    """
    files, _ = walk(root)
    description = find_description(root, files)
    if description.mask_paths or description.case_tables:
        return None
    is_meant = has_table(files) or bool(description.scan_paths)
    has_masks = refusal.has_masks if isinstance(refusal, UndescribedError) else isinstance(refusal, ExplainedError)
    try:
        folder = find_classified(root, None, layout)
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
    if folder.declared_targets:
        return folder
    return (
        folder
        if _has_evident_classes(folder, has_masks=has_masks) and not _has_class_of_masks(folder, refusal)
        else None
    )


def _is_about_declaration(refused: RefusedError) -> bool:
    """Return whether the fault lies in dataset.json or in a split, and not in the folder's layout."""
    return isinstance(refused, DescriptionError) or refused.reason is Reason.MALFORMED


def _has_class_of_masks(folder: Folder, refusal: RefusedError | None) -> bool:
    """Return whether a folder that was taken for a class really holds the masks of the scans in another folder.

    `refusal` is the error from reading the dataset for segmentation. The result is True only if that error suggests a
    way to pair scans with masks.
    """
    assert folder.root is not None
    cases = [case for case in folder.cases if case.is_labelled]
    masks = {path for kind in mask_kinds(folder.root, [case.files[0] for case in cases]) for path in kind}
    classes = {name for case in cases for name in case.classes.values()}
    of_scans = {name for case in cases if case.files[0] not in masks for name in case.classes.values()}
    is_suspect = bool(of_scans) and of_scans != classes
    return is_suspect and isinstance(refusal, UndescribedError) and any(each.cases for each in refusal.choices)


def _unread_mask_notices(classified: Folder, refusal: RefusedError) -> tuple[SiteFinding, ...]:
    """Warn that a dataset is read for classification only because its masks could not be paired with its scans.

    The warning offers the dataset.json fields with which it would be read for segmentation.
    """
    if not isinstance(refusal, UndescribedError) or not refusal.has_masks or classified.declared_targets:
        return ()
    message = f"the folder is read for classification, without its masks: {refusal.cause}"
    remedy = "To classify, name a target. To segment, put the description that fits into dataset.json:"
    return (SiteFinding.of(Code.FILES_UNUSED, 1, message, remedy, hint=descriptions_for(refusal)),)


def _has_evident_classes(folder: Folder, *, has_masks: bool) -> bool:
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


def _serves_declared_targets(folder: Folder) -> bool:
    """Return whether dataset.json names targets and no labels, while most scans lack a mask or no mask fits."""
    if folder.format != PAIRS_FORMAT or folder.description is None:
        return False
    description = read_description(folder.description)
    if not description.targets or description.labels or description.mask_names:
        return False
    return 2 * sum(case.is_labelled for case in folder.cases) < len(folder.cases) or not have_sizes_of_scans(folder)


def find_scans_of_any_layout(
    root: Path, description: Description, files: list[Path], layout: str, tables: Sequence[Table]
) -> tuple[Folder, tuple[str, ...]]:
    """Find a dataset's scans, without their masks and classes.

    Also return the channel names from before colour images were split into red, green and blue. The test cases that
    dataset.json lists are used only if a table names them.
    """
    if description.lists_cases:
        found = declared_cases(description, files)
        masks = {path: Unused.MASK for case in found.cases for path in case.files}
        cases = tuple(replace(case, label=None, masks={}) for case in found.cases)
        folder = replace(found.as_folder(TABLE_FORMAT, root), cases=cases, unused={**found.unused, **masks})
        return with_colours(folder), folder.channels
    # The layouts for segmentation name cases, channels and patients; their labels do not matter here.
    known = None
    with suppress(UnnamedMasksError):
        known = detect_layout(replace(description, document={"labels": {}} | description.document), files, layout)
    if known and known.format not in LISTED_FORMATS and not any(case.label or case.masks for case in known.cases):
        known = None
    scans = [replace(case, label=None, masks={}) for case in known.cases if case.images] if known else []
    images = without_numbered_masks(scan_files(root, files))
    if known and scans:
        tested = [replace(case, label=None, masks={}, split=Split.TEST) for case in known.test_cases if case.images]
        used = {path for case in (*known.cases, *known.test_cases) for path in case.files}
        others = group_scans([path for path in images if path not in used], known.channels, root)
        folder = Folder(known.format, tuple(scans), known.channels, {}, test_cases=(*tested, *others), root=root)
        folder = replace(folder, unused={path: Unused.MASK for case in known.cases for path in case.files})
    elif images:
        folder = _loose_scans(root, description, images, tables)
    else:
        cause = f"no scan found among {count_kinds(files)}"
        remedy = (
            f"expected 2D images or volumes with a {TABLE}, or in one folder for each class. For DICOM, run `fedward "
            "data import` first"
        )
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, remedy)
    return with_colours(folder), folder.channels


def _loose_scans(root: Path, description: Description, images: Sequence[Path], tables: Sequence[Table]) -> Folder:
    """Group the images of a folder that has no known layout into scans, without the masks among them."""
    # A declared channel may hold a mask, such as the outline of a lesion.
    scans = list(images) if len(description.channels) > 1 else without_masks(root, images)
    masks = dict.fromkeys(set(images).difference(scans), Unused.MASK)
    scans = chosen_scans(root, scans, description)
    named = [cell for table in tables for row in table.rows for cell in row.cells]
    channels = tuple(description.channels.values()) or guess_channels(scans, named)
    cases = group_scans(scans, channels, root)
    notices = finding_about(
        [case.name for case in cases] if not description.channels and are_perhaps_frames(cases) else [],
        Code.CHANNELS_ASSUMED,
        f"numbered images are read as the {len(channels)} channels of one scan, but may be frames or slices",
        'If they are channels, name each under "channel_names" in dataset.json. To make each image a case, add:',
        setting("channel_names", ["image"]),
    )
    return Folder(TABLE_FORMAT, tuple(cases), channels, {}, root=root, notices=notices, unused=masks)


def _with_wanted_classes(folder: Folder, wanted: Wanted) -> tuple[list[Case], tuple[SiteFinding, ...]]:
    """Give each class the spelling that the job lists, or else its commonest spelling, and return warnings too.

    A class that the job does not list is treated as unknown.
    """
    cases = folder.cases
    explained = {name for each in folder.notices if each.code == Code.CLASS_UNKNOWN for name in each.cases}
    spellings = {target: _spellings(cases, target, classes) for target, classes in wanted.items()}
    notices: tuple[SiteFinding, ...] = ()
    for target, known in spellings.items():
        given = [case for case in cases if target in case.classes]
        foreign = [case.name for case in given if class_name(case.classes[target]) not in known]
        if given and len(foreign) == len(given):
            detail = f'no case has one of the job\'s classes of "{target}": {", ".join(wanted[target])}'
            remedy = (
                'use these names at every site, or map the cells of a table to them with "cellValues" in dataset.json'
            )
            raise RefusedError(Reason.LABEL_CONVENTION, detail, remedy)
        message = f'cases have a class of "{target}" that the job does not name, which counts as unknown'
        remedy = (
            'If it is another name for a class of the job, rename it, or map it with "cellValues" in dataset.json. '
            "To train on it, add it to data.targets."
        )
        notices += finding_about(foreign, Code.CLASS_NOT_IN_JOB, message, remedy)
    notices += finding_about(
        [case.name for case in cases if not case.classes and case.name not in explained],
        Code.CLASS_UNKNOWN,
        "scans have no class, and are left out",
        "If their classes are known, add them to the table, or move the scans into the folders of their classes.",
    )
    spelt = []
    for case in cases:
        names = {target: spellings[target].get(class_name(name)) for target, name in case.classes.items()}
        listed = {target: name for target, name in names.items() if name}
        spelt.append(replace(case, classes=listed, has_other_class=len(listed) < len(names)))
    if not any(case.classes for case in spelt):
        cause = f"no scan has a class of {', '.join(wanted)}"
        remedy = "fill in the column, or choose another target"
        if explained:
            cause += ", because a column selects among each patient's scans, and its cells fit none of their paths"
            remedy = 'correct that column, or set it to false under "selectingColumns" in dataset.json'
        raise RefusedError(Reason.LABEL_MISSING, cause, remedy)
    return spelt, notices


def _spellings(cases: Sequence[Case], target: str, classes: Sequence[str]) -> dict[str, str]:
    if classes:
        return {class_name(name): name for name in classes}
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for name in sorted(case.classes[target] for case in cases if target in case.classes):
        counts[class_name(name)][name] += 1
    return {key: count.most_common(1)[0][0] for key, count in counts.items()}
