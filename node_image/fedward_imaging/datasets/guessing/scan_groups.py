"""Group loose image files into scans, by the channels that their names end with."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

from fedward_imaging.datasets.cases import Case, Volume
from fedward_imaging.datasets.declarations.damage import read_own_description
from fedward_imaging.datasets.declarations.scan_descriptions import CHANNEL_KEYS, ScanDescriptions
from fedward_imaging.datasets.description import DESCRIPTION, Description, invalid
from fedward_imaging.datasets.names import colour_index, distinct_channels, plain_channel, stem_of
from fedward_imaging.datasets.parsing.files import names_by_path, without_unpacked
from fedward_imaging.datasets.parsing.words import folders_of, mentions
from fedward_imaging.datasets.reading.case_list import surplus_fault
from fedward_imaging.datasets.reading.named_masks import MASK_FOLDERS, is_label_file
from fedward_imaging.datasets.regions import BRATS_CHANNELS
from fedward_imaging.io.formats import PICTURES, ending_of
from fedward_protocol.datasets.channels import channel_name
from fedward_protocol.datasets.unopened import is_present
from fedward_protocol.reasons import Reason, RefusedError

LABEL_FOLDERS = frozenset({*MASK_FOLDERS, "labelstr", "labelsts", "labelsva"})
_MODALITIES = (*BRATS_CHANNELS, "ct", "pet", "suv", "adc", "dwi")
_BIDS_EXTRAS = frozenset({"derivatives", "sourcedata"})
_USUAL_CHANNELS = 4
_MAX_CHANNELS = 16

_Part = tuple[int | str | None, Path]
"""A file, with the number or name of the channel at the end of its name."""


def group_scans(
    files: Sequence[Path], channels: Sequence[str], root: Path | None = None, followed: Description | None = None
) -> list[Case]:
    """Group image files into scans, each with one file for all channels or a file per channel, and a distinct name.

    The nearest dataset.json below the dataset's folder `root` numbers the channels. `followed` is the dataset's own.
    """
    return with_distinct_names(scans_among(without_unpacked(files), channels, root=root, followed=followed))


def scan_files(folder: Path, files: Sequence[Path]) -> list[Path]:
    """Return the image files among `files`, except those whose name or folder marks them as masks."""
    images = []
    for path in files:
        folders = map(str.lower, folders_of(folder, path))
        if ending_of(path.name) and not is_label_file(path) and LABEL_FOLDERS.isdisjoint(folders):
            images.append(path)
    return images


def chosen_scans(root: Path, images: Sequence[Path], description: Description) -> list[Path]:
    """Return the images that are scans: those whose paths contain one of the "scanNames" in dataset.json.

    Without that field all images are returned, except those in a BIDS dataset's folders derivatives and sourcedata.
    """
    if description.scan_names:
        chosen = [path for path in images if any(mentions(root, path, text) for text in description.scan_names)]
        if not chosen:
            raise invalid('has "scanNames" that are in the path of no scan', "give words of their folder or names")
        return chosen
    places = [folders_of(root, path) for path in images]
    raw = [path for path, folders in zip(images, places, strict=True) if _BIDS_EXTRAS.isdisjoint(folders)]
    return raw if any(path.name.startswith("sub-") for path in raw) else list(images)


def named_path(path: Path, channels: Sequence[str]) -> Path:
    """Return a file's path without the channel at the end of its name."""
    scan, _ = split_off_channel(path, channels)
    return scan if scan.parent == path.parent else path


def are_perhaps_frames(cases: Sequence[Case]) -> bool:
    """Return whether numbered images that were grouped as the channels of a scan may be frames or slices instead.

    That is suspected if a scan has unusually many of them, or if the files of all cases have the same base name.
    """
    files = [case.image_files for case in cases if len(case.image_files) > 1]
    names = [split_off_channel(each[0], ()) for each in files if ending_of(each[0].name) in PICTURES]
    if not names or not all(isinstance(key, int) for _, key in names):
        return False
    return max(map(len, files)) > _USUAL_CHANNELS or len({scan.name for scan, _ in names}) == 1 < len(names)


