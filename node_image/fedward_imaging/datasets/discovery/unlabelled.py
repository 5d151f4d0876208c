"""Find the scans to apply a model to."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

from fedward_imaging.datasets.cases import Case, Volume
from fedward_imaging.datasets.common_grid import scans_with_common_grid
from fedward_imaging.datasets.declared_files import read_own_description
from fedward_imaging.datasets.description import DESCRIPTION, Description, invalid, read_description
from fedward_imaging.datasets.discovery.brats import BRATS_CHANNELS
from fedward_imaging.datasets.discovery.case_list import surplus_fault
from fedward_imaging.datasets.discovery.described import described_cases
from fedward_imaging.datasets.discovery.mask_content import content_of
from fedward_imaging.datasets.discovery.masks import MASK_FOLDERS, is_label_file
from fedward_imaging.datasets.discovery.pairing import without_masks
from fedward_imaging.datasets.files import count_kinds, names_by_path, without_unpacked
from fedward_imaging.datasets.incomplete import allow_missing, images_among
from fedward_imaging.datasets.names import distinct_channels, plain_channel, stem_of
from fedward_imaging.datasets.scan_descriptions import CHANNEL_KEYS, ScanDescriptions, descriptions_in
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.voxels.colours import colour_index
from fedward_imaging.datasets.words import folders_of, mentions
from fedward_imaging.io.formats import PICTURES, ending_of
from fedward_imaging.io.reading import read_file
from fedward_protocol.datasets.channels import channel_name
from fedward_protocol.datasets.unopened import is_present
from fedward_protocol.reasons import Reason, RefusedError

_LABEL_FOLDERS = frozenset({*MASK_FOLDERS, "labelstr", "labelsts", "labelsva"})
_MODALITIES = (*BRATS_CHANNELS, "ct", "pet", "suv", "adc", "dwi")
_BIDS_EXTRAS = frozenset({"derivatives", "sourcedata"})
_USUAL_CHANNELS = 4
_MAX_CHANNELS = 16

_Part = tuple[int | str | None, Path]
"""A file, with the number or name of the channel at the end of its name."""


def find_scans(inputs: Sequence[Path], channels: Sequence[str]) -> list[Case]:
    """Group files into scans with distinct names.

    A scan is one file with all channels, or files named CASE_0000, CASE_CHANNEL or CASE/CHANNEL. Numbers and the
    volumes of a file follow the dataset.json that `ScanDescriptions` finds, else the order of `channels`. A folder
    whose dataset.json has a "scanPath" is read by that.

    Args:
        inputs: files, and folders that are searched at any depth, without the labels in them.
        channels: the names of the model's input channels.

    Raises:
        RefusedError: DATASET_EMPTY if an input is missing or has no image. MODALITY_MISSING if a dataset.json numbers
            several channels, of which the model has none.
    """
    described = {description.folder: description for given in inputs for description in _with_scan_paths(given)}
    files = _undescribed_files(inputs, described.keys())
    descriptions = ScanDescriptions(inputs, [*files, *(folder / DESCRIPTION for folder in described)])
    found = _scans(files, channels, descriptions)
    for description in described.values():
        found += _described_scans(description, channels, descriptions)
    if len(inputs) == 1 and inputs[0].is_file():
        # Given alone, ct.nii.gz is not named after the folder that it happens to lie in.
        found = [(inputs[0] if path == inputs[0].parent.resolve() else path, case) for path, case in found]
    return scans_with_common_grid(with_distinct_names(found), descriptions)


def with_incomplete_scans(scans: Sequence[Case], inputs: Sequence[Path], channels: Sequence[str]) -> list[Case]:
    """Return the scans to predict, marked so that they may lack channels.

    That is not allowed if an unused image among `inputs` may be a missing channel under a wrong name.
    """
    scans = [_as_first_channel(scan) for scan in scans]
    # A file whose name has no channel is taken for a scan with all of them.
    used = {volume.path for scan in scans for volume in scan.images.values() if volume.channel is None}
    used.update(path for scan in scans if set(scan.images) < set(channels) for path in scan.image_files)
    files = [given.parent.resolve() / given.name for given in inputs if given.is_file()]
    for folder in (given.resolve() for given in inputs if given.is_dir()):
        files += without_masks(folder, scan_files(folder, Snapshot.take(folder).files))
    return allow_missing(scans, channels, [path for path in images_among(files) if path not in used])


def _as_first_channel(scan: Case) -> Case:
    """Treat a lone file CASE_0000 that holds one volume as the scan's first channel, and not as all of its channels."""
    if len(scan.images) < 2 or len(scan.image_files) > 1 or _split_name(scan.image_files[0], ())[1] != 0:
        return scan
    (path,) = scan.image_files
    with suppress(RefusedError):  # reported when the scan is read
        if read_file(path).values.shape[3] == 1 and all(colour_index(name) is None for name in scan.images):
            return replace(scan, images={name: Volume(path) for name, each in scan.images.items() if not each.channel})
    return scan


