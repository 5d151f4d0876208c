"""Guess which files are scans and masks, and which belong together, if dataset.json has no path patterns.

Words that dataset.json declares outrank conventional names, and those outrank what the files hold. If the files can be
paired in two ways, an error offers the dataset.json fields for each way.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

from fedward_imaging.datasets.case_table import Unused
from fedward_imaging.datasets.cases import Case, Volume
from fedward_imaging.datasets.description import CaseFiles, Description, invalid
from fedward_imaging.datasets.guessing import rivals
from fedward_imaging.datasets.guessing.mask_content import kinds_of, masks_by_content
from fedward_imaging.datasets.guessing.pairing import Partners, find_partners, only_loose_reading
from fedward_imaging.datasets.guessing.scan_groups import (
    chosen_scans,
    group_scans,
    guess_channels,
    named_path,
    scan_files,
)
from fedward_imaging.datasets.guessing.suggestions import WRITE_TABLE, Link, Suggestions
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.path_patterns import CASE
from fedward_imaging.datasets.parsing.split_names import folder_split
from fedward_imaging.datasets.parsing.words import (
    differ_only_in_numbers,
    folders_of,
    mentions,
    path_words,
    relative_path,
)
from fedward_imaging.datasets.reading.case_list import list_cases, stray_mask_notices
from fedward_imaging.datasets.reading.conventions import is_named_mask, is_named_scan, without_object_masks
from fedward_imaging.datasets.reading.named_masks import is_label_file, is_modality
from fedward_imaging.datasets.refusals import OfferedDescription, UndescribedError
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.io.formats import PICTURES, ending_of
from fedward_protocol.datasets.channels import channel_name, is_ct
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.splits import Split
from fedward_protocol.text import listed

_OF_LABEL_STUDIO = re.compile(r"task-\d+-(annotation|completion)-\d+")
_HASH = re.compile(r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12,}|[0-9a-f]{8,}", re.IGNORECASE)
"""Matches a UUID or a hash."""

_Match = Callable[[Path, Sequence[Path], Sequence[Path]], Partners]


@dataclass(frozen=True, slots=True)
class Guess:
    """A description that the hospital could have written, with the images that it leaves out.

    Attributes:
        unused, stray_masks: As in `CaseTable`.
    """

    description: Description
    findings: tuple[SiteFinding, ...] = ()
    unused: Mapping[Path, Unused] = field(default_factory=dict)
    stray_masks: tuple[str, ...] = ()


@dataclass(frozen=True)
class _Pairing:
    """One possible assignment of mask files to scans.

    `partners` maps each mask to the indices of the scans that it may belong to.
    """

    channels: tuple[str, ...]
    scans: Sequence[Case]
    masks: Sequence[Path]
    partners: Mapping[Path, Sequence[int]]

    @property
    def score(self) -> tuple[int, int]:
        return sum(len(found) == 1 for found in self.partners.values()), len(self.partners)

    @cached_property
    def links(self) -> list[Link]:
        return [(self.scans[index], mask) for mask, found in sorted(self.partners.items()) for index in found]

    @cached_property
    def drawn(self) -> dict[int, list[Path]]:
        """The mask files of each scan that has any, by the scan's index in `scans`."""
        drawn = defaultdict(list)
        for mask, found in sorted(self.partners.items()):
            for index in found:
                drawn[index].append(mask)
        return dict(drawn)


def guess_pairs(snapshot: Snapshot) -> Guess | None:
    """Pair scans with masks by their file names, and return a description that lists them; None if there is no pair.

    Raises:
        UndescribedError: the files can also be paired in another way, the scans are of several modalities, or it is
            unclear which images are healthy scans.
    """
    root = snapshot.root
    description = snapshot.description
    images = without_object_masks(snapshot.images)
    pairing = _first_pairing(root, images, description)
    _refuse_task_numbers(images, pairing)
    pairing = pairing or _loose_pairing(root, images, description)
    if pairing is None:
        return None
    suggestions = Suggestions(snapshot)
    pairing = _unrivalled(root, pairing, suggestions)
    if not description.scan_names and (kinds := _modalities(root, pairing.links)):
        cause = "the scans are named after several modalities, which must not be mixed as the cases of one channel"
        raise UndescribedError(cause, lambda: suggestions.for_scans(kinds))
    return _as_guess(snapshot, pairing)


