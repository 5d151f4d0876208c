"""List the cases that "scanPath" and "maskPath" of dataset.json describe. No file is opened, and nothing is guessed."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable, Suspicion, Unused
from fedward_imaging.datasets.description import DESCRIPTION, CaseFiles, Description, invalid
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.files import count_kinds
from fedward_imaging.datasets.parsing.path_patterns import CHANNEL, CLASS, LABEL, PATIENT, SPLIT, PathPattern, Values
from fedward_imaging.datasets.parsing.split_names import split_of_text
from fedward_imaging.datasets.parsing.words import relative_path
from fedward_imaging.datasets.reading.case_list import channel_of, list_cases, stray_mask_notices
from fedward_imaging.datasets.refusals import with_example
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split

_Key = tuple[str, ...]
"""The values of the placeholders that the patterns of scans and masks both have."""


@dataclass(frozen=True, slots=True)
class _Fit:
    """The ways in which one file's path matches a pattern of dataset.json, such as {patient}/{case}.png.

    Attributes:
        readings: the placeholders' values in each match. They are grouped by the values of the placeholders that the
            patterns of scans and masks share, because those pair a scan with its mask. Preferred matches come first.
        fixed_length: the number of characters of the file's path that dataset.json spells out.
    """

    readings: Mapping[_Key, Sequence[Values]]
    fixed_length: int

    def choose(self, wanted: Collection[_Key]) -> tuple[_Key, Sequence[Values]]:
        """Return the first entry of `readings` whose key is in `wanted`, or else its first entry, as (key, matches).

        A key holds the values of the placeholders that pair a scan with its mask.
        """
        key = next((key for key in self.readings if key in wanted), next(iter(self.readings)))
        return key, self.readings[key]


def described_cases(snapshot: Snapshot, description: Description) -> CaseTable:
    """Return the scans that fit the patterns, each with the masks that have the same placeholder values.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if no scan fits, or a mask belongs to several.
    """
    paths = {path: relative_path(description.folder, path) for path in snapshot.images}
    paths = {path: text for path, text in paths.items() if not text.startswith("../")}
    scans, masks = _scans_and_masks(paths, description)
    if not scans:
        raise nothing_fits("scanPath", description, snapshot)
    drawn = {key for fit in masks.values() for key in fit.readings}
    owners: dict[_Key, dict[object, CaseFiles]] = defaultdict(dict)
    for path, fit in scans.items():
        key, (reading, *_) = fit.choose(drawn)
        values = {name: value for name, value in reading.items() if name != CHANNEL}
        identity = frozenset(values.items()) if CHANNEL in reading else path
        owners[key].setdefault(identity, CaseFiles(values)).scans.append((reading.get(CHANNEL, ""), path))
    entries = [entry for group in owners.values() for entry in group.values()]
    owners |= {key: owners[of_scan] for key, of_scan in _with_other_zeros(drawn, owners).items()}
    strays = []
    for path, fit in masks.items():
        key, (reading, *_) = fit.choose(owners)
        if key in owners:
            fitting = _in_same_split(list(owners[key].values()), path, paths, description)
            _add_mask(_only_owner(fitting, path, paths), path, reading, paths)
        else:
            strays.append(paths[path])
    found = list_cases(snapshot, description, entries)
    others = {path: text for path, text in paths.items() if path not in scans and path not in masks}
    missed = _missed_masks(others.values(), [paths[path] for path in masks], description)
    notices = (
        *found.notices,
        *stray_mask_notices(strays),
        *_missed_mask_notices(missed),
        *_unknown_split_notices(others.values(), description),
    )
    unused = dict.fromkeys(others, Unused.NO_PATTERN)
    copies = _renamed_masks(others.values(), description)
    return replace(
        found,
        notices=notices,
        unused=unused,
        stray_masks=(*strays, *missed, *copies),
        suspicions=_unclear_patients(scans, drawn, description),
        sources={"cases": DESCRIPTION},
    )


def without_unlabelled_splits(found: CaseTable) -> CaseTable:
    """Leave out the test scans, or the validation scans, if none of them has a mask.

    Challenges often publish these splits without labels.
    """
    unlabelled = {Split.TEST, Split.VALIDATION} - {case.split for case in found.cases if case.label or case.masks}
    unused = {path: Unused.TEST for case in found.cases if case.split in unlabelled for path in case.files}
    cases = tuple(case for case in found.cases if case.split not in unlabelled)
    return replace(found, cases=cases, unused={**found.unused, **unused})


def nothing_fits(key: str, description: Description, snapshot: Snapshot) -> RefusedError:
    """Return the error for a path pattern that yields no case; `key` is the pattern's field in dataset.json."""
    refused = invalid(
        f'has a "{key}" that gives no case among {count_kinds(snapshot.files)}',
        "write the whole path from the folder of "
        "dataset.json, with the same placeholders for what a scan and its mask have in common",
    )
    images = snapshot.images
    examples = dict.fromkeys(relative_path(description.folder, path) for path in images[:1] + images[-1:])
    return with_example(refused, f"such as {' and '.join(examples)}") if examples else refused


