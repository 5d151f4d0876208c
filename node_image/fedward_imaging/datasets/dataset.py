"""Read and check every case of a data set, and divide the usable ones.

Training and the daily inspection both use `check`. The error of a case may travel to the hub, so it never names a file.
"""

from __future__ import annotations

import hashlib
import json
import logging
import re
import warnings
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Generic, TypeAlias, TypeVar

import nibabel
import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.layouts import (
    BRATS_REGIONS,
    Case,
    Folder,
    Labels,
    Volume,
    find_cases,
    normal_name,
    walk,
    wanted_channels,
)
from fedward_protocol.inspection import Inspection, Obstacle, Problem
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError

SPLIT = "split.json"
MOST_LABELS = 1 << 16
"""Labels are whole numbers below this."""
_TOLERANCE = 1e-3
"""Scaled and resampled label maps have values such as 1.00000002."""

_LABEL_NAMES = {
    "peritumoural oedema": "oedema",
    "non enhancing tumour": "core",
    "necrosis": "core",
    "enhancing tumour": "enhancing",
}

_log = logging.getLogger(__name__)

Affine: TypeAlias = NDArray[np.float64]
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Checked(Generic[T]):
    """A case and what was found.

    Attributes:
        values: those in the label map; None if it cannot be read.
        problem: why the case cannot be used.
        kept: what was made of it.
    """

    case: Case
    values: frozenset[int] | None = None
    problem: RefusedError | None = None
    kept: T | None = None


@dataclass(frozen=True, slots=True)
class Split(Generic[T]):
    """The usable cases of a site, in the order of their names."""

    training: list[T]
    validation: list[T]
    skipped: int


def check(
    folder: Folder, channels: Sequence[str], keep: Callable[[Case, Scan], T], threads: int = 1
) -> list[Checked[T]]:
    """Read every case in full, so that a damaged file shows now and not in round 30.

    Args:
        folder: the cases.
        channels: those that a case must have.
        keep: called with each case that is sound by itself.
        threads: number of cases read at a time.
    """

    def look(case: Case) -> Checked[T]:
        values = None
        try:
            labels, file = read_labels(case)
            values = frozenset(np.unique(labels).tolist())
            return Checked(
                case, values, None, keep(case, replace(read_scan(case, channels, labels, file), legend=folder.labels))
            )
        except RefusedError as problem:
            return Checked(case, values, problem)

    with ThreadPoolExecutor(threads) as readers:
        found = list(readers.map(look, folder.cases))
    known = frozenset({0}).union(*folder.labels.values())
    doubt = _doubt(folder, known, [each.values for each in found if each.values is not None])
    for index, each in enumerate(found):
        if each.problem is None and each.values is not None and (doubt or each.values - known):
            detail = f"a label map has values that are no labels: {_listed(each.values - known)}"
            found[index] = Checked(each.case, each.values, doubt or RefusedError(Reason.LABEL_CONVENTION, detail))
    return found


def _doubt(folder: Folder, known: frozenset[int], found: Sequence[frozenset[int]]) -> RefusedError | None:
    """Return why the label maps as a whole do not match the format's labels.

    A single stray value costs its case. A wrong convention would train an empty or wrong class without any other sign.
    """
    strange = [values - known for values in found if values - known]
    present = frozenset().union(*found)
    detail, advice = "", "relabel these maps, or correct data.format or dataset.json"
    if folder.format.startswith("brats"):
        enhancing, rival, other = (3, 4, "brats2021") if folder.format == "brats2023" else (4, 3, "brats2023")
        if rival in present and enhancing not in present:
            detail = f"there is label {rival} and no label {enhancing}"
            advice = f"if {rival} is the enhancing tumour, set data.format to {other}"
    if not detail and 2 * len(strange) > len(found):
        detail = f"{len(strange)} of {len(found)} label maps hold {_listed(frozenset().union(*strange))}"
        detail += f", which {folder.format} does not name"
    if not detail and found and present <= {0}:
        detail, advice = f"all {len(found)} label maps are empty", "check that they are the right files"
    return RefusedError(Reason.LABEL_CONVENTION, f"{detail}; {advice}") if detail else None


def _listed(values: Collection[int]) -> str:
    return "label " + ", ".join(map(str, sorted(values)[:5]))