def _as_guess(snapshot: Snapshot, pairing: _Pairing) -> Guess:
    """List the scans that have a mask or should have one, and say why the other images are left out."""
    root = snapshot.root
    description = snapshot.description
    drawn = pairing.drawn
    chosen = _like_labelled(root, pairing.scans, drawn) if len(drawn) < len(pairing.scans) else set(drawn)
    if description.missing_is_empty:
        chosen -= _numbered_otherwise(root, pairing.scans, drawn)
    description = replace(description, channels=description.channels or dict(enumerate(pairing.channels)))
    entries = [_files_of(root, pairing.scans[index], drawn.get(index, []), description) for index in sorted(chosen)]
    others = [scan for index, scan in enumerate(pairing.scans) if index not in chosen]
    if others and description.missing_is_empty:
        _refuse_unlike_scans(snapshot, replace(description, listed=entries), others)

    tests = [path for scan in others for path in scan.files if folder_split(folders_of(root, path)) == Split.TEST]
    unused = dict.fromkeys(tests, Unused.TEST)
    findings = finding_about(
        [scan.name for scan in others if unused.get(scan.files[0]) is not Unused.TEST],
        Code.FILES_UNUSED,
        "images have no mask, so they are left out",
        'If they are cases, name their masks after them, or give "scanPath" and "maskPath" in dataset.json.',
    )
    strays = tuple(relative_path(root, path) for path in pairing.masks if path not in pairing.partners)
    return Guess(replace(description, listed=entries), findings + stray_mask_notices(strays), unused, strays)


def pair_known_masks(root: Path, scans: Sequence[Path], masks: Sequence[Path], description: Description) -> list[Link]:
    """Pair files by the rules of `guess_pairs`, if it is known which of them are scans and which are masks.

    The result is empty where `guess_pairs` would ask for a description.
    """
    if any(_OF_LABEL_STUDIO.match(path.name) for path in masks):
        return []
    pairing = _best_pairing(root, scans, masks, description)
    if not pairing.partners:
        pairing = _best_pairing(root, scans, masks, description, only_loose_reading)
        if not (pairing.partners and rivals.have_sizes_of_masks(pairing.links)):
            return []
    if _why_unclear(root, pairing, description) or rivals.mixed_masks(root, pairing.links):
        return []
    return pairing.links


def _loose_pairing(root: Path, images: Sequence[Path], description: Description) -> _Pairing | None:
    """Pair masks that are not named after their scans, if a single reading pairs them all and the sizes agree."""
    pairing = _first_pairing(root, images, description, only_loose_reading)
    return pairing if pairing and rivals.have_sizes_of_masks(pairing.links) else None


def _first_pairing(
    root: Path, images: Sequence[Path], description: Description, match: _Match = find_partners
) -> _Pairing | None:
    """Try several guesses of which images are masks, and return one pairing of masks with scans, or None.

    The first unambiguous pairing that covers most files is taken. Without one, the pairing that gives the most scans a
    mask is taken.
    """
    pairings = []
    for every_mask in _possible_masks(root, images):
        for text in _texts(description):
            if not any(mentions(root, path, text) for path in every_mask):
                every_mask.update(path for path in images if mentions(root, path, text))
        masks = _chosen_masks(root, [path for path in images if path in every_mask], description)
        others = [path for path in images if path not in every_mask]
        if masks and others:
            pairing = _best_pairing(root, chosen_scans(root, others, description), masks, description, match)
            pairs_most = 2 * len(pairing.partners) > max(len(masks), len(pairing.scans))
            if pairs_most and not _why_unclear(root, pairing, description):
                return pairing
            pairings += [pairing] if pairing.partners else []

    def merit(pairing: _Pairing) -> tuple[int, bool]:
        return min(len(pairing.drawn), len(pairing.partners)), not _why_unclear(root, pairing, description)

    return max(pairings, key=merit, default=None)


def _possible_masks(root: Path, images: Sequence[Path]) -> Iterator[set[Path]]:
    """Yield candidate sets of mask files, the most reliable first.

    The first set trusts conventional names such as masks/, and reads only the other files. The last set is chosen by
    the content of all files.
    """
    named = {path for path in images if is_named_mask(root, path)}
    unnamed = {path for path in images if path not in named and not is_named_scan(root, path)}
    if named and not unnamed:
        yield set(named)
    by_content = masks_by_content(root, images)
    if named and unnamed:
        masks = named | (by_content & unnamed)
        yield masks if len(masks) < len(images) else set(named)
    yield by_content | set(filter(is_label_file, images)) or set(images) - set(scan_files(root, images))