def _scans_and_masks(paths: Mapping[Path, str], description: Description) -> tuple[dict[Path, _Fit], dict[Path, _Fit]]:
    """Return the files that fit "scanPath", and those that fit "maskPath".

    A file that fits both, as 1_mask fits {case} and {case}_mask, follows the pattern with more literal text.
    """
    scans = _fits(paths, description.scan_paths, description)
    masks = _fits(paths, description.mask_paths, description)
    for path in scans.keys() & masks.keys():
        if scans[path].fixed_length > masks[path].fixed_length:
            del masks[path]
    scanned = {key for fit in scans.values() for key in fit.readings}
    drawn = {key for fit in masks.values() for key in fit.readings}
    for path in scans.keys() & masks.keys():
        # The scan eye_1 fits {case}_{label} too, but there is no scan "eye", and it has masks of its own.
        is_scan = scanned.isdisjoint(masks[path].readings) and not drawn.isdisjoint(scans[path].readings)
        del (masks if is_scan else scans)[path]
    return scans, masks


def _fits(paths: Mapping[Path, str], patterns: Sequence[PathPattern], description: Description) -> dict[Path, _Fit]:
    shared = description.shared_placeholders
    fits = {}
    for pattern in sorted(patterns, key=lambda each: -each.fixed_length):
        fixed_length = pattern.fixed_length
        for path, text in paths.items():
            if path in fits or not (readings := _readings(pattern, text, description)):
                continue
            by_key = defaultdict(list)
            for values in readings:
                by_key[tuple(values.get(name, "") for name in shared)].append(values)
            declared_channel = readings[0].get(CHANNEL, "") if description.channels and not pattern.given else ""
            fits[path] = _Fit(by_key, fixed_length + len(declared_channel))
    return fits


def _readings(pattern: PathPattern, text: str, description: Description) -> list[Values]:
    """Return the placeholder values of each valid way in which the path `text` matches a pattern.

    A match is valid if {split} names a split and, where dataset.json lists channels, {channel} names one of them.
    """
    readings: list[Values] = []
    for values in map(dict, pattern.readings(text)):
        if SPLIT in values:
            values[SPLIT] = split_of_text(values[SPLIT]) or ""
        if CHANNEL in values:
            values[CHANNEL] = channel_of(values[CHANNEL], description)
            if description.channels and not pattern.given and values[CHANNEL] not in description.channels.values():
                continue
        if all(values.values()):
            readings.append(values)
    return readings


def _with_other_zeros(of_masks: Collection[_Key], of_scans: Collection[_Key]) -> dict[_Key, _Key]:
    """Map the placeholder values of masks to those of scans that differ only in leading zeros, such as 007 to 7.

    The result is empty if two scans, or two masks, differ only in leading zeros.
    """

    def plain(key: _Key) -> _Key:
        return tuple(value.lstrip("0") or "0" if value.isdecimal() else value for value in key)

    scans = {plain(key): key for key in of_scans}
    masks = {plain(key): key for key in of_masks}
    are_distinct = len(scans) == len(of_scans) and len(masks) == len(of_masks)
    return {masks[each]: scans[each] for each in scans.keys() & masks.keys()} if are_distinct else {}


def _in_same_split(
    entries: list[CaseFiles], mask: Path, paths: Mapping[Path, str], description: Description
) -> list[CaseFiles]:
    """Narrow a mask's candidate scans to those whose path spells {split} as the mask's path does.

    This tells testA_1 from testB_1. If none does, all candidates are returned.
    """

    def spellings(path: Path, patterns: Sequence[PathPattern]) -> set[str | None]:
        return {values.get(SPLIT) for pattern in patterns for values in pattern.readings(paths[path])}

    if len(entries) == 1:
        return entries
    own = spellings(mask, description.mask_paths)
    return [each for each in entries if own & spellings(each.scans[0][1], description.scan_paths)] or entries