def load(
    root: Path, data: Data, seed: int, prepare: Callable[[Folder], Callable[[Case, Scan], T]], threads: int = 1
) -> Split[T]:
    """Find, check and divide the cases of a data set.

    Args:
        root: its folder.
        data: the job's section.
        seed: of the split.
        prepare: returns what makes of each case what is kept.
        threads: number of cases read at a time.

    Raises:
        RefusedError: the data set cannot be used, or `data.unreadableCases` is stop and a case cannot be used.
    """
    folder = find_cases(root, data.format)
    channels = wanted_channels(data)
    if absent := [channel for channel in channels if channel not in folder.channels]:
        detail = f"data.modalities names {', '.join(absent)}; the data set has {', '.join(folder.channels)}"
        raise RefusedError(Reason.MODALITY_MISSING, detail)
    # The split is taken over all cases found, so that one damaged file moves no other patient across.
    sides = divide(root, folder.cases, data, seed)
    found = check(folder, channels, prepare(folder), threads)
    if folder.unopened:
        _log.warning("%d folders cannot be opened and are left out", folder.unopened)
    problems = [each.problem for each in found if each.problem is not None]
    for each in found:
        if each.problem is not None:
            _log.warning("case %s cannot be used: %s", each.case.name, each.problem)
    if problems and data.unreadable_cases == "stop":
        raise problems[0]
    if len(problems) == len(found):
        reason, detail = Counter((each.reason, each.detail) for each in problems).most_common(1)[0][0]
        raise RefusedError(reason, f"none of {len(found)} cases can be used: {detail}")
    training, validation = (
        [each.kept for each, side in zip(found, sides, strict=True) if side == wanted and each.kept is not None]
        for wanted in ("training", "validation")
    )
    if not training:
        detail = f"{len(found)} cases found, {len(problems)} of them unusable, none left to train on"
        raise RefusedError(Reason.DATASET_EMPTY, detail)
    return Split(training, validation, len(problems))


def inspect(root: Path, layout: str = "auto") -> Inspection:
    """Check every case as training does, with all channels; of `files`, which only a program can read, count them."""
    # nibabel and numpy name files in what they log.
    logging.disable(logging.CRITICAL)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            if layout == "files":
                files, unopened = walk(root)
                return Inspection(cases=len(files), complete=len(files), problems=_problems([], unopened))
            folder = find_cases(root, layout)
            divide(root, folder.cases, Data(dataset="inspected"), 0)  # refuses a split.json that cannot be followed
            found = check(folder, folder.channels, lambda _, __: None)
    except RefusedError as refused:
        return Inspection(obstacle=Obstacle(refused.reason.value))
    except Exception:  # noqa: BLE001 - its text may name a file
        return Inspection(obstacle=Obstacle.DATASET_UNREADABLE)
    finally:
        logging.disable(logging.NOTSET)
    problems = [each.problem for each in found if each.problem is not None]
    return Inspection(
        cases=len(found),
        labelled=sum(each.values is not None for each in found),
        complete=len(found) - len(problems),
        problems=_problems(problems, folder.unopened),
    )


def _problems(found: list[RefusedError], unopened: int) -> dict[Problem, int]:
    counts = Counter(Problem(each.reason.value) for each in found)
    counts[Problem.FOLDER_UNREADABLE] = unopened
    # Sorted, because the order in which they were found is the order of the cases' names.
    return dict(sorted((problem, count) for problem, count in counts.items() if count))


def region_codes(labels: Labels, data: Data) -> tuple[NDArray[np.uint8], NDArray[np.uint8]]:
    """Number the parts into which the job's regions divide a label map; part 0 is in no region.

    Returns:
        The part of each label value (65536), and whether a part belongs to a region (parts, regions): 0 for no, 1 for
        yes, 2 for voxels to ignore.

    Raises:
        RefusedError: LABEL_CONVENTION if the data set does not name the labels.
    """
    named: dict[str, frozenset[int]] = {}
    for name, values in labels.items():
        named[_label_name(name)] = named.get(_label_name(name), frozenset()) | values
    known = ", ".join(list(labels)[:10])
    regions = []
    for region, names in sorted(data.regions.items()) if data.regions else BRATS_REGIONS.items():
        absent = [name for name in names if _label_name(name) not in named]
        if data.regions and absent:
            detail = f"data.regions.{region} names {absent[0]!r}; the data set's labels are {known}"
            raise RefusedError(Reason.LABEL_CONVENTION, detail)
        regions.append(frozenset().union(*(named.get(_label_name(name), frozenset()) for name in names)))
    if not data.regions and not frozenset() < regions[2] < regions[1] < regions[0]:
        detail = f"the data set's labels are {known}, which is no brain tumour; set data.regions to what to segment"
        raise RefusedError(Reason.LABEL_CONVENTION, detail)
    is_inside = np.zeros((MOST_LABELS, len(regions)), np.uint8)
    for index, values in enumerate(regions):
        is_inside[list(values), index] = 1
    is_inside[list(labels.get("ignore", ()))] = 2
    parts, codes = np.unique(is_inside, axis=0, return_inverse=True)
    return codes.astype(np.uint8).ravel(), parts


def _label_name(name: str) -> str:
    name = re.sub(r"[-_\s]+", " ", name).strip().lower()
    name = re.sub(r"\btumor", "tumour", re.sub(r"\bedema", "oedema", name))
    return _LABEL_NAMES.get(name, name)


