"""Find the scan of each mask by their paths, both for reading a folder and for suggesting its description.

A mask and its scan have equal paths apart from the words that mark all masks or all scans, whichever those are:
`images/1.png` and `Ground Truth/1.png`, `1.png` and `1_tumour.png`, `volume-1.nii` and `segmentation-1.nii`.
Where that pairs nothing, a mask belongs to the only scan in its folder, or to the scan with which it shares its words.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable, Unused
from fedward_imaging.datasets.guessing.mask_content import mask_kinds
from fedward_imaging.datasets.parsing.words import Words, path_words, pieces_of, word_set

_MARKS_SIDE = 0.1
"""A word marks a file as a scan if at least this share of the scans' paths has it and no mask's path does.

The same holds for masks. Such words, like "image" or "mask", are ignored when files are paired by name.
"""
_MARKS_SET = 0.02
"""Masks form a separate set, such as those of a second organ, if at least this share has a word that no scan has."""

_MAX_SCANS = 4
"""If more scans than this share a mask's words, these words do not name a case."""

Partners = dict[Path, list[int]]
"""For each mask that fits any scan, the indices of these scans."""

_Name = tuple[Words, Words]
"""The words of a file's folders, and of its own name."""


def find_partners(root: Path, scans: Sequence[Path], masks: Sequence[Path]) -> dict[Path, list[int]]:
    """Return for each mask the indices in `scans` of the scans that its path matches. Other masks are left out."""
    scan_names = [path_words(root, path) for path in scans]
    mask_names = {path: path_words(root, path) for path in masks}
    partners: dict[Path, list[int]] = {}
    for members in _sets(mask_names, _vocabulary(folders + stem for folders, stem in scan_names)):
        found = _match(scan_names, [mask_names[path] for path in members])
        partners |= {path: positions for path, positions in zip(members, found, strict=True) if positions}
    return partners


def loose_readings(root: Path, scans: Sequence[Path], masks: Sequence[Path]) -> tuple[Partners, Partners]:
    """Pair masks that are not named after their scans in two ways: by their folders, and by their words."""
    return _by_folder(scans, masks), _by_words(root, scans, masks)


def only_loose_reading(root: Path, scans: Sequence[Path], masks: Sequence[Path]) -> Partners:
    """Return the one of `loose_readings` that gives every mask a scan of its own, unless the other contradicts it."""
    by_folder, by_words = loose_readings(root, scans, masks)
    if any(found[0] not in by_words.get(mask, found) for mask, found in by_folder.items()):
        return {}

    def is_complete(partners: Partners) -> bool:
        return len({found[0] for found in partners.values() if len(found) == 1}) == len(masks) > 1

    if is_complete(by_folder):
        return by_folder
    return by_words if is_complete(by_words) and not _may_be_other_cases(root, scans, by_words) else {}


def _by_folder(scans: Sequence[Path], masks: Sequence[Path]) -> Partners:
    """Pair each mask with the only scan in the nearest folder around it that has any."""
    below = defaultdict(list)
    for index, scan in enumerate(scans):
        for parent in scan.parents:
            below[parent].append(index)
    nearest = {mask: next((below[each] for each in mask.parents if each in below), []) for mask in masks}
    return {mask: found for mask, found in nearest.items() if len(found) == 1}


def _by_words(root: Path, scans: Sequence[Path], masks: Sequence[Path]) -> Partners:
    """Pair each mask with the scans whose paths have the same words, in any order.

    Only words that occur both in some scan's path and in some mask's path are compared.
    """
    words = {path: word_set(root, path) for path in (*scans, *masks)}
    common = {word for path in scans for word in words[path]} & {word for path in masks for word in words[path]}
    by_words = defaultdict(list)
    for index, scan in enumerate(scans):
        by_words[words[scan] & common].append(index)
    fitting = {mask: by_words[words[mask] & common] for mask in masks if words[mask] & common}
    return {mask: found for mask, found in fitting.items() if 0 < len(found) <= _MAX_SCANS}


def _may_be_other_cases(root: Path, scans: Sequence[Path], partners: Partners) -> bool:
    """Return whether a scan and its mask each have a word that the other lacks, such as another number or side.

    A word that all scans or all masks have, such as T2, does not count.
    """
    pairs = [(word_set(root, scans[found[0]]), word_set(root, mask)) for mask, found in partners.items()]
    of_scans, of_masks = (frozenset.intersection(*side) for side in zip(*pairs, strict=True))
    return any(scan - mask - of_scans and mask - scan - of_masks for scan, mask in pairs)


def without_masks(root: Path, images: Sequence[Path]) -> list[Path]:
    """Return `images` without the files that are really masks.

    A group of similarly named files is left out if their values look like masks, and at least half of them are named
    after one of the other images.
    """
    kinds = mask_kinds(root, images)
    suspects = {path for kind in kinds for path in kind}
    scans = [path for path in images if path not in suspects]
    if not suspects or not scans:
        return list(images)
    masks = sorted(suspects)
    paired = find_partners(root, scans, masks).keys()
    left_out = {path for kind in kinds if 2 * sum(path in paired for path in kind) >= len(kind) for path in kind}
    return [path for path in images if path not in left_out]


