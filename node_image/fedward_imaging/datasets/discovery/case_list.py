"""Make a list of cases from files whose meaning is known, whether patterns, a table or a guess gave it."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable, Suspicion, Unused
from fedward_imaging.datasets.cases import Case, Volume
from fedward_imaging.datasets.description import Description, invalid
from fedward_imaging.datasets.files import names_by_path
from fedward_imaging.datasets.names import UNNAMED_CHANNEL, plain_channel, stem_of
from fedward_imaging.datasets.path_patterns import CASE, CHANNEL, CLASS, PATIENT, SPLIT, Values
from fedward_imaging.datasets.refusals import with_example
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.split_names import cohort_split, split_named
from fedward_imaging.datasets.words import folders_of, relative_path
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.splits import Split


@dataclass(frozen=True, slots=True)
class CaseList:
    """The cases that path patterns, a table or a guess yield, still without final patients, splits and label values.

    Attributes:
        source: the names of the files that list the cases, as shown to the user; "" if the cases were guessed.
        unused: the files that are left aside, with the reason.
        tables: the tables that list the cases.
        telling_columns: the unused table columns whose values differ between rows that give masks of the same scan.
            They may name a label or an observer.
        stray_masks, suspicions: as in `CaseTable`.
    """

    cases: tuple[Case, ...]
    channels: tuple[str, ...]
    source: str = ""
    notices: tuple[SiteFinding, ...] = ()
    unused: Mapping[Path, Unused] = field(default_factory=dict)
    tables: tuple[Path, ...] = ()
    telling_columns: tuple[str, ...] = ()
    stray_masks: tuple[str, ...] = ()
    suspicions: tuple[Suspicion, ...] = ()

    def as_folder(self, layout: str, snapshot: Snapshot) -> CaseTable:
        """Return a `CaseTable`, the description of a dataset, with these cases and without label names or values."""
        folder = CaseTable(
            snapshot,
            layout,
            self.cases,
            self.channels,
            {},
            notices=self.notices,
            unused=self.unused,
            case_tables=self.tables,
            stray_masks=self.stray_masks,
            suspicions=self.suspicions,
        )
        return folder.with_source("cases", self.source) if self.source else folder


@dataclass(slots=True)
class Entry:
    """The files of one case.

    Attributes:
        values: the case's name, patient, split and class, as far as they are given.
        scans: each file with its channel, or with "" if it holds all channels.
        masks: each file with its label, or with "" if it is a label map.
        cohort: a table's own wording for the split. It is not among `values`, from which a case's name may be made.
    """

    values: Values
    scans: list[tuple[str, Path]] = field(default_factory=list)
    masks: list[tuple[str, Path]] = field(default_factory=list)
    cohort: str = ""


def list_cases(entries: Sequence[Entry], description: Description, source: str) -> CaseList:
    """Build the list of a dataset's cases from `entries`, each of which holds the files of one case.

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
            aliases=(entry.values[CASE],) if CASE in entry.values else (),
        )
        cases.append(with_mask_files(case, entry.masks))
    with_others = [case.name for case, entry in zip(cases, entries, strict=True) if len(entry.scans) > len(case.images)]
    notices = finding_about(
        [] if description.channels else with_others,
        Code.FILES_UNUSED,
        "cases have a channel that most others lack, which is left out",
        'List the channels under "channel_names" in dataset.json.',
    )
    return CaseList(tuple(case for case in cases if case.images), channels, source, notices)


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


def stray_mask_notices(masks: Sequence[str]) -> tuple[SiteFinding, ...]:
    """Warn about masks that belong to no scan."""
    return finding_about(
        masks,
        Code.FILES_UNUSED,
        "masks are named after no scan",
        "Add their scans, or correct their names.",
    )


def _channels(entries: Sequence[Entry], description: Description) -> tuple[str, ...]:
    counts = Counter(channel for entry in entries for channel in dict(entry.scans))
    given = [channel_of(each.given[CHANNEL], description) for each in description.scan_paths if each.given]
    # The names of channels leave the site, and one that few cases have may be a patient's.
    common = sorted(name or UNNAMED_CHANNEL for name, count in counts.items() if 2 * count > len(entries))
    channels = tuple(description.channels.values()) or tuple(dict.fromkeys(given or common))
    if not channels or counts.keys().isdisjoint({"", *channels}):
        refused = invalid("gives no channel that most scans have", 'correct {channel} or "channel_names"')
        raise with_example(refused, f"the files give {', '.join(sorted(counts)[:5])}")
    return channels


def _images(entry: Entry, channels: Sequence[str], description: Description) -> dict[str, Volume]:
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


def _names(entries: Sequence[Entry]) -> list[str]:
    """Return a distinct name for each case: the value of its {case} placeholder, or else its file's name.

    Names that collide are extended by the other placeholders' values, or else by their folders.
    """

    def long_name(entry: Entry) -> str:
        return "_".join(entry.values.values())

    def short_name(entry: Entry) -> str:
        channel, path = entry.scans[0]
        return entry.values.get(CASE) or (long_name(entry) if channel else "") or stem_of(path.name)

    names = list(map(short_name, entries))
    long_names = [long_name(entry) if CASE in entry.values else "" for entry in entries]
    paths = names_by_path([entry.scans[0][1] for entry in entries])
    numbered = [f"{path}_{number}" for number, path in enumerate(paths, 1)]
    for longer in (long_names, paths, numbered):
        counts = Counter(map(str.casefold, names))
        names = [new if new and counts[old.casefold()] > 1 else old for old, new in zip(names, longer, strict=True)]
    return names
