"""Detect that a guessed pairing of scans and masks is ambiguous, in which case the guess is refused.

A pairing is ambiguous if unused images fit its masks too, if it merges several masks of one scan, or if similar scans
get masks of different kinds, such as final/ and original/.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.guessing.suggestions import Link
from fedward_imaging.datasets.parsing.split_names import folder_split, split_of_text
from fedward_imaging.datasets.parsing.words import Words, folders_of, path_words, pieces_of, word_set
from fedward_imaging.datasets.reading.conventions import is_named_scan, mentions_masks
from fedward_imaging.datasets.reading.named_masks import is_modality
from fedward_imaging.datasets.refusals import OfferedDescription
from fedward_imaging.datasets.splits.patient_folders import are_named_patients, are_parts
from fedward_imaging.io.formats import ending_of
from fedward_imaging.io.reading import read_grid
from fedward_imaging.samples import evenly

SEVERAL_SCANS = "a mask is named after several scans"
SEVERAL_IMAGES = "cases have several images beside their masks, so some may be overlays or predictions"
SEVERAL_MASKS = "scans have several masks, which may be those of several labels, observers or objects"
MIXED_MASKS = "the masks differ in folders or words that their scans lack, so some may be drafts or show another label"

_MAX_KINDS = 8
"""With more kinds of masks than this, the kinds are probably patients or dates."""
_SAMPLE = 3


def other_scans(
    root: Path, links: Sequence[Link], left_out: Sequence[Path], pair: Callable[[Sequence[Path]], list[Link]]
) -> list[list[Link]]:
    """Find groups of unused images that could also be the scans of most masks, and return each group's pairs.

    Args:
        root: the dataset's folder.
        links: the guessed pairs of a scan and a mask.
        left_out: the images that are in none of these pairs.
        pair: a function that pairs the given images with the same masks.
    """
    if not left_out or are_named_scans(root, links):
        return []
    chosen = {mask: scan.files[0] for scan, mask in links}
    rivals = []
    for images in _alike(root, left_out, links):
        found = [(scan, mask) for scan, mask in pair(images) if mask in chosen]
        competing = {mask for scan, mask in found if _competes(root, scan.files[0], chosen[mask], mask)}
        if 2 * len(competing) > len(chosen) and have_sizes_of_masks(found):
            rivals.append(found)
    return rivals


def other_channels(table: CaseTable) -> list[OfferedDescription]:
    """Return settings of dataset.json to suggest if each case has several images, which may not all be channels.

    There is one suggestion for using each image alone, and one for using all as channels. There are none if all images
    are named after usual modalities.
    """
    drawn = [case for case in table.cases if case.label or case.masks]
    if not drawn or len(table.channels) < 2 or all(map(is_modality, table.channels)):
        return []
    meanings: dict[str, Sequence[str]] = {f'only the scans "{name}"': (name,) for name in table.channels}
    meanings["all scans as channels"] = table.channels
    unlabelled = len(table.cases) - len(drawn)
    return [
        OfferedDescription(meaning, {"channel_names": list(channels)}, len(drawn), unlabelled)
        for meaning, channels in meanings.items()
    ]


def have_sizes_of_masks(links: Sequence[Link]) -> bool:
    """Return whether, in a small sample of scan-mask pairs, any scan has the size of its mask."""
    return any(map(_has_size_of_mask, evenly(links, _SAMPLE)))


def are_named_scans(root: Path, links: Sequence[Link]) -> bool:
    """Return whether the scan in each scan-mask pair has a usual name for a scan, such as img.png or images/1.png."""
    return all(is_named_scan(root, scan.files[0]) for scan, _ in links)


def are_named_after_masks(root: Path, links: Sequence[Link]) -> bool:
    """Return whether, in each scan-mask pair, the scan's path has all the words of the mask's path and some more.

    That suggests that the supposed scans were made from the masks, as 1_mask_overlay.png is from 1_mask.png.
    """
    return all(word_set(root, mask) < word_set(root, scan.files[0]) for scan, mask in links)


def joins_masks(root: Path, masks_by_scan: Sequence[Sequence[Path]]) -> bool:
    """Return whether merging each scan's masks into one would be doubtful.

    It is not doubtful if at most half of the scans have several, and these are numbered like 1_mask and 1_mask_2.
    """

    def are_numbered(masks: Sequence[Path]) -> bool:
        first, *others = sorted((path_words(root, path)[1] for path in masks), key=len)
        return all(words and words[:-1] == first and words[-1].isdecimal() for words in others)

    several = [masks for masks in masks_by_scan if len(masks) > 1]
    return 2 * len(several) > len(masks_by_scan) or not all(map(are_numbered, several))


def mixed_masks(root: Path, links: Sequence[Link]) -> dict[str, list[Link]]:
    """Group scan-mask pairs by their kind of mask, such as final/ and original/, if similar scans get different kinds.

    Otherwise the result is empty.
    """
    of_all = frozenset.intersection(*(word_set(root, mask) for _, mask in links))
    marks = [_marks(root, mask, word_set(root, scan.files[0]) | of_all) for scan, mask in links]
    in_names = Counter(name for _, name in marks)
    kinds: dict[Words, list[Link]] = defaultdict(list)
    by_scans = defaultdict(set)
    for (scan, mask), (folders, name) in zip(links, marks, strict=True):
        # A remark in a single file's name makes no kind.
        kind = folders + (name if in_names[name] > 1 else in_names.most_common(1)[0][0])
        kinds[kind].append((scan, mask))
        shared = set(folders_of(root, mask)) & set(folders_of(root, scan.files[0]))
        collection = frozenset(each for each in shared if not any(map(str.isdecimal, each)))
        by_scans[collection, _marks(root, scan.files[0], word_set(root, mask))].add(kind)
    if len(kinds) > min(_MAX_KINDS, len(links) / 2) or all(len(own) == 1 for own in by_scans.values()):
        return {}
    common = set.intersection(*map(set, kinds))
    named: dict[str, list[Link]] = defaultdict(list)
    for kind, members in sorted(kinds.items(), key=lambda item: -len(item[1])):
        named["_".join(word for word in kind if word not in common) or "plain"] += members
    folders_of_masks = sorted({mask.parent.name for _, mask in links})
    are_groups = any(are_named_patients(names) or are_parts(names) for names in (list(named), folders_of_masks))
    differ_in_folders = len({folders for folders, _ in marks}) > 1
    return {} if len(named) == 1 or (are_groups and differ_in_folders) else named


def _marks(root: Path, path: Path, shared: frozenset[str]) -> tuple[Words, Words]:
    """Return the words that tell what kind of file `path` is: those in its folders' names, and those in its own name.

    Words in `shared`, words for a split or for masks, and the numbers in the file's name are left out.
    """
    known = {piece for word in shared for piece in (word, *pieces_of(word))}

    def own(words: Sequence[str]) -> Words:
        return tuple(word for word in words if not (word in known or split_of_text(word) or mentions_masks(word)))

    folders, stem = path_words(root, path)
    return own(folders), own([piece for word in stem for piece in pieces_of(word) if not piece.isdecimal()])


def _alike(root: Path, images: Sequence[Path], links: Sequence[Link]) -> Iterator[list[Path]]:
    """Yield groups of similarly named `images` that are numerous enough to replace most scans of the pairs in `links`.

    Images are grouped by their ending, and by the recurring words in their paths that no mask's path has.
    """
    of_masks = {word for _, mask in links for word in word_set(root, mask)}
    half = len({scan.files[0] for scan, _ in links}) / 2
    words = {path: word_set(root, path) - of_masks for path in images}
    counts = Counter(word for own in words.values() for word in own)
    groups = defaultdict(list)
    for path, own in words.items():
        groups[frozenset(word for word in own if counts[word] > half), ending_of(path.name)].append(path)
    yield from (group for group in groups.values() if len(group) > half)


def _competes(root: Path, image: Path, scan: Path, mask: Path) -> bool:
    """Return whether `mask` could have been drawn on `image` instead of on `scan`, with which it is now paired.

    The folder of another split or class may use the same file numbers for other cases. For example, healthy/raw/1
    cannot replace sick/raw/1 as the scan of the mask sick/gt/1.
    """
    if folder_split(folders_of(root, image)) not in (None, folder_split(folders_of(root, mask))):
        return False
    return is_named_scan(root, image) or not word_set(root, scan) - word_set(root, mask) <= word_set(root, image)


def _has_size_of_mask(link: Link) -> bool:
    scan, mask = read_grid(link[0].files[0]), read_grid(link[1])
    return scan is None or mask is None or sorted(scan.shape) == sorted(mask.shape)
