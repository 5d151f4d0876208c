"""Finds the cases of a folder: BraTS releases by their file names, Decathlon and nnU-Net by their dataset.json."""

from __future__ import annotations

import json
import os
import posixpath
import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.names import is_ct as is_ct
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError

Labels = Mapping[str, frozenset[int]]
"""Values in the label maps, by the label's name. nnU-Net's `ignore` marks voxels that nobody has labelled."""

BRATS_CHANNELS = ("t1c", "t1n", "t2w", "t2f")
BRATS_REGIONS = {
    "wt": ("whole tumour", "oedema", "core", "enhancing"),
    "tc": ("tumour core", "core", "enhancing"),
    "et": ("enhancing",),
}
"""Whole tumour, tumour core and enhancing tumour: what is segmented where a job names no regions."""

_CHANNELS = {"t1ce": "t1c", "t1gd": "t1c", "t1": "t1n", "t1w": "t1n", "t2": "t2w", "flair": "t2f"}

_BRATS_FILE = re.compile(r"(.+)([-_])(t1ce|t1c|t1gd|t1n|t1w|t1|t2w|t2f|t2|flair|seg)", re.IGNORECASE | re.DOTALL)
_BRATS_2018: Labels = {"core": frozenset({1}), "oedema": frozenset({2}), "enhancing": frozenset({4})}
# BraTS 2024 adds the resection cavity, which is no part of the tumour.
_BRATS_2023: Labels = {**_BRATS_2018, "enhancing": frozenset({3}), "cavity": frozenset({4})}
_BRATS_LABELS = {"brats2018": _BRATS_2018, "brats2021": _BRATS_2018, "brats2023": _BRATS_2023}
_DECATHLON_TASK01: Labels = {"oedema": frozenset({1}), "core": frozenset({2}), "enhancing": frozenset({3})}

_LISTS = ("decathlon", "nnunet")
_NIFTI = (".nii.gz", ".nii")
_OTHER_ENDINGS = (
    ".dcm",
    ".mha",
    ".mhd",
    ".nrrd",
    ".img",
    ".mgz",
    ".npy",
    ".npz",
    ".h5",
    ".png",
    ".jpg",
    ".tif",
    ".zip",
)


@dataclass(frozen=True, slots=True)
class Volume:
    """A 3D image: a NIfTI file, or one channel of a file with several."""

    path: Path
    channel: int | None = None


@dataclass(frozen=True, slots=True)
class Case:
    """The files of one examination.

    Attributes:
        name: for the site's own log only; it may be a patient's name.
        images: by channel; some may be missing.
        label: the label map, if there is one.
    """

    name: str
    images: Mapping[str, Volume]
    label: Volume | None


@dataclass(frozen=True, slots=True)
class Folder:
    """What was found in a data set's folder.

    Attributes:
        format: as in `data.format`.
        cases: sorted by name.
        channels: those that a complete case has.
        labels: what the values in the label maps mean.
        unopened: number of sub-folders that cannot be opened.
    """

    format: str
    cases: tuple[Case, ...]
    channels: tuple[str, ...]
    labels: Labels
    unopened: int
    undrawn: tuple[str, ...] = ()
    overlapping: bool = False

    @property
    def label_values(self) -> Mapping[str, int]:
        """Each label's value in a written label map, in painting order."""
        return {name: min(values) for name, values in self.labels.items() if name != "ignore"}


def channel_name(name: str) -> str:
    """Return one spelling for a channel's name: T1ce, t1gd and t1c are the same."""
    name = name.strip().lower()
    return _CHANNELS.get(name, name)


def wanted_channels(data: Data) -> tuple[str, ...]:
    """Return the job's channels in our spelling.

    Raises:
        RefusedError: MODALITY_MISSING if a channel is named twice.
    """
    channels = tuple(map(channel_name, data.modalities))
    if len(set(channels)) < len(channels):
        raise RefusedError(Reason.MODALITY_MISSING, "data.modalities names the same modality twice")
    return channels


def region_names(data: Data) -> tuple[str, ...]:
    """Return what is segmented, in the order of the network's outputs."""
    return tuple(sorted(data.regions) if data.regions else BRATS_REGIONS)