def guess_channels(files: Sequence[Path], listed: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the channels that the names of most scans' files give, or else one channel "image".

    Args:
        files: the images of a dataset that declares no channels.
        listed: the cells of the dataset's table. If they name CASE_0001, such numbers count scans and not channels.
    """
    keys = defaultdict(set)
    for path in files:
        scan, key = split_off_channel(path, ())
        keys[scan].add(key)
    usual, count = Counter(map(frozenset, keys.values())).most_common(1)[0]
    if 2 * count > len(keys) and all(isinstance(key, str) for key in usual):
        return tuple(name for name in _MODALITIES if name in usual)
    lists_numbers = any(stem_of(cell).endswith("_0001") for cell in listed if "_0001" in cell)
    # In benign_0000 to benign_0011, more numbers than cases count images.
    are_pictures = ending_of(files[0].name) in PICTURES
    are_many = len(usual) > (max(_USUAL_CHANNELS, min(len(keys), _MAX_CHANNELS)) if are_pictures else _MAX_CHANNELS)
    if 2 * count > len(keys) > 1 and usual == set(range(len(usual))) and not lists_numbers and not are_many:
        return distinct_channels(["image"] * len(usual))
    return ("image",)


def scans_among(
    files: Sequence[Path],
    channels: Sequence[str],
    descriptions: ScanDescriptions | None = None,
    root: Path | None = None,
    followed: Description | None = None,
) -> list[tuple[Path, Case]]:
    """Return each scan with the path from which its name is made later."""
    channels = list(map(plain_channel, channels))
    groups: dict[Path, list[_Part]] = defaultdict(list)
    for path in files:
        scan, channel = split_off_channel(path, channels)
        groups[scan].append((channel, path))
    beside = cache(partial(_numbering, channels=channels, root=root, followed=followed))
    described = cache(partial(described_numbering, channels=channels))
    found = []
    for scan, parts in groups.items():
        folder = parts[0][1].parent
        if descriptions is not None and _depends_on_numbers(parts, channels):
            numbering = described(descriptions, folder)
        else:
            numbering = beside(folder)
        found += _cases(scan, parts, channels, numbering)
    return found


def _depends_on_numbers(parts: Sequence[_Part], channels: Sequence[str]) -> bool:
    """Return whether the order of a scan's files or volumes can decide which of them a model reads as a channel."""
    keys = [key for key, _ in parts]
    if all(isinstance(key, str) for key in keys):
        return False
    return 0 in keys or (len(channels) > 1 and not _are_colours(channels))


def _are_colours(channels: Iterable[str]) -> bool:
    return all(colour_index(name) is not None for name in channels)


def split_off_channel(path: Path, channels: Sequence[str]) -> tuple[Path, int | str | None]:
    """Split a file's path into the path of its scan and the channel that the file's name gives.

    For example, P1_flair.nii gives (P1, "flair"), and P1_0001.nii gives (P1, 1). If the name gives no channel, the
    result is the unchanged path and None.
    """
    stem = stem_of(path.name)
    known = (*channels, *_MODALITIES)
    if channel_name(stem) in known:
        return path.parent, channel_name(stem)
    for separator in re.finditer(r"(?<=[^.])[-_]", stem):
        scan = path.with_name(stem[: separator.start()])
        rest = channel_name(stem[separator.end() :])
        if rest in known and len(rest) > 1:  # eye_R is rather a right eye than a red channel
            return scan, rest
        if separator[0] == "_" and re.fullmatch(r"\d{4}", rest):
            return scan, int(rest)
    return path, None


def _numbering(
    folder: Path, channels: Sequence[str], root: Path | None, followed: Description | None
) -> Mapping[int, str]:
    further = [parent for parent in folder.parent.parents if root in parent.parents]
    for parent in (folder, folder.parent, *further):
        if not is_present(parent / DESCRIPTION):
            continue
        is_followed = followed is not None and followed.path == parent / DESCRIPTION
        description = followed if is_followed else read_own_description(parent / DESCRIPTION, CHANNEL_KEYS)
        if description and not set(channels).isdisjoint(description.channels.values()):
            return description.channels
    return dict(enumerate(channels))


def described_numbering(descriptions: ScanDescriptions, folder: Path, channels: Sequence[str]) -> Mapping[int, str]:
    """Return the channel that each number stands for in a folder of scans to predict."""
    for description in descriptions.of(folder):
        declared = description.channels.values()
        if not set(channels).isdisjoint(declared):
            return description.channels
        # A single channel cannot be confused under another name, and colours are converted.
        if len(declared) > 1 and not _are_colours(declared):
            cause = (
                f"{description.folder / DESCRIPTION} declares the channels {', '.join(declared)}, but the model reads "
                f"{', '.join(channels)}"
            )
            raise RefusedError(Reason.MODALITY_MISSING, cause, "if only the names differ, write the model's there")
    return dict(enumerate(channels))


def _cases(
    scan: Path, parts: list[_Part], channels: Sequence[str], numbering: Mapping[int, str]
) -> list[tuple[Path, Case]]:
    """Join files whose names differ only in a suffix into one scan, unless the suffixes do not denote channels.

    In that case each file is a scan of its own. `numbering` gives the channel that each number in a suffix stands for.
    `parts` holds each file with the channel name or number in its suffix, and `scan` is their path without that suffix.
    Each result comes with the path from which its name is made later.
    """

    def whole(path: Path) -> Case:
        return Case("", {name: Volume(path, number, max(numbering) + 1) for number, name in numbering.items()}, None)

    keys = [key for key, _ in parts]
    if keys in ([None], [0]):
        return [(scan, whole(parts[0][1]))]
    is_colour = _are_colours(channels)
    needs_one_file = len(numbering) == 1 or is_colour
    named = [(numbering.get(key) if isinstance(key, int) else key, path) for key, path in parts]
    images = {name: Volume(path) for name, path in named if name is not None and name in channels}
    is_numbered = all(isinstance(key, int) for key in keys)
    # The digits of IMG_0017 number scans and not channels.
    has_other_numbers = is_numbered and not set(keys) <= set(numbering)
    is_one_file_each = has_other_numbers and (needs_one_file or 0 not in keys)
    is_other_modality = not is_numbered and channels[0] in _MODALITIES
    # A PNG or JPEG holds all its colours, whereas an import writes a NIfTI file for each.
    has_file_per_colour = set(keys) == set(numbering) and ending_of(parts[0][1].name) not in PICTURES
    are_colour_images = is_colour and is_numbered and not has_file_per_colour
    if is_one_file_each or are_colour_images or not (images or is_other_modality or is_numbered):
        return [(path, whole(path)) for _, path in parts]
    case = Case("", images, None)
    if has_other_numbers or sum(name in images for name, _ in named) > len(images):
        case = replace(case, fault=surplus_fault(channels))
    # A lone file keeps its name, unless that is only the channel's.
    is_lone = len(parts) == 1 and needs_one_file and scan != parts[0][1].parent
    return [(parts[0][1] if is_lone else scan, case)]


def with_distinct_names(found: list[tuple[Path, Case]]) -> list[Case]:
    """Name each scan after its path, and make the names distinct even if letter case is ignored.

    The predicted label maps are named after the scans, and must not overwrite each other.
    """
    alike = defaultdict(list)
    for path, case in found:
        alike[stem_of(path.name).casefold()].append((path, case))
    cases = []
    taken: Counter[str] = Counter()
    for group in sorted(alike.values(), key=len):
        for name, (_, case) in zip(names_by_path([path for path, _ in group]), group, strict=True):
            while taken[name.casefold()]:
                taken[name.casefold()] += 1
                name = f"{name}_{taken[name.casefold()]}"
            taken[name.casefold()] = 1
            cases.append(replace(case, name=name))
    return sorted(cases, key=lambda case: case.name)
