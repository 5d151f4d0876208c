"""Find cases whose labels have names instead of numbers: a mask file for each organ, or segments in a header."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import IGNORE, MASKS_FORMAT, Case, Legend, Volume
from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.names import is_default_segment_name, stem_of
from fedward_imaging.datasets.parsing.files import distinct_images, names_by_path
from fedward_imaging.datasets.parsing.labels import numbered
from fedward_imaging.datasets.regions import BRATS_CHANNELS
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.io.formats import NRRD, PICTURES, SEGMENTS, TIFF, ending_of
from fedward_imaging.io.nrrd_files import read_segments
from fedward_protocol.datasets.channels import channel_name, is_ct
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code, finding_about
from fedward_protocol.reasons import Reason, RefusedError

MASK_FOLDERS = ("segmentations", "segmentation", "masks", "labels")

_LABEL_FILE = re.compile(r"(^|[-_. ])(seg|segmentation|label|labelmap|mask|gt)s?$", re.IGNORECASE)
_LABEL_WORD = re.compile(r"(?<![a-z])(seg|segment|segmentation|label|labelmap|mask|gt)s?(?![a-z])")


class UnnamedMasksError(RefusedError):
    """Raised if mask names cannot serve as label names, because no two cases have a mask of the same name."""


@dataclass(frozen=True, slots=True)
class _Group:
    """The image, 3D Slicer segmentation and mask files of one case.

    `path` is the folder or file after which the case is named.
    """

    path: Path
    images: list[Path]
    segments: list[Path]
    masks: list[Path]


def find_masks(snapshot: Snapshot) -> CaseTable | None:
    """Find the cases that have one mask file per label, or a 3D Slicer segmentation; None if there are none.

    The result also has the unlabelled cases that lie beside them.
    """
    description = snapshot.description
    groups = _groups(snapshot.files)
    if not groups:
        return None
    channels = tuple(description.channels.values()) or _common_channels(groups)
    names = names_by_path([group.path for group in groups])
    cases = [_case(name, group, channels) for name, group in zip(names, groups, strict=True)]
    if not any(case.images for case in cases):
        return None  # many scans beside one folder of masks, whose names are those of cases and not of organs
    notices = finding_about(
        [case.name for case, group in zip(cases, groups, strict=True) if len(group.images) > len(case.images)],
        Code.FILES_UNUSED,
        "cases have images that match none of the dataset's channels",
        'Name each image after its channel, and list the channels under "channel_names" in a dataset.json.',
    )
    folder = CaseTable(snapshot, MASKS_FORMAT, tuple(cases), channels, description.labels, notices=notices)
    return folder if description.labels else with_named_labels(folder, description)


def is_label_file(path: Path) -> bool:
    """Return whether a file beside a scan is named like labels, such as combined_labels.nii.gz."""
    return ending_of(path.name) in SEGMENTS or _LABEL_FILE.search(stem_of(path.name)) is not None


def without_label_word(stem: str) -> str:
    """Return a mask's name without the word that marks it as one, such as CASE for CASE_mask."""
    return _LABEL_FILE.sub("", stem)


def without_numbered_masks(images: Sequence[Path]) -> list[Path]:
    """Leave out files such as CASE_mask_2.png that lie beside their CASE.png."""
    stems = {stem_of(str(path)) for path in images}

    def is_mask(path: Path) -> bool:
        unnumbered = stem_of(str(path)).rstrip("0123456789").rstrip("-_. ")
        word = _LABEL_FILE.search(unnumbered)
        return word is not None and unnumbered[: word.start()] in stems

    return [path for path in images if not is_mask(path)]


def without_previews(images: list[Path]) -> list[Path]:
    """Return only the volumes and TIFF files among one folder's images, or all images if there are none of those.

    Other 2D images that lie beside a volume are taken for previews of it.
    """
    volumes = [path for path in images if ending_of(path.name) in TIFF or ending_of(path.name) not in PICTURES]
    return volumes or images


def with_masks(case: Case, paths: Sequence[Path], prefix: str = "") -> Case:
    """Return `case` with these mask files attached.

    A mask's label is its file name without the ending, and without `prefix` or else the case's name.
    """
    masks = {_own_name(path, prefix or case.name): Volume(path) for path in without_previews(list(paths))}
    return replace(case, masks=masks)


