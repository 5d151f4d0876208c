"""Find the scans to apply a model to, and their masks. These files need not form a dataset."""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import PAIRS_FORMAT, Case, Labels, Volume
from fedward_imaging.datasets.checking.incomplete import allow_missing, images_among
from fedward_imaging.datasets.declarations.damage import read_own_description
from fedward_imaging.datasets.declarations.scan_descriptions import ScanDescriptions, descriptions_in
from fedward_imaging.datasets.description import DESCRIPTION, Description, read_description
from fedward_imaging.datasets.finding.lesions import find_masks, lesion_labels, with_masks
from fedward_imaging.datasets.finding.separate_masks import declared_dataset, loose_pairs, pair_separate_masks
from fedward_imaging.datasets.guessing.mask_content import content_of
from fedward_imaging.datasets.guessing.pairing import without_masks
from fedward_imaging.datasets.guessing.scan_groups import (
    LABEL_FOLDERS,
    described_numbering,
    scan_files,
    scans_among,
    split_off_channel,
    with_distinct_names,
)
from fedward_imaging.datasets.legend.resolve import read_legends
from fedward_imaging.datasets.names import colour_index, plain_channel, stem_of
from fedward_imaging.datasets.parsing.files import count_kinds, distinct_images, without_unpacked
from fedward_imaging.datasets.parsing.words import folders_of
from fedward_imaging.datasets.reading.case_tables import tabled_cases
from fedward_imaging.datasets.reading.common_grid import scans_with_common_grid
from fedward_imaging.datasets.reading.named_masks import is_label_file
from fedward_imaging.datasets.reading.patterns import described_cases
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.io.formats import PICTURES, ending_of
from fedward_imaging.io.reading import read_file
from fedward_protocol.datasets.unopened import is_present
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import Reason, RefusedError

# This includes what a prediction needs from the package's internal folders.
__all__ = [
    "distinct_images",
    "find_masks",
    "find_scans",
    "find_separate_masks",
    "lesion_labels",
    "with_distinct_names",
    "with_incomplete_scans",
    "with_masks",
]


def find_scans(inputs: Sequence[Path], channels: Sequence[str]) -> list[Case]:
    """Group files into scans with distinct names.

    A scan is one file with all channels, or files named CASE_0000, CASE_CHANNEL or CASE/CHANNEL. Numbers and the
    volumes of a file follow the dataset.json that `ScanDescriptions` finds, else the order of `channels`. A folder
    whose dataset.json has a "scanPath" is read by that. A "caseTable" gives the files and names of the scans it lists.

    Args:
        inputs: files, and folders that are searched at any depth, without the labels in them.
        channels: the names of the model's input channels.

    Raises:
        RefusedError: DATASET_EMPTY if an input is missing or has no image. MODALITY_MISSING if a dataset.json numbers
            several channels, of which the model has none.
    """
    datasets = {description.folder: description for given in inputs for description in _datasets_in(given)}
    described = {folder: description for folder, description in datasets.items() if description.scan_paths}
    files = _undescribed_files(inputs, described.keys())
    descriptions = ScanDescriptions(inputs, [*files, *(folder / DESCRIPTION for folder in described)])
    listed = [row for description in datasets.values() for row in _listed_cases(description)]
    found = _scans_beside_rows(files, listed, channels, descriptions)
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
    if len(scan.images) < 2 or len(scan.image_files) > 1 or split_off_channel(scan.image_files[0], ())[1] != 0:
        return scan
    (path,) = scan.image_files
    with suppress(RefusedError):  # reported when the scan is read
        if read_file(path).values.shape[3] == 1 and all(colour_index(name) is None for name in scan.images):
            return replace(scan, images={name: Volume(path) for name, each in scan.images.items() if not each.channel})
    return scan


def _datasets_in(given: Path) -> list[Description]:
    """Return the topmost descriptions in an input."""
    if not given.is_dir():
        return []
    root = given.resolve()
    if is_present(root / DESCRIPTION):
        return [read_description(root / DESCRIPTION)]
    paths = descriptions_in(root)
    folders = {path.parent for path in paths}
    found = []
    for path in paths:
        is_topmost = folders.isdisjoint(path.parent.parents)
        if is_topmost and (description := read_own_description(path)):
            found.append(description)
    return found


def _listed_cases(description: Description) -> list[tuple[Path, Case]]:
    """Return the cases of a dataset's "caseTable", each with the path from which its name is made later."""
    if not description.case_tables:
        return []
    try:
        table = tabled_cases(Snapshot.take(description.folder))
    except RefusedError:
        # A site's dataset.json may have been copied beside new scans, only to number their channels.
        return []
    return [(description.folder / case.name, case) for case in (*table.cases, *table.test_cases)]