def without_other_masks(root: Path, found: CaseTable) -> CaseTable:
    """Remove the cases whose supposed scan is really a mask.

    With the patterns {case}.png for scans and {case}_a.png for masks, a second mask 1_b.png is first taken for a scan.
    """
    scans = [case.files[0] for case in found.cases]
    labelled = {case.files[0] for case in found.cases if case.label or case.masks}
    if len(labelled) == len(scans):
        return found
    masks = set(scans).difference(without_masks(root, scans))
    if not masks.isdisjoint(labelled):  # these scans only look like masks
        return found
    cases = tuple(case for case in found.cases if case.files[0] not in masks)
    return replace(found, cases=cases, unused={**found.unused, **dict.fromkeys(masks, Unused.MASK)})


def _vocabulary(names: Iterable[Words]) -> set[str]:
    return {piece for words in names for word in words for piece in (word, *pieces_of(word))}


def _count_letters(names: Iterable[Words]) -> Counter[str]:
    """Count in how many of the names each run of letters occurs, such as "img" in img001. Numbers are not counted."""
    pieces = ({piece for word in words for piece in pieces_of(word)} for words in names)
    return Counter(piece for each in pieces for piece in each if not piece.isdecimal())


def _sets(masks: dict[Path, _Name], of_scans: set[str]) -> list[list[Path]]:
    """Group the masks by the recurring words in their paths that no scan's path has, such as an organ's name.

    Each group is paired separately, because it may follow its own naming convention.
    """
    names = {path: folders + stem for path, (folders, stem) in masks.items()}
    fewest = max(3, _MARKS_SET * len(masks))
    marks = {piece for piece, count in _count_letters(names.values()).items() if count >= fewest} - of_scans
    sets = defaultdict(list)
    for path, words in names.items():
        sets[frozenset(marks.intersection(_vocabulary([words])))].append(path)
    return list(sets.values())


@dataclass(frozen=True, slots=True)
class _Marks:
    """The words that mark file or folder names as those of scans, or of masks, such as "img" or "seg".

    They occur in many names of one kind and in none of the other. They are removed before names are compared.
    """

    marks: frozenset[str]

    @classmethod
    def of(cls, own: Sequence[Words], other: Sequence[Words]) -> _Marks:
        # A word with a number must be in most names, or it could be a patient's.
        words = Counter(word for each in own for word in set(each))
        marks = {word for word, count in words.items() if count > max(1, len(own) / 2)}
        marks |= {piece for piece, count in _count_letters(own).items() if count >= max(2, _MARKS_SIDE * len(own))}
        return cls(frozenset(marks - _vocabulary(other)))

    def remove(self, words: Words) -> Words:
        pieces = (piece for word in words if word not in self.marks for piece in pieces_of(word))
        return tuple(piece for piece in pieces if piece not in self.marks)


def _match(scans: Sequence[_Name], masks: Sequence[_Name]) -> list[list[int]]:
    """Return for each mask the indices in `scans` of the scans that have the same name.

    They are matched by folders and name, or by name alone if the masks' folders do not mirror the scans'.
    """
    scan_folders, scan_stems = zip(*scans, strict=True)
    mask_folders, mask_stems = zip(*masks, strict=True)
    of_scan_folders, of_scans = _Marks.of(scan_folders, mask_folders), _Marks.of(scan_stems, mask_stems)
    of_mask_folders, of_masks = _Marks.of(mask_folders, scan_folders), _Marks.of(mask_stems, scan_stems)
    by_path = defaultdict(list)
    by_name = defaultdict(list)
    for position, (folders, stem) in enumerate(scans):
        name = of_scans.remove(stem)
        by_path[of_scan_folders.remove(folders), name].append(position)
        by_name[name].append(position)
    known = _vocabulary(scan_stems)
    exact = []
    loose = []
    for folders, stem in masks:
        place = of_mask_folders.remove(folders)
        names = [of_masks.remove(words) for words in _without_suffixes(stem, known)]
        exact.append(next((by_path[place, name] for name in names if (place, name) in by_path), []))
        loose.append(next((by_name[name] for name in names if name and name in by_name), []))
    return exact if 2 * sum(map(bool, exact)) >= len(masks) else loose


def _without_suffixes(stem: Words, of_scans: set[str]) -> Iterator[Words]:
    """Yield the words of a mask's name, and then ever shorter beginnings of it that may be its scan's name.

    The name is cut before each word that is not in `of_scans`, the words of the scans' names. So 1_mask_2 also gives 1.
    """
    yield stem
    for end in range(len(stem) - 1, 0, -1):
        if any(not piece.isdecimal() and piece not in of_scans for piece in pieces_of(stem[end])):
            yield stem[:end]