def normal_name(name: str) -> str:
    """Return a case's name as it is compared: typed on another system, an umlaut has other bytes."""
    name = unicodedata.normalize("NFC", name)
    return next((name[: -len(ending)] for ending in _NIFTI if name.lower().endswith(ending)), name)


def walk(root: Path) -> tuple[list[Path], int]:
    """List a folder's files at any depth, sorted, without hidden ones.

    Links to folders are followed; each folder is visited once, so a link back up does no harm.

    Returns:
        The files, and the number of sub-folders that cannot be opened: `lost+found`, for instance, or a link to a
        folder outside the mounted volume.

    Raises:
        RefusedError: DATASET_EMPTY, or DATASET_UNREADABLE if the folder itself cannot be opened.
    """
    try:
        if not any(root.iterdir()):
            raise FileNotFoundError
    except (FileNotFoundError, NotADirectoryError):
        detail = "the data set's folder is missing or empty; check the volume's path"
        raise RefusedError(Reason.DATASET_EMPTY, detail) from None
    except OSError as error:
        detail = f"the data set's folder cannot be opened ({type(error).__name__})"
        raise RefusedError(Reason.DATASET_UNREADABLE, detail) from error
    files: list[Path] = []
    unopened: list[OSError] = []
    visited = set()
    for folder, folders, names in os.walk(root, onerror=unopened.append, followlinks=True):
        status = Path(folder).stat()
        if (status.st_dev, status.st_ino) in visited:
            folders.clear()
            continue
        visited.add((status.st_dev, status.st_ino))
        folders[:] = sorted(name for name in folders if not name.startswith("."))
        files += [Path(folder, name) for name in sorted(names) if not name.startswith(".")]
    # A broken link to an image is a file of its case that cannot be read; any other may have been a folder.
    lost = {path for path in files if not path.name.lower().endswith(_NIFTI) and not os.access(path, os.F_OK)}
    return [path for path in files if path not in lost], len(unopened) + len(lost)


def find_cases(root: Path, wanted: str = "auto") -> Folder:
    """Find a folder's cases and what their labels mean.

    A BraTS release named by the job decides what the labels mean even if the files are named as in another release, as
    after a conversion.

    Args:
        root: the data set's folder.
        wanted: `data.format`.

    Raises:
        RefusedError: DATASET_EMPTY, DATASET_UNREADABLE, or DATASET_FORMAT_UNKNOWN with what was found instead.
    """
    files, unopened = walk(root)
    images = [path for path in files if path.name.lower().endswith(_NIFTI)]
    brats = None if wanted in _LISTS else _find_brats(images, wanted)
    listed = None if wanted in _BRATS_LABELS else _find_listed(files, images, is_needed=brats is None)
    found = listed or brats
    if found is None:
        other = _find_brats(images, "auto") if wanted in _LISTS else _find_listed(files, images, is_needed=False)
        if other is not None:
            detail = f"data.format is {wanted}, but the folder is laid out as {other[0]}; set it to that, or to auto"
            raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, detail)
        raise RefusedError(
            Reason.DATASET_FORMAT_UNKNOWN,
            f"no case found among {_kinds(files)}; expected NIfTI files with a dataset.json (Decathlon, nnU-Net), or "
            "<case>-t1c.nii.gz, <case>_t1ce.nii.gz, ... (BraTS). For a program that reads its own data, set format: "
            "files",
        )
    name, cases, channels, labels = found
    return Folder(name, tuple(sorted(cases, key=lambda case: case.name)), channels, labels, unopened)


_Found = tuple[str, list[Case], tuple[str, ...], Labels]


def _find_brats(images: list[Path], wanted: str) -> _Found | None:
    groups: dict[tuple[Path, str], dict[str, Volume]] = defaultdict(dict)
    separators: Counter[str] = Counter()
    for path in images:
        if match := _BRATS_FILE.fullmatch(normal_name(path.name)):
            groups[path.parent, match[1]][channel_name(match[3])] = Volume(path)
            separators[match[2]] += 1
    cases = [
        Case(name, {channel: files[channel] for channel in BRATS_CHANNELS if channel in files}, files.get("seg"))
        for (_, name), files in groups.items()
        if files.keys() - {"seg"}
    ]
    if not cases:
        return None
    release = "brats2023" if separators["-"] > separators["_"] else "brats2021"
    if wanted in _BRATS_LABELS:
        release = wanted
    return release, cases, BRATS_CHANNELS, _BRATS_LABELS[release]