def _scans_beside_rows(
    files: Sequence[Path], listed: Sequence[tuple[Path, Case]], channels: Sequence[str], descriptions: ScanDescriptions
) -> list[tuple[Path, Case]]:
    """Return the scans of the `listed` cases, and those among the other `files`, which were perhaps added later."""
    wanted = set(map(plain_channel, channels))
    found = []
    names: dict[Path, Path] = {}
    for name, case in listed:
        images = {channel: each for channel, each in case.images.items() if channel in wanted and each.channel is None}
        if images:
            found.append((name, Case("", images, None)))
        else:
            # One file holds all channels, or the model has other names for them, so their numbers decide.
            names |= dict.fromkeys(case.image_files, name)
    known = {path for _, case in listed for path in case.files}
    others = [*names, *(path for path in files if path not in known)]
    for path, scan in scans_among(others, channels, descriptions):
        found.append((next((names[each] for each in scan.image_files if each in names), path), scan))
    return found


def _described_scans(
    description: Description, channels: Sequence[str], descriptions: ScanDescriptions
) -> list[tuple[Path, Case]]:
    """Return the scans that match the pattern "scanPath" in a dataset.json.

    Each scan comes with the path from which its name is made later.
    """
    folder = description.folder
    numbering = dict(described_numbering(descriptions, folder, list(map(plain_channel, channels))))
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
        is_beside_scans = LABEL_FOLDERS.isdisjoint(map(str.lower, folders_of(folder, path)))
        # A mask that was compressed or smoothed has as many values as the image that it is named after.
        is_of_a_picture = ending in PICTURES and path.name.startswith(stems)
        if ending and is_label_file(path) and is_beside_scans and not is_of_a_picture:
            content = content_of(path)
            if content is not None and content.values is None:
                found.append(path)
    return found


def find_separate_masks(
    root: Path, files: Sequence[Path], scans: Sequence[Case], series: Mapping[str, str], predicted: Labels
) -> CaseTable:
    """Return the masks among the `files` of a folder without scans as a dataset, each with the images of its scan.

    `series` is as in `pair_separate_masks`. `predicted` has the labels of a segmentation that wrote the masks.

    Raises:
        RefusedError: The folder has no mask, or its dataset.json is invalid.
    """
    if not predicted and (declared := declared_dataset(root, scans)):
        return declared
    masks = tuple(Case(str(path), {}, Volume(path)) for path in files if ending_of(path.name))
    if not masks:
        raise RefusedError(Reason.LABEL_MISSING, "has no mask", "expected NIfTI, NRRD, MetaImage, PNG or TIFF")
    # All masks count, because those of the given scans alone might lack the lesion and show only an organ.
    table = masks_without_scans(root, masks, files, predicted)
    by_path = {mask.files[0]: mask for mask in table.cases}
    paired = []
    found = pair_separate_masks(root, list(by_path), scans, series, are_predicted=bool(predicted))
    for scan in found:
        assert scan.label is not None
        mask = by_path[scan.label.path]
        assert mask.label is not None
        paired.append(replace(mask, images=scan.images, label=replace(mask.label, further=scan.label.further)))
    notices = table.notices
    if loose := loose_pairs(root, [scan for scan in found if scan.name not in series]):
        # Unlike the two folders of a dataset, these may have nothing in common but their numbering.
        image, label = loose[0]
        message = (
            f"masks were paired with scans by a part of their names, such as {label.relative_to(root)} with "
            f"{image.name}; check that these masks were drawn on these scans"
        )
        notices += (SiteFinding.of(Code.LABELS_ASSUMED, len(loose), message, ""),)
    return replace(table, cases=tuple(paired), notices=notices)


def masks_without_scans(root: Path, masks: Sequence[Case], files: Sequence[Path], known: Labels) -> CaseTable:
    """Return masks as a dataset. Unless its labels are `known`, a dataset.json in or above `root` may name them."""
    folder = CaseTable(Snapshot(root), PAIRS_FORMAT, tuple(masks), (), known)
    if known:
        return folder
    declared = next(filter(is_present, (root / DESCRIPTION, root.parent / DESCRIPTION)), None)
    description = read_description(declared) if declared else Description(root)
    found = read_legends(description, files, masks, description.labels, PAIRS_FORMAT)
    return replace(
        folder, cases=tuple(found.cases), labels=found.labels, named_by=found.named_by, notices=found.findings
    )