def _texts(description: Description) -> list[str]:
    return [text for texts in description.mask_names.values() for text in texts]


def _chosen_masks(root: Path, masks: list[Path], description: Description) -> list[Path]:
    texts = _texts(description)
    if not all(any(mentions(root, path, text) for path in masks) for text in texts):
        raise invalid('has "maskNames" that are in the path of no image', "give words of the masks' folder or names")
    return [path for path in masks if not texts or any(mentions(root, path, text) for text in texts)]


def _best_pairing(
    root: Path, scans: Sequence[Path], masks: Sequence[Path], description: Description, match: _Match = find_partners
) -> _Pairing:
    """Pair masks with scans, using the grouping into channels that pairs most masks.

    For example, CASE_0000 and CASE_0001 may be the channels of one scan, or two scans.
    """
    declared = tuple(description.channels.values())
    pairings = []
    for channels in [declared] if declared else dict.fromkeys([guess_channels(scans), ("image",)]):
        cases = [case for case in group_scans(scans, channels, root, description) if case.images]
        files = tuple(case.files[0] for case in cases)
        spellings = dict.fromkeys([tuple(named_path(path, channels) for path in files), files])
        for paths in spellings:
            partners = match(root, paths, masks) if paths else {}
            pairings.append(_Pairing(channels, cases, masks, partners))
    return max(pairings, key=lambda pairing: pairing.score)


def _like_labelled(root: Path, scans: Sequence[Case], drawn: Mapping[int, Sequence[Path]]) -> set[int]:
    """Return the indices of the scans that have a mask, and of the similarly named scans that lack one.

    `drawn` holds the mask files by the index of their scan.
    """
    # Hashes have no form in common, so each counts as one number.
    paths = [root / _HASH.sub("0", relative_path(root, scan.files[0])) for scan in scans]
    positions = {path: position for position, kind in enumerate(kinds_of(root, paths)) for path in kind}
    # In a kind, any rare word can stand for a number, but logo.png is unlike 17.png.
    kinds = [(positions[path], any(map(str.isdecimal, stem_of(path.name)))) for path in paths]
    labelled = {kinds[index] for index in drawn}
    return {index for index, kind in enumerate(kinds) if kind in labelled}


def _numbered_otherwise(root: Path, scans: Sequence[Case], drawn: Collection[int]) -> set[int]:
    """Return the indices of the scans that lack a number which all scans with a mask share, as P7_b0 lacks b1000."""
    paths = [_HASH.sub("0", relative_path(root, scan.files[0])) for scan in scans]
    numbers = [set(enumerate(re.findall(r"\d+", path))) for path in paths]
    shared = set.intersection(*(numbers[index] for index in drawn)) if len(drawn) > 1 else set()
    return {index for index, own in enumerate(numbers) if not shared <= own}


def _refuse_unlike_scans(snapshot: Snapshot, description: Description, others: Sequence[Case]) -> None:
    """Stop where scans without a mask are healthy, but the `others` are unlike those that `description` lists.

    They may be the controls, or as well another sequence of the ill patients, or figures.
    """
    root = snapshot.root

    def split_of(scan: Path) -> Split | None:
        return folder_split(folders_of(root, scan))

    # A split without any mask is that of a challenge, and no description makes it healthy.
    labelled = {split_of(each.scans[0][1]) for each in description.listed if each.masks}
    withheld = {Split.TEST, Split.VALIDATION} - labelled
    unlike = {scan.files[0]: scan for scan in others if split_of(scan.files[0]) not in withheld}
    if not unlike:
        return

    def suggest() -> Iterator[OfferedDescription]:
        choices = {}
        commonest = max(kinds_of(root, list(unlike)), key=len)
        for added in dict.fromkeys([(), tuple(commonest), tuple(unlike)]):
            names = listed((relative_path(root, path) for path in added), 2)
            entries = [*description.listed, *(_files_of(root, unlike[path], [], description) for path in added)]
            entries = [each for each in entries if split_of(each.scans[0][1]) not in withheld]
            meaning = f"also {names}, as healthy" if added else "only the scans that are like those with a mask"
            choices[meaning] = list_cases(snapshot, description, entries).cases
        return Suggestions(snapshot).for_healthy(choices)

    cause = 'some images are unlike the scans that have a mask, so "missingMasks" may not be meant for them'
    raise UndescribedError(cause, suggest)