def _find_listed(files: list[Path], images: list[Path], *, is_needed: bool) -> _Found | None:
    """Find the cases of the topmost dataset.json.

    Raises:
        RefusedError: `is_needed`, and the file cannot be used.
    """
    lists = sorted((path for path in files if path.name == "dataset.json"), key=lambda path: len(path.parts))
    if not lists:
        return None
    if len(lists) > 1 and len(lists[0].parts) == len(lists[1].parts):
        detail = "the folder holds several data sets with a dataset.json each; give the folder of one of them"
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, detail)
    folder = lists[0].parent
    # Looked up by name without ending, since files listed as .nii.gz are often unpacked.
    stems = {normal_name(path.relative_to(folder).as_posix()): path for path in images if folder in path.parents}
    try:
        return _read_list(json.loads(lists[0].read_bytes()), stems)
    except RefusedError:
        if is_needed:
            raise
        return None
    except (OSError, ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        if not is_needed:
            return None
        raise RefusedError(
            Reason.DATASET_FORMAT_UNKNOWN,
            'dataset.json must have "labels", and "modality" and "training" (Decathlon) or "channel_names" (nnU-Net): '
            f"{type(error).__name__}",
        ) from error


def _read_list(document: dict[str, Any], stems: Mapping[str, Path]) -> _Found | None:
    is_nnunet = "channel_names" in document
    names = document["channel_names" if is_nnunet else "modality"]
    channels = dict(sorted((int(number), channel_name(str(name))) for number, name in names.items()))
    if len(set(channels.values())) < len(channels):
        detail = f"dataset.json gives two channels one name ({', '.join(channels.values())}); rename one"
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, detail)

    def case(image: str, label: str) -> Case:
        volumes = {}
        for number, channel in channels.items():
            if path := stems.get(f"{image}_{number:04}"):
                volumes[channel] = Volume(path)
            elif path := stems.get(image):
                volumes[channel] = Volume(path, number)
        return Case(posixpath.basename(image), volumes, Volume(stems[label]) if label in stems else None)

    if isinstance(document.get("dataset"), dict):  # nnU-Net's way to name files that lie elsewhere
        cases = []
        for name, files in document["dataset"].items():
            label, *images = [stems.get(_listed(path)) for path in (files["label"], *files["images"])]
            volumes = {channel: Volume(path) for channel, path in zip(channels.values(), images, strict=False) if path}
            cases.append(Case(name, volumes, Volume(label) if label else None))
    elif isinstance(document.get("training"), list):
        entries = [each if isinstance(each, dict) else {"image": each} for each in document["training"]]
        cases = [case(_listed(each["image"]), _listed(each.get("label", ""))) for each in entries]
    else:
        found = {re.sub(r"_\d{4}$", "", stem) for stem in stems if stem.startswith("imagesTr/")}
        cases = [case(image, image.replace("imagesTr/", "labelsTr/", 1)) for image in found]
    return (_LISTS[is_nnunet], cases, tuple(channels.values()), _read_labels(document)) if cases else None


def _listed(path: str) -> str:
    return normal_name(posixpath.normpath(path))


def _read_labels(document: dict[str, Any]) -> Labels:
    """Read {"1": "spleen"} (Decathlon) or {"spleen": 1, "whole": [1, 2]} (nnU-Net)."""
    if "labels" not in document and set(map(channel_name, document["modality"].values())) == set(BRATS_CHANNELS):
        return _DECATHLON_TASK01
    labels = {}
    for name, values in document["labels"].items():
        if isinstance(values, str) and name.isdecimal():
            name, values = values, int(name)
        if name.lower() != "background":
            labels[name] = frozenset(map(int, values if isinstance(values, list) else [values]))
    return labels


def _kinds(files: list[Path]) -> str:
    """Count files by ending. Only known endings are named, because a name may hold anything."""
    counts = Counter(
        next((ending for ending in (*_NIFTI, *_OTHER_ENDINGS) if path.name.lower().endswith(ending)), "other")
        for path in files
    )
    return ", ".join(f"{count} {kind} files" for kind, count in counts.most_common()) or "no files"
