"""Find cases that are a scan and a mask named after it, in a folder of their own or with a suffix."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import Path

from fedward_imaging.datasets.cases import IGNORE, TEST, Case, Folder, Labels, Notice, Unused, Volume, notice_about
from fedward_imaging.datasets.description import VALIDATION_KEYS, Description, invalid
from fedward_imaging.datasets.discovery.mask_content import content_of, evenly, kinds_of, mask_kinds
from fedward_imaging.datasets.discovery.masks import is_label_file
from fedward_imaging.datasets.discovery.pairing import find_partners
from fedward_imaging.datasets.discovery.unlabelled import (
    chosen_scans,
    group_scans,
    guess_channels,
    named_path,
    scan_files,
)
from fedward_imaging.datasets.files import without_unpacked
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.refusals import competing, setting
from fedward_imaging.datasets.splits.patient_folders import patient_level, with_folder_patients
from fedward_imaging.datasets.splits.patients import shared_folder_notices, with_common_patients
from fedward_imaging.datasets.splits.split_files import with_folder_sides, with_open_validation
from fedward_imaging.datasets.splits.split_names import folder_side
from fedward_imaging.datasets.tables.label_table import NoScanNamedError
from fedward_imaging.datasets.tables.other_tables import (
    check_declared_columns,
    with_lost_columns,
    with_unread_lists,
    with_unread_table,
)
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.table import Table
from fedward_imaging.datasets.tables.table_reading import read_rows
from fedward_imaging.datasets.tables.table_search import are_sides, find_tables, table_side
from fedward_imaging.datasets.words import folders_of, mentions, path_words, words_of
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.reasons import Reason, RefusedError

PAIRS_FORMAT = "pairs"

_FEW_PAIRS = 3
_NO_MASK = (Reason.LABEL_MISSING, "a scan has no mask; add one that is named like the others, or remove the scan")


@dataclass(frozen=True, slots=True)
class _Pairing:
    """Scans, and for each mask the positions of those that fit it."""

    channels: tuple[str, ...]
    scans: Sequence[Case]
    partners: Mapping[Path, Sequence[int]]

    @property
    def score(self) -> tuple[int, int]:
        return sum(len(found) == 1 for found in self.partners.values()), len(self.partners)


def find_pairs(root: Path, description: Description, files: Sequence[Path]) -> Folder | None:
    """Return the scans with their masks; None if no mask is named after a scan.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if a scan has several masks, or a mask several scans.
    """
    images = without_unpacked([path for path in files if ending_of(path.name)])
    every_mask = _all_masks(root, images, description)
    masks = _chosen_masks(root, [path for path in images if path in every_mask], description)
    scans = chosen_scans(root, [path for path in images if path not in every_mask], description)
    if not masks or not scans:
        return None
    pairing = _best_pairing(root, scans, masks, description)
    if not pairing.partners:
        return None
    drawn = _masks_by_scan(root, pairing)
    if not any(description.mask_names):
        _check_one_mask_each(root, pairing.scans, drawn)
    labelled = _beside_labelled(root, pairing.scans, drawn)
    cases = [_case(root, pairing.scans[index], drawn.get(index, []), description) for index in sorted(labelled)]
    others = [scan for index, scan in enumerate(pairing.scans) if index not in labelled]
    tests = [scan for scan in others if folder_side(folders_of(root, scan.files[0])) == TEST]
    labels = _labels(description)
    notices = _unused_notices(root, others, tests, [path for path in masks if path not in pairing.partners])
    folder = Folder(PAIRS_FORMAT, tuple(cases), pairing.channels, labels, root=root, notices=notices)
    folder = replace(folder, unused={path: Unused.TEST for scan in tests for path in scan.files})
    if level := patient_level(root, folder.cases):
        folder = with_folder_patients(folder, root, level)
    folder = _with_table(with_folder_sides(folder, root), root, files, description)
    check_declared_columns(folder, description)
    are_declared = description.patient_level or description.patient_pattern or description.patients
    is_warned = any(each.code == NoticeCode.SAME_PATIENT_SUSPECTED for each in folder.notices)
    if not (are_declared or is_warned or "patients" in folder.columns):
        folder = replace(folder, notices=folder.notices + shared_folder_notices(description.folder, folder.cases))
    return folder if description.document.keys() & {"training", *VALIDATION_KEYS} else with_unread_lists(folder, files)


def have_sizes_of_scans(folder: Folder) -> bool:
    """Return whether the masks of a few cases are as large as their scans."""
    drawn = [(case.files[0], case.label.path) for case in folder.cases if case.label]
    contents = [(content_of(scan), content_of(mask)) for scan, mask in evenly(drawn, _FEW_PAIRS)]
    return any(scan and mask and sorted(scan.shape) == sorted(mask.shape) for scan, mask in contents)


def _with_table(folder: Folder, root: Path, files: Sequence[Path], description: Description) -> Folder:
    """Take patients and sides from the first table that names most scans. Any other may serve another purpose."""
    index = RowIndex(root, folder.cases)
    ignored = () if description.tables or description.columns else (RefusedError,)
    choices: list[Sequence[Table]] = []
    warned = folder
    with suppress(*ignored):
        candidates = find_tables(root, files, description, [])
        for fault in candidates.faults:
            warned = with_lost_columns(warned, fault.columns, fault)
        choices = [candidates.tables] if candidates.are_chosen else [[table] for table in candidates.tables]
        sided = [table for table in candidates.tables if table_side(root, table.path)]
        if not candidates.are_chosen and len(sided) > 1 and are_sides(root, [table.path for table in sided]):
            choices.insert(0, sided)
    for tables in choices:
        try:
            reading = read_rows(tables, index, {}, description)
        except (NoScanNamedError, *ignored) as refused:
            if warned is folder:
                warned = with_unread_table(folder, tables[0], index, refused)
            continue
        names_most = 2 * sum(bool(case.lines) for case in reading.cases) > len(folder.cases)
        if names_most and (reading.sources or reading.notices):
            cases = with_common_patients(with_open_validation(reading.cases), folder.cases)
            return replace(reading.record_in(folder if "patients" in reading.sources else warned), cases=tuple(cases))
    return warned


def _all_masks(root: Path, images: Sequence[Path], description: Description) -> set[Path]:
    """Return the files that hold masks or are named so. What dataset.json names is one whatever it holds."""
    masks = {path for kind in mask_kinds(root, images) for path in kind} | set(filter(is_label_file, images))
    for text in _texts(description):
        if not any(mentions(root, path, text) for path in masks):
            masks |= {path for path in images if mentions(root, path, text)}
    return masks or set(images) - set(scan_files(root, images))


def _texts(description: Description) -> list[str]:
    return [text for texts in description.mask_names.values() for text in texts]


def _chosen_masks(root: Path, masks: list[Path], description: Description) -> list[Path]:
    texts = _texts(description)
    if not all(any(mentions(root, path, text) for path in masks) for text in texts):
        raise invalid('has "maskNames" that are in the path of no image; give words of the masks\' folder or names')
    return [path for path in masks if not texts or any(mentions(root, path, text) for text in texts)]


def _best_pairing(root: Path, scans: Sequence[Path], masks: Sequence[Path], description: Description) -> _Pairing:
    """The masks show whether CASE_0000 and CASE_0001 are the channels of one scan, or two scans."""
    declared = tuple(description.channels.values())
    pairings = []
    for channels in [declared] if declared else dict.fromkeys([guess_channels(scans), ("image",)]):
        cases = [case for case in group_scans(scans, channels) if case.images]
        files = tuple(case.files[0] for case in cases)
        spellings = dict.fromkeys([tuple(named_path(path, channels) for path in files), files])
        pairings += [_Pairing(channels, cases, find_partners(root, each, masks) if each else {}) for each in spellings]
    return max(pairings, key=lambda pairing: pairing.score)


def _masks_by_scan(root: Path, pairing: _Pairing) -> dict[int, list[Path]]:
    drawn = defaultdict(list)
    for mask, found in sorted(pairing.partners.items()):
        if len(found) > 1:
            rivals = _telling_words(root, [pairing.scans[index].files[0] for index in found], mask)
            raise competing("a mask is named after several scans", [setting("scanNames", text) for text in rivals])
        drawn[found[0]].append(mask)
    return drawn


def _check_one_mask_each(root: Path, scans: Sequence[Case], drawn: Mapping[int, Sequence[Path]]) -> None:
    """Refuse several masks, which may be organs or observers, unless a few scans have a numbered further lesion."""
    several = {index: masks for index, masks in drawn.items() if len(masks) > 1}
    are_few = 2 * len(several) <= len(drawn)
    for index, masks in sorted(several.items(), key=lambda item: -len(item[1])):
        first, *others = sorted((words_of(stem_of(path.name)) for path in masks), key=len)
        are_numbered = all(words[:-1] == first and words[-1].isdecimal() for words in others)
        if not (are_few and are_numbered):
            texts = _telling_words(root, masks, scans[index].files[0])
            choices = [*texts[:4], {text: text for text in texts}]
            cause = "scans have several masks, which may be those of several labels or of several observers"
            raise competing(cause, [setting("maskNames", choice) for choice in choices])


def _telling_words(root: Path, rivals: Sequence[Path], partner: Path) -> list[str]:
    """Return for each of several files the first words of its path that not all of them have."""

    def words(path: Path) -> tuple[str, ...]:
        return (*path_words(root, path)[0], *words_of(path.name))

    shared = set.intersection(*(set(words(path)) for path in rivals))
    usual = shared.union(*path_words(root, partner))
    texts = []
    for path in rivals:
        own = words(path)
        distinctive = set(own) - usual or set(own) - shared
        telling = next((list(run) for is_telling, run in groupby(own, distinctive.__contains__) if is_telling), [])
        if len(telling) == 1 and telling[0].isdecimal() and own.index(telling[0]):
            telling.insert(0, own[own.index(telling[0]) - 1])
        texts.append(" ".join(telling or own[-2:]))
    return list(dict.fromkeys(texts))


def _beside_labelled(root: Path, scans: Sequence[Case], drawn: Mapping[int, Sequence[Path]]) -> set[int]:
    """Return the scans that have a mask, and those that lack one although they are named like these."""
    positions = {scan.files[0]: index for index, scan in enumerate(scans)}
    kinds = [[positions[path] for path in kind] for kind in kinds_of(root, list(positions))]
    return {index for kind in kinds if not drawn.keys().isdisjoint(kind) for index in kind}


def _case(root: Path, scan: Case, masks: Sequence[Path], description: Description) -> Case:
    def volume(paths: Sequence[Path]) -> Volume:
        first, *further = sorted(paths, key=lambda path: len(path.name))
        return Volume(first, further=tuple(further))

    if not masks:
        return replace(scan, fault=scan.fault or _NO_MASK)
    if not any(description.mask_names):
        return replace(scan, label=volume(masks))
    by_label = {
        label: [path for path in masks if any(mentions(root, path, text) for text in texts)]
        for label, texts in description.mask_names.items()
    }
    return replace(scan, masks={label: volume(paths) for label, paths in by_label.items() if paths})


def _labels(description: Description) -> Labels:
    """Return the declared labels. If there are none, `with_legend` finds those of the label maps."""
    names = [IGNORE if label_name(name) == IGNORE else name for name in description.mask_names if name]
    return description.labels or {name: frozenset({value}) for value, name in enumerate(names, 1)}


def _unused_notices(
    root: Path, scans: Sequence[Case], tests: Sequence[Case], masks: Sequence[Path]
) -> tuple[Notice, ...]:
    tested = {scan.name for scan in tests}
    without_mask = notice_about(
        [scan.name for scan in scans if scan.name not in tested],
        NoticeCode.FILES_UNUSED,
        "images have no mask, nor has any that is named like them, so they are left out",
        "If they are labelled, name their masks after them.",
    )
    without_scan = notice_about(
        [path.relative_to(root).as_posix() for path in masks],
        NoticeCode.FILES_UNUSED,
        "masks are named after no scan",
        "Add their scans, or correct their names.",
    )
    return without_mask + without_scan