def _refuse_task_numbers(images: Sequence[Path], pairing: _Pairing | None) -> None:
    """Refuse masks that are named after Label Studio's tasks.

    Tasks are numbered in the order of upload, so the task 3 need not be the image 3.
    """
    masks = [mask for scan, mask in pairing.links if "task" not in scan.name.lower()] if pairing else images
    if any(_OF_LABEL_STUDIO.match(path.name) for path in masks):
        cause = "the masks are named after Label Studio tasks, whose numbers do not match those of the images"
        advice = "look up each task's image in Label Studio's JSON or CSV export. Then "
        raise UndescribedError(cause, lambda: [WRITE_TABLE], advice)


def _unrivalled(root: Path, pairing: _Pairing, suggestions: Suggestions) -> _Pairing:
    """Return a guessed pairing of scans and masks, or raise `UndescribedError` if another pairing fits the files too.

    If the paired images are named after their masks, as overlays are, and conventionally named scans fit the masks too,
    those scans are paired instead.
    """
    description = suggestions.description
    masks = pairing.masks
    links = pairing.links
    linked = {path for scan, _ in links for path in scan.files}
    left_out = [path for scan in pairing.scans for path in scan.files if path not in linked]
    others = rivals.other_scans(root, links, left_out, lambda some: _best_pairing(root, some, masks, description).links)
    if any(rivals.are_named_scans(root, each) for each in others) and rivals.are_named_after_masks(root, links):
        named = [path for path in left_out if is_named_scan(root, path)]
        return _unrivalled(root, _best_pairing(root, named, masks, description), suggestions)
    if cause := rivals.SEVERAL_SCANS if others else _why_unclear(root, pairing, description):
        raise UndescribedError(
            cause, lambda: suggestions.for_links([link for each in (*others, links) for link in each])
        )
    if not description.mask_names and (kinds := rivals.mixed_masks(root, links)):
        raise UndescribedError(rivals.MIXED_MASKS, lambda: suggestions.for_mixed_masks(kinds))
    return pairing


def _why_unclear(root: Path, pairing: _Pairing, description: Description) -> str | None:
    if any(len(found) > 1 for found in pairing.partners.values()):
        return rivals.SEVERAL_SCANS
    are_joined = not any(description.mask_names) and rivals.joins_masks(root, list(pairing.drawn.values()))
    return rivals.SEVERAL_MASKS if are_joined else None


def _modalities(root: Path, links: Sequence[Link]) -> dict[str, list[Link]]:
    """Group pairs of a volume and its mask by the modality that the volume's path names.

    The result is empty unless most paths name a modality, and these differ. Names that differ only in a number, such as
    t1 and t2, may be time points and do not count.
    """
    named = []
    for scan, mask in links:
        if len(scan.image_files) == 1 and ending_of(scan.files[0].name) not in PICTURES:
            folders, stem = path_words(root, scan.files[0])
            in_name, in_folders = (
                [word for word in each if is_modality(channel_name(word))] for each in (stem, folders)
            )
            if words := in_name or in_folders:
                named.append(("_".join(dict.fromkeys(words)), scan, mask))
    kinds = defaultdict(list)
    for name, scan, mask in named:
        kinds[name].append((replace(scan, images={name: Volume(scan.files[0])}), mask))
    distinct = {"ct" if is_ct(name) else channel_name(name) for name in kinds}
    are_mixed = len(distinct) > 1 and 2 * len(named) > len(links) and not differ_only_in_numbers(kinds)
    return kinds if are_mixed else {}


def _files_of(root: Path, scan: Case, masks: Sequence[Path], description: Description) -> CaseFiles:
    """Return the entry of a description's list for a scan and its masks.

    Raises:
        RefusedError: the scan holds its channels in another order than the dataset's others.
    """
    scans = {}
    for channel, volume in scan.images.items():
        scans[volume.path] = channel if volume.channel is None else ""
        if volume.channel is not None and description.channels.get(volume.channel) != channel:
            raise invalid("numbers the channels differently in a sub-folder", "store all scans alike, and keep one")
    labelled = [
        (label, path)
        for label, texts in description.mask_names.items()
        for path in masks
        if any(mentions(root, path, text) for text in texts)
    ]
    return CaseFiles(
        {CASE: scan.name},
        [(channel, path) for path, channel in scans.items()],
        labelled or [("", path) for path in masks],
        has_surplus=scan.fault is not None,
    )
