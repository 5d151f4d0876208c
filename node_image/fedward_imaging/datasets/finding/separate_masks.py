"""Find the masks of new scans in a folder of their own.

A dataset.json that locates the masks decides first. Otherwise a mask that has the very name of a scan belongs to it,
which also holds for a single scan, a DICOM series and a predicted mask. All others are paired as in a dataset.
"""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import DESCRIPTION, Description, read_description
from fedward_imaging.datasets.finding.masked import find_cases
from fedward_imaging.datasets.guessing.pairs import pair_known_masks
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.files import image_files
from fedward_imaging.datasets.reading.case_list import mask_files, with_mask_files
from fedward_imaging.datasets.reading.conventions import is_named_scan
from fedward_imaging.datasets.reading.named_masks import MASK_FOLDERS, is_label_file, without_label_word
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_protocol.datasets.unopened import is_present


def declared_dataset(root: Path, scans: Sequence[Case]) -> CaseTable | None:
    """Return the dataset above the masks' folder `root`, if its dataset.json gives these scans their masks there."""
    path = root.parent / DESCRIPTION
    are_inside = all(file.is_relative_to(root.parent) for scan in scans for file in scan.image_files)
    if not (are_inside and is_present(path)):
        return None
    description = read_description(path)
    if not (description.lists_cases or description.mask_names):
        return None
    dataset = find_cases(Snapshot.take(root.parent))
    masks = [mask for case in dataset.cases for _, mask in mask_files(case)]
    if not all(mask.is_relative_to(root) for mask in masks):
        # The user has chosen other masks than the dataset's, such as those of a second reader.
        return None
    listed = {file for case in dataset.cases for file in case.image_files}
    return dataset if all(listed.issuperset(scan.image_files) for scan in scans) else None


def pair_separate_masks(
    root: Path, masks: Sequence[Path], scans: Sequence[Case], series: Mapping[str, str], *, are_predicted: bool = False
) -> list[Case]:
    """Return each scan that has a mask, with that mask. A scan with rival masks occurs once for each.

    Args:
        root: The folder of the masks.
        masks: All masks below it.
        scans: The scans to find masks for.
        series: The name of each DICOM scan's folder, by the scan's name. The names of its files do not count, because
            a slice is often named like another patient's mask.
        are_predicted: A segmentation has named each mask after its scan, so a similar name means another scan.
    """
    exact = _by_exact_name(root, masks, scans, series)
    taken = {mask for own in exact for mask in own}
    in_files = [scan for scan in scans if scan.name not in series and scan.images]
    discovered = {} if are_predicted else _as_in_a_dataset(root, masks, in_files)
    if any(not taken.issuperset(own) for own in discovered.values()):
        # The masks of a training set are often numbered like new scans.
        taken |= _of_scans_beside(root, masks, scans)
    paired = []
    for scan, named in zip(scans, exact, strict=True):
        similar = {mask for file in scan.image_files for mask in discovered.get(file, ())}
        further = sorted(mask for mask in similar - taken if has_folders_of(scan, mask.relative_to(root)))
        if further and similar.issuperset(named):
            # As in training, 1_mask and 1_mask_2 are joined.
            paired.append(with_mask_files(scan, [("", mask) for mask in (*named, *further)]))
        else:
            paired += (with_mask_files(scan, [("", mask)]) for mask in named)
    return paired


def _of_scans_beside(root: Path, masks: Sequence[Path], scans: Sequence[Case]) -> set[Path]:
    """Return the masks that have the very name of another scan in a folder such as images/ beside their own."""
    given = {stem_of(file.name) for scan in scans for file in scan.image_files}
    names: set[str] = set()
    with suppress(OSError):
        for folder in root.parent.iterdir():
            if folder != root and is_named_scan(root.parent, folder):
                names.update(stem_of(file.name) for file in image_files(sorted(folder.glob("[!.]*"))))
    others = names - given
    return {mask for mask in masks if names_of_mask(mask.relative_to(root)) & others}


def _by_exact_name(
    root: Path, masks: Sequence[Path], scans: Sequence[Case], series: Mapping[str, str]
) -> list[list[Path]]:
    """Return for each scan the masks that have its name, or the name of its file if no other scan has that."""
    by_name = defaultdict(list)
    for mask in masks:
        for name in names_of_mask(mask.relative_to(root)):
            by_name[name].append(mask)
    short_names = [series[scan.name] if scan.name in series else stem_of(scan.files[0].name) for scan in scans]
    counts = Counter(short_names)
    found = []
    for scan, short_name in zip(scans, short_names, strict=True):
        own = by_name[scan.name]
        if not own and counts[short_name] == 1:
            own = by_name[short_name]
        found.append([mask for mask in own if has_folders_of(scan, mask.relative_to(root))])
    return found


def _as_in_a_dataset(root: Path, masks: Sequence[Path], scans: Sequence[Case]) -> dict[Path, list[Path]]:
    """Return the masks of each image file, as the data check pairs them."""
    if not scans:
        return {}
    files = {file for scan in scans for file in scan.image_files}
    # The neighbours count too, so that a scan gets the same mask alone as with its whole folder.
    folders = {file.parent for file in files}
    subfolders = {mask.parent.name for mask in masks if mask.parent != root}
    for parent in {folder.parent for folder in folders if folder.name in subfolders}:
        # Where each patient has a folder, the neighbours are in those of the other patients.
        folders.update(parent / name for name in subfolders)
    for folder in folders:
        with suppress(OSError):
            neighbours = image_files(sorted(folder.glob("[!.]*")))
            files.update(file for file in neighbours if not (is_label_file(file) or file.is_relative_to(root)))
    common = Path(os.path.commonpath([root, *folders]))
    fullest = max(scans, key=lambda scan: len(scan.image_files))
    channels = dict(enumerate(fullest.images)) if len(fullest.image_files) > 1 else {}
    found = defaultdict(list)
    for scan, mask in pair_known_masks(common, sorted(files), masks, Description(common, channels=channels)):
        for file in scan.image_files:
            found[file].append(mask)
    return dict(found)


def loose_pairs(root: Path, cases: Sequence[Case]) -> list[tuple[Path, Path]]:
    """Return each scan's file and its mask below `root`, if only a part of their names agrees."""
    pairs = []
    for case in cases:
        if case.label is None:
            continue
        scan = case.image_files[0]
        if names_of_mask(case.label.path.relative_to(root)).isdisjoint((case.name, stem_of(scan.name))):
            pairs.append((scan, case.label.path))
    return pairs


def names_of_mask(path: Path) -> set[str]:
    """Return the names that a mask's scan may have. `path` is relative to the folder of the masks."""
    stems = {stem_of(path.name), stem_of("_".join(path.parts))}
    return stems | set(map(without_label_word, stems))


def has_folders_of(scan: Case, mask: Path) -> bool:
    """Return whether a scan's path has the folders of a mask's relative path, which may name a patient and a visit.

    They must come in the same order, as folders or at the start of the file's name.
    """
    named = [part for part in mask.parent.parts if part.lower() not in (*MASK_FOLDERS, "labelstr", "labelsts")]
    for path in scan.image_files:
        remaining = iter(path.absolute().parts)
        if all(part in remaining for part in named) or f"{stem_of(path.name)}_".startswith("_".join([*named, ""])):
            return True
    return not named
