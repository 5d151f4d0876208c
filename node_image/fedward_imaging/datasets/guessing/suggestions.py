"""Offer fields to paste into dataset.json, built from a folder's paths, if its layout is ambiguous or unknown."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain, islice, permutations
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.cases import Case, Volume
from fedward_imaging.datasets.description import Description, parse_description
from fedward_imaging.datasets.guessing.mask_content import kinds_of, masks_by_content
from fedward_imaging.datasets.guessing.pairing import find_partners, loose_readings, without_other_masks
from fedward_imaging.datasets.guessing.pattern_writing import checked_patterns, exact_patterns, rough_pattern
from fedward_imaging.datasets.names import UNNAMED_CHANNEL
from fedward_imaging.datasets.parsing.words import Words, all_words, path_words, pieces_of, relative_path
from fedward_imaging.datasets.reading.case_list import with_mask_files
from fedward_imaging.datasets.reading.conventions import is_named_mask, is_named_scan
from fedward_imaging.datasets.reading.named_masks import is_modality
from fedward_imaging.datasets.reading.patterns import described_cases, without_unlabelled_splits
from fedward_imaging.datasets.refusals import OfferedDescription
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.patient_folders import are_collections, folders_at, grouping_folders, joining_level
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.channels import channel_name

Link = tuple[Case, Path]
"""A scan, and a mask that may belong to it."""

WRITE_TABLE = OfferedDescription(
    'a table that you write, with the columns "image" and "mask"', {"caseTable": "cases.csv"}
)

_LABEL_EACH = "a label for each kind of mask"
_MAX_KINDS = 4
"""The most kinds of scans or masks that each get a description of their own."""


@dataclass(frozen=True, slots=True)
class Suggestions:
    """Builds alternative sets of dataset.json fields, called descriptions, for a folder whose layout is unclear.

    Each description has been tried on the folder's paths, unless the text that explains it says otherwise.
    """

    snapshot: Snapshot

    @property
    def description(self) -> Description:
        return self.snapshot.description

    def for_links(self, links: Sequence[Link]) -> Iterator[OfferedDescription]:
        """Yield the dataset.json fields to offer for ambiguous scan-mask pairs.

        There is one offer for each kind of scan and of mask, and others that use all kinds together.
        """
        has_several_scans = len({mask for _, mask in links}) < len(links)
        kinds = self._kinds(links, [(scan.files[0], mask) for scan, mask in links]) if has_several_scans else {}
        choices = list(self.for_scans(kinds) if len(kinds) > 1 else self._for_masks("", links))
        yield from choices or self._to_correct([scan.files[0] for scan, _ in links], [mask for _, mask in links])

    def for_scans(self, kinds: Mapping[str, Sequence[Link]]) -> Iterator[OfferedDescription]:
        """Yield the dataset.json fields to offer if several kinds of scans fit the masks.

        There is one offer for each kind alone. Another uses all kinds as channels, with the masks of the first kind.
        """
        for name, links in islice(kinds.items(), _MAX_KINDS):
            named = [(_with_channel(scan, name), mask) for scan, mask in links]
            yield from self._for_masks(f'only the scans "{name}"', named)
        if any(len(scan.image_files) > 1 for links in kinds.values() for scan, _ in links):
            return
        first, *_ = kinds.values()
        scans = sorted({scan.files[0] for scan, _ in first})
        images: dict[Path, dict[str, Volume]] = defaultdict(dict)
        for name, links in islice(kinds.items(), 2 * _MAX_KINDS):
            for scan, other in self._partners(scans, sorted({scan.files[0] for scan, _ in links})):
                images[scan.files[0]][name] = Volume(other)
        links = [(replace(scan, images=images[scan.files[0]]), mask) for scan, mask in first if images[scan.files[0]]]
        if any(len(scan.images) > 1 for scan, _ in links):
            yield from self._for_masks("all scans as channels", links)

    def for_mixed_masks(self, kinds: Mapping[str, Sequence[Link]]) -> Iterator[OfferedDescription]:
        """Yield the dataset.json fields to offer if each scan has one mask, but the masks are of several kinds."""
        for name, own in islice(kinds.items(), _MAX_KINDS):
            yield from self._choice([f'only the masks "{name}"'], {"": own})
        yield from (each for each in self._choice([_LABEL_EACH], kinds) if "missingMasks" in each.fields)
        links = list(chain.from_iterable(kinds.values()))
        meaning = ["all masks, if they show the same and are equally reliable"]
        choices = list(self._choice(meaning, {"": links}))
        # Where no single pattern fits all masks, each kind gets its own.
        for groups in (kinds, self._kinds(links, [(mask, scan.files[0]) for scan, mask in links])):
            choices = choices or list(self._choice(meaning, groups, joins_labels=True))
        yield from choices or [WRITE_TABLE]

    def for_healthy(self, choices: Mapping[str, Sequence[Case]]) -> Iterator[OfferedDescription]:
        """Yield the dataset.json fields that give exactly each set of cases, in which those without a mask are healthy.

        `choices` has the sets by their meaning.
        """
        lacks_patterns = False
        for meaning, cases in choices.items():
            drawn = sum(bool(case.label or case.masks) for case in cases)
            for about_patients, grouped in self._with_patients(cases):
                if fields := exact_patterns(self.snapshot, grouped):
                    text = ", ".join(filter(None, [meaning, about_patients]))
                    yield OfferedDescription(text, fields | {"missingMasks": "empty"}, drawn, len(cases) - drawn)
                else:
                    lacks_patterns = True
        if lacks_patterns:
            yield WRITE_TABLE

    def for_unpaired(self) -> Iterator[OfferedDescription]:
        """Yield the dataset.json fields to offer for a folder in which no mask is named after a scan."""
        base = self.description.folder
        images = self.snapshot.images
        masks = likely_masks(base, images)
        scans = sorted(set(images).difference(masks))
        readings = (
            [(_scan(scans[index]), mask) for mask, found in partners.items() for index in found]
            for partners in loose_readings(base, scans, masks)
        )
        if links := max(readings, key=len):
            yield from self.for_links(links)
            return
        kinds = sorted(kinds_of(base, images), key=len, reverse=True)[: _MAX_KINDS - 1]
        choices: list[OfferedDescription] = []
        for one, other in permutations(kinds, 2):
            is_possible = not is_named_mask(base, one[0]) and (not is_named_scan(base, other[0]) or not masks)
            if is_possible and (links := self._partners(one, other)):
                choices += self._for_masks(f"if {relative_path(base, links[0][1])} is a mask", links)
        yield from choices
        if not choices and scans and masks:
            yield from self._to_correct(scans, masks)
        elif not choices and kinds:
            yield from self._to_correct(kinds[0], kinds[1] if len(kinds) > 1 else [])

    def _for_masks(self, about_scans: str, links: Sequence[Link]) -> Iterator[OfferedDescription]:
        if len({scan.image_files for scan, _ in links}) == len(links):
            yield from self._choice([about_scans or "each scan with its mask"], {"": links})
            return
        kinds = self._kinds(links, [(mask, scan.files[0]) for scan, mask in links])
        kinds = self._named_after_folders(kinds)
        do_kinds_recur = 2 * len(kinds) <= len(links)
        if do_kinds_recur and len(kinds) > 1:
            for name, own in islice(kinds.items(), _MAX_KINDS):
                yield from self._choice([about_scans, f'only the masks "{name}"'], {"": own})
            yield from self._choice([about_scans, _LABEL_EACH], kinds)
        yield from self._choice([about_scans, "all masks of a scan joined into one"], {"": links})

    def _choice(
        self, meaning: Sequence[str], by_label: Mapping[str, Sequence[Link]], *, joins_labels: bool = False
    ) -> Iterator[OfferedDescription]:
        scans = {}
        masks = defaultdict(list)
        for label, links in by_label.items():
            for scan, mask in links:
                scans[scan.image_files] = scan
                masks[scan.image_files].append((label, mask))
        cases = [with_mask_files(scan, masks[key]) for key, scan in scans.items()]
        incomplete = sum(0 < len(case.masks) < len(by_label) for case in cases)
        for about_patients, grouped in self._with_patients(cases):
            text = ", ".join(filter(None, [*meaning, about_patients]))
            for choice in self.for_cases(text, grouped, joins_labels=joins_labels):
                if joins_labels or not incomplete:
                    yield choice
                else:
                    yield replace(choice, meaning=f"{choice.meaning}, with {incomplete} cases unusable that lack one")
                    as_empty = f"{choice.meaning}, if a scan without one of these masks does not show that label"
                    yield replace(choice, meaning=as_empty, fields={**choice.fields, "missingMasks": "empty"})

    def for_cases(
        self, meaning: str, cases: Sequence[Case], *, joins_labels: bool = False
    ) -> Iterator[OfferedDescription]:
        """Yield a suggestion of path patterns for dataset.json that would find these cases, if such patterns exist.

        `meaning` explains the suggestion to the user. `joins_labels` is that of `checked_patterns`.
        """
        base = self.description.folder
        if fields := checked_patterns(self.snapshot, cases, joins_labels=joins_labels):
            found = described_cases(self.snapshot, parse_description(base, fields))
            unlabelled = len(without_unlabelled_splits(without_other_masks(base, found)).cases) - len(cases)
            yield OfferedDescription(meaning, fields, len(cases), unlabelled)

    def _with_patients(self, cases: Sequence[Case]) -> Iterator[tuple[str, Sequence[Case]]]:
        """Yield the cases once for each folder level that may stand for patients, with those folders as patients.

        The outer level comes first. If there are two, each comes with a phrase such as "if P01 is one patient". Without
        any such level, the cases are yielded unchanged.
        """
        base = self.description.folder
        inner = grouping_folders(base, cases)
        level = joining_level(base, cases, [name or "" for name in inner]) if inner else None
        outer = folders_at(base, cases, level) if level else []
        levels = [outer, inner] if len(set(outer)) < len(set(inner)) else [inner]
        levels = [names for names in levels if names and not are_collections(set(filter(None, names)))]
        for names in levels:
            about = f"if {next(filter(None, names))} is one patient" if len(levels) > 1 else ""
            yield about, [replace(case, patient=name) for case, name in zip(cases, names, strict=True)]
        if not levels:
            yield "", cases

    def _named_after_folders(self, kinds: dict[str, list[Link]]) -> dict[str, list[Link]]:
        """Shorten the keys of `kinds`, which name groups of masks, to the words that occur in the masks' folders.

        For example, 1_haemorrhages_he becomes haemorrhages. The keys stay as they are if the short ones would not be
        distinct.
        """
        plain = {}
        for name, links in kinds.items():
            folders, _ = path_words(self.description.folder, links[0][1])
            plain["_".join(word for word in name.split("_") if word in folders and not word.isdecimal())] = links
        return plain if len(plain) == len(kinds) and all(plain) else kinds

    def _to_correct(self, scans: Sequence[Path], masks: Sequence[Path]) -> Iterator[OfferedDescription]:
        base = self.description.folder

        def pattern(paths: Sequence[Path]) -> str:
            return rough_pattern(base, max(kinds_of(base, paths), key=len))

        mask_path = pattern(masks) if masks else "masks/{case}" + ending_of(scans[0].name)
        meaning = "a first guess for you to correct, in which {case} must be the same text for a scan and its mask"
        yield OfferedDescription(meaning, {"scanPath": pattern(scans), "maskPath": mask_path})
        yield WRITE_TABLE

    def _kinds(self, links: Sequence[Link], pairs: Sequence[tuple[Path, Path]]) -> dict[str, list[Link]]:
        """Group `links` into named kinds of files, the largest kind first.

        `pairs` has two paths for each link. The kind follows from the words that the first path has and the second
        lacks, or else from the first path's ending.
        """
        base = self.description.folder
        groups: dict[tuple[Words, str], list[Link]] = defaultdict(list)
        for link, (path, _), words in zip(links, pairs, _own_words(base, pairs), strict=True):
            groups[words, ending_of(path.name)].append(link)
        shared = set.intersection(*(set(words) for words, _ in groups))
        differ_in_words = len({words for words, _ in groups}) > 1
        kinds: dict[str, list[Link]] = defaultdict(list)
        for (words, ending), members in sorted(groups.items(), key=lambda item: (-len(item[1]), len(item[0][0]))):
            telling = dict.fromkeys(word for word in words if word not in shared) or words[-1:]
            kinds["_".join(telling) if telling and differ_in_words else ending[1:]] += members
        return kinds

    def _partners(self, scans: Sequence[Path], others: Sequence[Path]) -> list[Link]:
        partners = find_partners(self.description.folder, scans, others)
        return [(_scan(scans[found[0]]), other) for other, found in partners.items() if len(found) == 1]


def for_tables(tables: Iterable[Mapping[str, Any]]) -> list[OfferedDescription]:
    """Return a suggestion of dataset.json fields for each table that links scans and masks.

    If the tables have the same columns, one more suggestion uses them all.
    """
    choices = [OfferedDescription(f"the rows of {fields['caseTable']}", fields) for fields in tables]
    paths = [each.fields["caseTable"] for each in choices]
    together = {json.dumps({**each.fields, "caseTable": paths}) for each in choices}
    if len(together) == 1 < len(choices):
        choices.insert(0, OfferedDescription("the rows of all tables", json.loads(together.pop())))
    return choices[:_MAX_KINDS]


def _scan(path: Path) -> Case:
    return Case("", {UNNAMED_CHANNEL: Volume(path)}, None)


def _own_words(base: Path, pairs: Sequence[tuple[Path, Path]]) -> list[Words]:
    """Return for each pair of paths the words of the first path that do not identify the case.

    A word or number identifies the case if the second path has it too, and the same is true at that position in all
    other pairs whose paths have as many words. So the number of observer 1 is kept even in case 1.
    """
    rows = [(all_words(base, path), all_words(base, partner)) for path, partner in pairs]
    own_places = {
        (len(words), len(partner), place, piece.isdecimal())
        for words, partner in rows
        for place, word in enumerate(words)
        for piece in set(pieces_of(word)).difference(*map(pieces_of, partner))
    }

    def rest_of(words: Words, partner: Words, place: int) -> str:
        where = len(words), len(partner), place
        return "".join(piece for piece in pieces_of(words[place]) if (*where, piece.isdecimal()) in own_places)

    return [
        tuple(filter(None, (rest_of(words, partner, place) for place in range(len(words))))) for words, partner in rows
    ]


def _with_channel(scan: Case, kind: str) -> Case:
    """Return `scan` with its only channel named `kind`, if that is a modality such as T1; otherwise unchanged."""
    is_named = is_modality(channel_name(kind)) and len(scan.image_files) == 1
    return replace(scan, images={kind: Volume(scan.files[0])}) if is_named else scan


def likely_masks(base: Path, images: Sequence[Path]) -> list[Path]:
    """Return the images that are probably masks, judged by their names or, if none is so named, their content.

    The result is empty if all images would be masks.
    """
    named = [path for path in images if is_named_mask(base, path)]
    masks = named or sorted(masks_by_content(base, images))
    return masks if len(masks) < len(images) else []