def divide(root: Path, cases: Sequence[Case], data: Data, seed: int) -> list[str]:
    """Return for each case "training", "validation", or "" if the hospital's split.json leaves it out.

    Without that file, patients are ranked by a hash, and the first `data.validationFraction` of them are held out: at
    least one if there are two or more, never all. The result is the same on every machine, and a new patient moves at
    most one other across.

    Raises:
        RefusedError: MALFORMED if split.json cannot be followed; guessing another split would leak held-out cases.
    """
    patients = patients_of([case.name for case in cases], data.patient_pattern)
    if (root / SPLIT).exists():
        names = [normal_name(case.name) for case in cases]
        training, validation = _read_split(root / SPLIT)
        if absent := (training | validation) - set(names):
            raise RefusedError(Reason.MALFORMED, f"{SPLIT} lists {len(absent)} cases that are not in the folder")
        of = dict(zip(names, patients, strict=True))
        if both := {of[name] for name in training} & {of[name] for name in validation}:
            raise RefusedError(Reason.MALFORMED, f"{SPLIT} puts {len(both)} patients in both training and validation")
        return ["training" if name in training else "validation" if name in validation else "" for name in names]
    ranked = sorted(set(patients), key=lambda patient: hashlib.sha256(f"{seed}:{patient}".encode()).digest())
    count = min(max(1, round(data.validation_fraction * len(ranked))), len(ranked) - 1)
    return ["validation" if patient in ranked[:count] else "training" for patient in patients]


def _read_split(path: Path) -> tuple[set[str], set[str]]:
    try:
        listed = json.loads(path.read_bytes())
        training, validation = ({normal_name(name) for name in listed.pop(side)} for side in ("training", "validation"))
        if listed:
            raise ValueError("unknown fields")
        return training, validation
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        detail = f'{SPLIT} must be {{"training": [case names], "validation": [case names]}} ({type(error).__name__})'
        raise RefusedError(Reason.MALFORMED, detail) from error


def patients_of(names: Sequence[str], pattern: str | None) -> list[str]:
    """Return each case's patient: the pattern's first group, or the name without a BraTS or BIDS session.

    Raises:
        RefusedError: MALFORMED if the pattern is no regular expression.
    """
    names = [normal_name(name) for name in names]
    try:
        found = [re.search(pattern or r"^(BraTS-\w+-\d+)-\d{3}$|^(sub-[^_]+)_", name) for name in names]
    except re.error as error:
        raise RefusedError(Reason.MALFORMED, f"data.patientPattern is no regular expression: {error}") from error
    patients = [match[match.lastindex or 0] if match else name for name, match in zip(names, found, strict=True)]
    if pattern and None in found:
        _log.warning("data.patientPattern does not match %d of %d cases", found.count(None), len(found))
    if not pattern:
        # Names such as P01_1, P01_2 and P02a: small groups that share all but the last part of the name. Or one name
        # continues another, such as P02 (copy).
        groups = {each: re.sub(r"(?<=.)[-_. (]+[^-_. (]*$|(?<=\d)[A-Za-z]$", "", each) for each in set(patients)}
        has_copies = any(group != each and group in groups for each, group in groups.items())
        count = len(set(groups.values()))
        if has_copies or 1 < count < len(groups) <= 5 * count:
            _log.warning(
                "some cases may belong to the same patient and fall on both sides of the split; if so, set "
                "data.patientPattern"
            )
    return patients


@dataclass(frozen=True, slots=True)
class Scan:
    """A case in memory, on the right-anterior-superior axes closest to its own.

    Attributes:
        image: float32 (channels, X, Y, Z).
        labels: uint16 (X, Y, Z).
        affine: voxel indices to millimetres, 4 × 4.
    """

    image: NDArray[np.float32]
    labels: NDArray[np.uint16]
    affine: Affine
    legend: Labels = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class _File:
    values: NDArray[np.float32]
    """(X, Y, Z, channels)."""
    affine: Affine
    has_position: bool
    """Whether the header contains the position of the voxels."""


def read_labels(case: Case) -> tuple[NDArray[np.uint16], _File]:
    """Read a case's label map.

    Raises:
        RefusedError: LABEL_MISSING, CASE_UNREADABLE.
    """
    if case.label is None:
        raise RefusedError(Reason.LABEL_MISSING, "a case has no label map")
    file = _read(case.label.path)
    values = _channel(file, case.label, "the label map")
    labels = np.rint(values)
    is_odd = ~(np.abs(values - labels) <= _TOLERANCE) | (labels < 0) | (labels >= MOST_LABELS)
    if is_odd.any():
        odd = ", ".join(f"{value:g}" for value in np.unique(values[is_odd])[:3])
        detail = f"a label map holds {odd}; labels are whole numbers from 0 to {MOST_LABELS - 1}"
        raise RefusedError(Reason.CASE_UNREADABLE, detail)
    return labels.astype(np.uint16), file