def _only_owner(entries: Sequence[CaseFiles], mask: Path, paths: Mapping[Path, str]) -> CaseFiles:
    if len(entries) > 1:
        refused = invalid(
            'has a "maskPath" by which a mask belongs to several scans',
            "write what tells these scans apart as a placeholder, such as {patient} or {group}, in both patterns",
        )
        first, second = (paths[entry.scans[0][1]] for entry in entries[:2])
        raise with_example(refused, f"{paths[mask]} to {first} and {second}")
    return entries[0]


def _add_mask(entry: CaseFiles, mask: Path, reading: Values, paths: Mapping[Path, str]) -> None:
    """Add a mask to the files of one case, together with any patient, split or class that the mask's path names.

    `reading` holds the placeholders' values in that path. An error is raised if they contradict those of the case.
    """
    given = {name: reading[name] for name in (PATIENT, SPLIT, CLASS) if name in reading}
    if any(entry.values.get(name, value) != value for name, value in given.items()):
        refused = invalid('has a "maskPath" that gives a scan two patients, splits or classes', "keep one of its masks")
        raise with_example(refused, paths[mask])
    entry.values = {**entry.values, **given}
    entry.masks.append((reading.get(LABEL, ""), mask))


def _renamed_masks(others: Collection[str], description: Description) -> list[str]:
    """Return the unused files that would fit "maskPath" without the " (1)" that a second download adds to a name."""
    originals = {text: re.sub(r" ?\(\d+\)(?=\.[^/]*$)", "", text) for text in others}
    return [
        text
        for text, original in originals.items()
        if original != text and any(pattern.readings(original) for pattern in description.mask_paths)
    ]


def _missed_masks(others: Collection[str], masks: Collection[str], description: Description) -> list[str]:
    """Return the unused files that differ from the pattern "maskPath" only in their ending or letter case.

    They are probably masks, and without them their scans may count as healthy.
    """
    stems = set(map(stem_of, masks))

    def is_missed(text: str) -> bool:
        fits = any(each.readings(text) for each in (*description.scan_paths, *description.mask_paths))
        return not fits and any(each.nearly_fits(text) for each in description.mask_paths)

    return [text for text in others if stem_of(text) not in stems and is_missed(text)]


def _missed_mask_notices(missed: Sequence[str]) -> tuple[SiteFinding, ...]:
    return finding_about(
        missed,
        Code.FILES_UNUSED,
        'files are left out, because they differ from "maskPath" in their extension or letter case',
        "If they are masks, end the pattern with .* for any extension, or give a list of patterns.",
    )


def _unknown_split_notices(others: Collection[str], description: Description) -> tuple[SiteFinding, ...]:
    def has_unknown_split(text: str) -> bool:
        readings = [values for pattern in description.scan_paths for values in pattern.readings(text)]
        return bool(readings) and all(SPLIT in values and not split_of_text(values[SPLIT]) for values in readings)

    return finding_about(
        list(filter(has_unknown_split, others)),
        Code.FILES_UNUSED,
        "scans are left out, because their {split} is not named like train, val or test",
        "To use them, rename it, or write {group} instead and give the split in a split.json.",
    )


def _unclear_patients(
    scans: Mapping[Path, _Fit], drawn: Collection[_Key], description: Description
) -> tuple[Suspicion, ...]:
    """Return the shortest reading of {patient} in each path, if some have several. It keeps most cases together."""
    readings = {}
    for path, fit in scans.items():
        keys = [key for key in fit.readings if key in drawn] or list(fit.readings)
        readings[path] = sorted({values.get(PATIENT, "") for key in keys for values in fit.readings[key]}, key=len)
    if description.declares_patients or all(len(each) == 1 for each in readings.values()):
        return ()
    suspicion = Suspicion(
        {path: each[0] for path, each in readings.items()},
        "another way in which {patient} fits their paths",
        'Write every separator of the name into "scanPath", as in {patient}_{group}_{case}, or give "patientPattern".',
        joins_declared=True,
    )
    return (suspicion,)
