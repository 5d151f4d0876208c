"""Make the cases of a description, whether its patterns, its table or its own list gives their files."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import PAIRS_FORMAT, Case, Volume
from fedward_imaging.datasets.description import CaseFiles, Description, invalid
from fedward_imaging.datasets.names import UNNAMED_CHANNEL, plain_channel, stem_of
from fedward_imaging.datasets.parsing.files import names_by_path
from fedward_imaging.datasets.parsing.path_patterns import CASE, CHANNEL, CLASS, PATIENT, SPLIT
from fedward_imaging.datasets.parsing.split_names import cohort_split, split_named
from fedward_imaging.datasets.parsing.words import folders_of, relative_path
from fedward_imaging.datasets.refusals import with_example
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason
from fedward_protocol.splits import Split


def list_cases(snapshot: Snapshot, description: Description, entries: Sequence[CaseFiles]) -> CaseTable:
    """Return a table with a case for each entry, still without the meaning of its masks.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if a case has two files for one channel.
    """
    channels = _channels(entries, description)
    cases = []
    for name, entry in zip(_names(entries), entries, strict=True):
        folders = [each for _, path in entry.scans for each in folders_of(description.folder, path)]
        split = cohort_split(split_named(entry.values.get(SPLIT, "")), [entry.cohort] if entry.cohort else folders)
        case = Case(
            name,
            _images(entry, channels, description),
            None,
            patient=entry.values.get(PATIENT),
            split=split or Split.UNDECIDED,
            classes={CLASS: entry.values[CLASS]} if CLASS in entry.values else {},
            aliases=(entry.values[CASE],) if entry.values.get(CASE, name) != name else (),
            fault=surplus_fault(channels) if entry.has_surplus else None,
        )
        cases.append(with_mask_files(case, entry.masks))
    with_others = [case.name for case, entry in zip(cases, entries, strict=True) if len(entry.scans) > len(case.images)]
    notices = finding_about(
        [] if description.channels else with_others,
        Code.FILES_UNUSED,
        "cases have a channel that most others lack, which is left out",
        'List the channels under "channel_names" in dataset.json.',
    )
    with_scans = tuple(case for case in cases if case.images)
    return CaseTable(snapshot, PAIRS_FORMAT, with_scans, channels, {}, notices=notices)


def with_mask_files(scan: Case, masks: Sequence[tuple[str, Path]]) -> Case:
    """Attach masks to a scan, and join those of one label.

    Each mask comes with its label's name, or with "" if it is a label map.
    """
    by_label = defaultdict(list)
    for label, path in masks:
        by_label[label].append(path)
    volumes = {}
    for label, paths in by_label.items():
        first, *further = sorted(paths, key=lambda path: len(path.name))
        volumes[label] = Volume(first, further=tuple(further))
    return replace(scan, label=volumes.pop("", None), masks=volumes)


def mask_files(case: Case) -> list[tuple[str, Path]]:
    """Return a case's mask files, each with its label's name, or with "" if it is a label map."""
    volumes = {"": case.label} if case.label else case.masks
    return [(label, path) for label, volume in volumes.items() for path in (volume.path, *volume.further)]


def channel_of(text: str, description: Description) -> str:
    """Return the name of the channel that `text`, a part of a file's path or a table's cell, refers to.

    `text` is either the channel's name, or its number in dataset.json.
    """
    if text.isdecimal() and text not in description.channels.values():
        return description.channels.get(int(text), text)
    return plain_channel(text) if text else ""


def surplus_fault(channels: Sequence[str]) -> tuple[Reason, str, str]:
    """Return the fault of a scan that has more files than there are channels."""
    remedy = f"give one file for each of {', '.join(channels)}"
    return Reason.CASE_UNREADABLE, "a scan has more files than channels", remedy


def stray_mask_notices(masks: Sequence[str]) -> tuple[SiteFinding, ...]:
    """Warn about masks that belong to no scan."""
    return finding_about(
        masks,
        Code.FILES_UNUSED,
        "masks are named after no scan",
        "Add their scans, or correct their names.",
    )


def _channels(entries: Sequence[CaseFiles], description: Description) -> tuple[str, ...]:
    counts = Counter(channel for entry in entries for channel in dict(entry.scans))
    given = [channel_of(each.given[CHANNEL], description) for each in description.scan_paths if each.given]
    # The names of channels leave the site, and one that few cases have may be a patient's.
    common = sorted(name or UNNAMED_CHANNEL for name, count in counts.items() if 2 * count > len(entries))
    channels = tuple(description.channels.values()) or tuple(dict.fromkeys(given or common))
    if not channels or counts.keys().isdisjoint({"", *channels}):
        refused = invalid("gives no channel that most scans have", 'correct {channel} or "channel_names"')
        raise with_example(refused, f"the files give {', '.join(sorted(counts)[:5])}")
    return channels


def _images(entry: CaseFiles, channels: Sequence[str], description: Description) -> dict[str, Volume]:
    files: dict[str, Path] = {}
    for channel, path in entry.scans:
        if files.setdefault(channel, path) != path and channel in ("", *channels):
            both = " and ".join(relative_path(description.folder, each) for each in (files[channel], path))
            refused = invalid("gives a case two files for one channel", "tell them apart by their case or channel")
            raise with_example(refused, both)
    if "" in files:
        numbers = description.channels or dict(enumerate(channels))
        return {name: Volume(files[""], number, max(numbers) + 1) for number, name in numbers.items()}
    return {name: Volume(files[name]) for name in channels if name in files}


def _names(entries: Sequence[CaseFiles]) -> list[str]:
    """Return a distinct name for each case: the value of its {case} placeholder, or else its file's name.

    Names that collide are extended by the other placeholders' values, or else by their folders.
    """

    def long_name(entry: CaseFiles) -> str:
        return "_".join(entry.values.values())

    def short_name(entry: CaseFiles) -> str:
        channel, path = entry.scans[0]
        return entry.values.get(CASE) or (long_name(entry) if channel else "") or stem_of(path.name)

    names = list(map(short_name, entries))
    if len(set(map(str.casefold, names))) == len(names):
        return names
    long_names = [long_name(entry) if CASE in entry.values else "" for entry in entries]
    paths = names_by_path([entry.scans[0][1] for entry in entries])
    numbered = [f"{path}_{number}" for number, path in enumerate(paths, 1)]
    for longer in (long_names, paths, numbered):
        counts = Counter(map(str.casefold, names))
        names = [new if new and counts[old.casefold()] > 1 else old for old, new in zip(names, longer, strict=True)]
    return names