def has_layers(case: Case) -> bool:
    """Return whether a case's labels can overlap, because it has several mask files or 3D Slicer layers."""
    return len(case.masks) > 1 or len({layer for _, layer in _segments(case)}) > 1


def check_masks(table: CaseTable) -> CaseTable:
    """Mark as unusable each case that lacks the mask of a required label, and warn about masks of unknown labels.

    Reading a missing mask as empty would teach the model that the organ is background.
    """
    held = {label_name(name) for case in table.cases for name in case.masks}
    if not held:
        return table
    # A label of several values is made up of others, unless it has masks itself.
    needed = [name for name in table.label_values if len(table.labels[name]) == 1 or label_name(name) in held]
    needed = [name for name in needed if name not in table.undrawn and not table.description.missing_is_empty]
    known = {"background", *map(label_name, table.labels)}
    notices = finding_about(
        [case.name for case in table.cases if not known.issuperset(map(label_name, case.masks))],
        Code.FILES_UNUSED,
        "cases have masks that match none of the dataset's labels",
        'List every structure to segment under "labels" in dataset.json.',
    )
    # A name that few cases have may be a patient's.
    rare = {name for name, holders in table.named_by.items() if 2 * len(holders) <= len(table.cases)}
    cases = tuple(_require_masks(case, needed, rare) for case in table.cases)
    return replace(table, cases=cases, notices=table.notices + notices)


def _require_masks(case: Case, needed: list[str], rare: set[str]) -> Case:
    own = set(map(label_name, case.masks))
    missing = [name for name in needed if label_name(name) not in own]
    if not case.masks or not missing:
        return case
    shown = [name for name in missing if name not in rare]
    cause = f"a case has no mask for {', '.join(shown[:3]) or 'a label that few cases have'}"
    remedy = (
        'add the file, or in dataset.json set "missingMasks": "empty", list the label as "undrawn", '
        'or choose the "labels"'
    )
    return replace(case, fault=(Reason.LABEL_MISSING, cause, remedy))


def _groups(files: Sequence[Path]) -> list[_Group]:
    folders: dict[Path, list[Path]] = defaultdict(list)
    masks: dict[Path, list[Path]] = defaultdict(list)
    for path in distinct_images(files):
        is_inside = path.parent.name.lower() in MASK_FOLDERS
        folder = path.parent.parent if is_inside else path.parent
        is_mask = is_inside and ending_of(path.name) not in SEGMENTS
        (masks if is_mask else folders)[folder].append(path)
    groups = []
    for folder in sorted({*folders, *masks}):
        segments = [path for path in folders[folder] if ending_of(path.name) in SEGMENTS]
        images = without_previews([path for path in folders[folder] if not is_label_file(path)])
        pairs = {stem_of(path.name): path for path in segments}
        if sum(stem_of(path.name) in pairs for path in images) > 1:  # CASE.nrrd beside CASE.seg.nrrd
            for image in images:
                own = pairs.get(stem_of(image.name))
                groups.append(_Group(image, [image], [own] if own else [], []))
        else:
            groups.append(_Group(folder, images, segments, masks[folder]))
    parents = {group.path.parent for group in groups if group.images and (group.segments or group.masks)}
    return [group for group in groups if group.path.parent in parents]


def _own_name(path: Path, case: str) -> str:
    """Return a file's stem without the name of its case: P01_liver gives liver."""
    name = re.escape(stem_of(case))
    return re.sub(rf"^{name}[-_. ]+(?=.)|(?<=.)[-_. ]+{name}$", "", stem_of(path.name))


def _named_images(group: _Group) -> dict[str, Path]:
    return {channel_name(_own_name(path, group.path.name)): path for path in group.images}


def is_modality(name: str) -> bool:
    """Return whether a channel is named after a usual modality or sequence."""
    return name in ("ct", "cta", "mr", "mri", "pet", "us", "adc", "dwi", *BRATS_CHANNELS)