def group_scans(
    files: Sequence[Path], channels: Sequence[str], root: Path | None = None, followed: Description | None = None
) -> list[Case]:
    """Group image files into scans, each with one file for all channels or a file per channel, and a distinct name.

    A dataset.json below the dataset's folder `root` numbers the channels of the scans below it, as in `find_scans`.
    `followed` is the dataset's own.
    """
    return with_distinct_names(_scans(without_unpacked(files), channels, root=root, followed=followed))


def scan_files(folder: Path, files: Sequence[Path]) -> list[Path]:
    """Return the image files among `files`, except those whose name or folder marks them as masks."""
    images = []
    for path in files:
        folders = map(str.lower, folders_of(folder, path))
        if ending_of(path.name) and not is_label_file(path) and _LABEL_FOLDERS.isdisjoint(folders):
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
    scan, _ = _split_name(path, channels)
    return scan if scan.parent == path.parent else path


def are_perhaps_frames(cases: Sequence[Case]) -> bool:
    """Return whether numbered images that were grouped as the channels of a scan may be frames or slices instead.

    That is suspected if a scan has unusually many of them, or if the files of all cases have the same base name.
    """
    files = [case.image_files for case in cases if len(case.image_files) > 1]
    names = [_split_name(each[0], ()) for each in files if ending_of(each[0].name) in PICTURES]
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
        scan, key = _split_name(path, ())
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


def _scans(
    files: Sequence[Path],
    channels: Sequence[str],
    descriptions: ScanDescriptions | None = None,
    root: Path | None = None,
    followed: Description | None = None,
) -> list[tuple[Path, Case]]:
    channels = list(map(plain_channel, channels))
    groups: dict[Path, list[_Part]] = defaultdict(list)
    for path in files:
        scan, channel = _split_name(path, channels)
        groups[scan].append((channel, path))
    beside = cache(partial(_numbering, channels=channels, root=root, followed=followed))
    described = cache(partial(_described_numbering, channels=channels))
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


def _with_scan_paths(given: Path) -> list[Description]:
    """Return the descriptions of the datasets in an input that locate their scans with the pattern "scanPath"."""
    if not given.is_dir():
        return []
    root = given.resolve()
    if is_present(root / DESCRIPTION):
        found = [read_description(root / DESCRIPTION)]
        return found if found[0].scan_paths else []
    paths = descriptions_in(root)
    folders = {path.parent for path in paths}
    found = []
    for path in paths:
        is_topmost = folders.isdisjoint(path.parent.parents)
        if is_topmost and (description := read_own_description(path)) and description.scan_paths:
            found.append(description)
    return found


def _described_scans(
    description: Description, channels: Sequence[str], descriptions: ScanDescriptions
) -> list[tuple[Path, Case]]:
    """Return the scans that match the pattern "scanPath" in a dataset.json.

    Each scan comes with the path from which its name is made later.
    """
    folder = description.folder
    numbering = dict(_described_numbering(descriptions, folder, list(map(plain_channel, channels))))
    cases = described_cases(Snapshot.take(folder), replace(description, channels=numbering)).cases
    return [(folder / case.name, Case("", case.images, None)) for case in cases]


def _undescribed_files(inputs: Sequence[Path], described: Set[Path]) -> list[Path]:
    """Return the image files of the inputs that lie outside the `described` folders."""
    others = [given for given in inputs if given.resolve() not in described]
    return [path for path in _image_files(others) if described.isdisjoint(path.parents)]


def _image_files(inputs: Sequence[Path]) -> list[Path]:
    found = []
    for given in inputs:
        if not given.exists():
            raise RefusedError(Reason.DATASET_EMPTY, "an input does not exist", "check its path")
        if given.is_dir():
            found += _images_in(given.resolve())
        else:
            found.append(given.parent.resolve() / given.name)
    return without_unpacked(list(dict.fromkeys(found)))


def _images_in(folder: Path) -> list[Path]:
    files = Snapshot.take(folder).files
    images = without_masks(folder, scan_files(folder, files))
    images += _scans_named_like_masks(folder, files, images)
    if not images:
        cause = f"no scan found among {count_kinds(files)}"
        remedy = "expected DICOM, NIfTI, NRRD, MetaImage, PNG, TIFF or JPEG"
        raise RefusedError(Reason.DATASET_EMPTY, cause, remedy)
    return images


def _scans_named_like_masks(folder: Path, files: Sequence[Path], scans: Sequence[Path]) -> list[Path]:
    """Return the files that are named like masks, such as with_mask.nii.gz, but whose voxel values are a scan's."""
    stems = tuple(stem_of(path.name) for path in scans)
    found = []
    for path in files:
        ending = ending_of(path.name)
        is_beside_scans = _LABEL_FOLDERS.isdisjoint(map(str.lower, folders_of(folder, path)))
        # A mask that was compressed or smoothed has as many values as the image that it is named after.
        is_of_a_picture = ending in PICTURES and path.name.startswith(stems)
        if ending and is_label_file(path) and is_beside_scans and not is_of_a_picture:
            content = content_of(path)
            if content is not None and content.values is None:
                found.append(path)
    return found


def _split_name(path: Path, channels: Sequence[str]) -> tuple[Path, int | str | None]:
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


def _described_numbering(descriptions: ScanDescriptions, folder: Path, channels: Sequence[str]) -> Mapping[int, str]:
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