def read_scan(case: Case, channels: Sequence[str], labels: NDArray[np.uint16], label_file: _File) -> Scan:
    """Read a case's images and check that they lie on the label map's grid.

    Raises:
        RefusedError: MODALITY_MISSING, CASE_UNREADABLE, AFFINE_MISMATCH.
    """
    missing = [channel for channel in channels if channel not in case.images]
    if missing:
        raise RefusedError(Reason.MODALITY_MISSING, f"a case has no {', '.join(missing)}")
    files: dict[Path, _File] = {}
    images = []
    for channel in channels:
        volume = case.images[channel]
        file = files.setdefault(volume.path, files.get(volume.path) or _read(volume.path))
        _check_grid(channel, file, label_file)
        images.append(_channel(file, volume, channel))
    image = np.stack(images)
    if not np.isfinite(image).all():
        raise RefusedError(Reason.CASE_UNREADABLE, "an image holds NaN or infinity")
    if not image.any():
        raise RefusedError(Reason.CASE_UNREADABLE, "all images of a case are empty")
    return Scan(image, labels, label_file.affine)


def _read(path: Path) -> _File:
    try:
        stored: Any = nibabel.load(path)
        # Without a position, nibabel writes the identity and SimpleITK diag(-1, -1, 1).
        has_position = not np.allclose(np.abs(stored.affine), np.eye(4))
        if hasattr(stored, "header") and "sform_code" in stored.header:
            has_position &= bool(stored.header["sform_code"] or stored.header["qform_code"])
        turned: Any = nibabel.as_closest_canonical(stored)  # type: ignore[no-untyped-call]
        values = turned.get_fdata(dtype=np.float32, caching="unchanged")
    except Exception as error:  # a damaged file makes its reader raise anything, with the file's name in it
        detail = f"a file is cut short, damaged or no NIfTI image ({type(error).__name__})"
        raise RefusedError(Reason.CASE_UNREADABLE, detail) from error
    if values.ndim < 3 or not values.size:
        raise RefusedError(Reason.CASE_UNREADABLE, f"a file has {values.shape} voxels and is no 3D image")
    # Converters write 3D images with further axes of length 1.
    return _File(values.reshape(*values.shape[:3], -1), turned.affine, has_position)


def _channel(file: _File, volume: Volume, name: str) -> NDArray[np.float32]:
    count = file.values.shape[3]
    if volume.channel is None and count != 1:
        raise RefusedError(Reason.CASE_UNREADABLE, f"{name} has {count} volumes instead of one")
    if (volume.channel or 0) >= count:
        raise RefusedError(Reason.MODALITY_MISSING, f"an image has {count} channels, too few to hold {name}")
    channel: NDArray[np.float32] = file.values[..., volume.channel or 0]
    return channel


def _check_grid(name: str, image: _File, label: _File) -> None:
    """Check that both have the same voxels, and no corner lies off by more than half a voxel."""
    shape, wanted = image.values.shape[:3], label.values.shape[:3]
    corners = np.array([[*np.multiply(index, np.subtract(wanted, 1)), 1] for index in np.ndindex(2, 2, 2)])
    distance = np.linalg.norm(((image.affine - label.affine) @ corners.T)[:3], axis=0).max()
    if shape == wanted and distance <= 0.5 * nibabel.affines.voxel_sizes(label.affine).min():  # type: ignore[no-untyped-call]
        return
    if sorted(shape) == sorted(wanted) and image.has_position != label.has_position:
        lost, other = (name, "the label map") if label.has_position else ("the label map", name)
        detail = (
            f"{lost} has lost the position in its header; if it fits {other} voxel by voxel, copy the affine: "
            "nibabel.Nifti1Image(values, other.affine)"
        )
    elif shape != wanted:
        detail = f"{name} has {shape} voxels and the label map {wanted}; resample one of them"
    else:
        detail = f"{name} and the label map lie {distance:.0f} mm apart; register them"
    raise RefusedError(Reason.AFFINE_MISMATCH, detail)


def read_case(folder: Folder, case: Case, channels: Sequence[str]) -> Scan:
    """Read a case's images and labels."""
    return replace(read_scan(case, channels, *read_labels(case)), legend=folder.labels)


def undrawn_regions(folder: Folder, data: Data) -> tuple[bool, ...]:
    """Return for each region whether the site has not drawn one of its labels."""
    regions = sorted(data.regions.items()) if data.regions else BRATS_REGIONS.items()
    return tuple(any(name in folder.undrawn for name in names) for _, names in regions)


def case_patients(folder: Folder, data: Data) -> list[str]:
    """Return each case's patient."""
    return patients_of([case.name for case in folder.cases], data.patient_pattern)