def _common_channels(groups: list[_Group]) -> tuple[str, ...]:
    """Return the channel names of a dataset that declares none: the image names that most cases have.

    A name that only one case has counts only if it is a modality, because it may be a patient's name.
    """
    # As a channel, a file such as mask_liver, or a copy of a mask, would show the network the answer.
    organs = {label_name(_own_name(path, group.path.name)) for group in groups for path in group.masks}
    names = [name for group in groups for name in _named_images(group)]
    counts = Counter(name for name in names if not _LABEL_WORD.search(name) and label_name(name) not in organs)
    common = [name for name, count in counts.items() if 2 * count > len(groups) and (count > 1 or is_modality(name))]
    return tuple(sorted(common)) or ("ct" if counts and all(map(is_ct, counts)) else "image",)


def _case(name: str, group: _Group, channels: tuple[str, ...]) -> Case:
    named = _named_images(group)
    images = {channel: Volume(named[channel]) for channel in channels if channel in named}
    if not images and len(named) == 1:
        [(own, path)] = named.items()
        is_other_modality = is_modality(own) and is_ct(own) != is_ct(channels[0])
        if not is_other_modality:
            images = {channel: Volume(path, index, len(channels)) for index, channel in enumerate(channels)}
    case = Case(name, images, None)
    if len(group.segments) + bool(group.masks) > 1:
        return replace(case, fault=(Reason.LABEL_CONVENTION, "a case has several segmentations", "keep one of them"))
    if _repeats_a_mask(group):
        remedy = 'keep one of them, or choose one with "scanPath" and "maskPath" in dataset.json'
        return replace(case, fault=(Reason.LABEL_CONVENTION, "a case has the same mask in two folders", remedy))
    if group.segments:
        return replace(case, label=Volume(group.segments[0]))
    return with_masks(case, group.masks, group.path.name)


def _repeats_a_mask(group: _Group) -> bool:
    """Return whether two of a case's folders, such as masks/ and labels/, have a mask of the same name."""
    places = {(label_name(_own_name(path, group.path.name)), path.parent) for path in without_previews(group.masks)}
    return len({name for name, _ in places}) < len(places)


def _segments(case: Case) -> list[tuple[str, int]]:
    if case.label is None or ending_of(case.label.path.name) not in NRRD:
        return []
    return [(segment.name, segment.layer) for segment in read_segments(case.label.path)]


def has_named_segments(case: Case) -> bool:
    """Return whether the header of a case's label map has a segment that somebody has named."""
    return not all(is_default_segment_name(name) for name, _ in _segments(case))


def with_named_labels(table: CaseTable, description: Description) -> CaseTable:
    """Return the dataset with labels made from the names of its mask files and segments.

    The labels are numbered in alphabetical order.
    """
    drawn = [(case, name) for case in table.cases for name in (*case.masks, *dict(_segments(case)))]
    holders = defaultdict(set)
    for case, name in drawn:
        holders[label_name(name)].add(case.name)
    labelled = len({case.name for case, _ in drawn})
    if labelled > 1 and max(map(len, holders.values())) == 1:
        cause = "no two cases have a mask or segment of the same name"
        remedy = "name each after its organ, such as liver"
        raise UnnamedMasksError(Reason.DATASET_FORMAT_UNKNOWN, cause, remedy)
    if labelled > 2 and not description.missing_is_empty:
        # As a label, one stray file would make all other cases unusable.
        drawn = [(case, name) for case, name in drawn if not _is_stray(case, name, holders[label_name(name)])]
    counts = Counter([*(name for _, name in drawn), *description.undrawn])
    labels = numbered(name for name, _ in counts.most_common())
    declared = set(map(label_name, description.undrawn))
    named_by = {name: frozenset(holders[label_name(name)]) for name in labels if label_name(name) not in declared}
    named = set().union(*holders.values())
    cases = tuple(case if case.name in named or len(labels) < 2 else _without_numbers(case) for case in table.cases)
    return replace(table, cases=cases, labels=labels, named_by=named_by)


def _without_numbers(case: Case) -> Case:
    """Allow only the background in a label map without names, because its numbers need not be alphabetical."""
    return replace(case, label=replace(case.label, legend=Legend(numbers=((0, 0),)))) if case.label else case


def _is_stray(case: Case, name: str, holders: set[str]) -> bool:
    return name in case.masks and len(holders) == 1 and label_name(name) != IGNORE
