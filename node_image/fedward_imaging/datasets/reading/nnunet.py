"""Find the cases of a dataset.json: the layouts of the Medical Segmentation Decathlon and nnU-Net."""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Labels, Volume
from fedward_imaging.datasets.description import NEEDED, TEST_KEYS, VALIDATION_KEYS, Description, invalid, whole_number
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.files import count_kinds, names_by_path, versions
from fedward_imaging.datasets.reading.named_masks import with_masks
from fedward_imaging.datasets.regions import BRATS_CHANNELS
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.io.formats import NIFTI, PICTURES, SEGMENTS, ending_of, same_format
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.splits import Split

_DECATHLON_TASK01: Labels = {"oedema": frozenset({1}), "core": frozenset({2}), "enhancing": frozenset({3})}
_HELD_OUT_FOLDERS = {"imagesVal": Split.VALIDATION, "imagesVa": Split.VALIDATION, "imagesTs": Split.TEST}
_NNUNET_READERS = re.compile(r"(Nibabel|SimpleITK)IO(WithReorient)?|NaturalImage2DIO|Tiff3DIO")
"""The readers of nnU-Net that leave stored values unchanged, as our reader does."""


class _Files:
    """An index of a dataset's image files by their paths without endings.

    Endings are ignored because a file that dataset.json lists as .nii.gz has often been unpacked to .nii.
    """

    def __init__(self, description: Description, files: Sequence[Path]) -> None:
        self.description = description
        self._stems: dict[str, str] = {}
        self.by_stem: dict[str, list[Path]] = defaultdict(list)
        self.by_folder: dict[str, list[Path]] = defaultdict(list)
        for group in versions(files):
            stem = self.stem(str(group[0].absolute()))
            self.by_stem[stem] += group
            self.by_folder[stem.rpartition("/")[0]].append(group[0])

    def stem(self, listed: str) -> str:
        """Return a path that dataset.json lists as a normalised path from the folder of that file, without ending."""
        if listed not in self._stems:
            self._stems[listed] = stem_of(os.path.relpath(self._path(listed), self.description.folder))
        return self._stems[listed]

    def find(self, listed: str, suffix: str = "") -> Path | None:
        """Return the file for a path that dataset.json lists, with `suffix` added to its name; None if there is none.

        Of files that differ only in their ending, the one with the listed ending is preferred. If the path has no
        ending, the one that dataset.json declares for all files is preferred.
        """
        ending = ending_of(listed) or self.description.ending
        found = self.by_stem.get(self.stem(listed) + suffix, [])
        if ending_of(listed):
            # A scan and its segments often have one stem, and neither stands in for the other.
            alike = [path for path in found if (ending_of(path.name) in SEGMENTS) == (ending in SEGMENTS)]
            found = alike if ending in SEGMENTS else alike or found
        if found:
            return min(found, key=lambda path: ending_of(path.name) != ending)
        is_elsewhere = ending_of(listed) and not suffix and os.access(self._path(listed), os.F_OK)
        return self._path(listed) if is_elsewhere else None

    def has_labels(self, stem: str) -> bool:
        """Return whether `stem`, a path without its ending, names an image file or a folder with image files."""
        return stem in self.by_stem or stem in self.by_folder

    def _path(self, listed: str) -> Path:
        return self.description.folder / listed.replace("\\", "/").replace("\0", "")


def find_listed(snapshot: Snapshot) -> CaseTable | None:
    """Return the cases that dataset.json lists or that lie in nnU-Net's folder imagesTr; None if there are none."""
    description = snapshot.description
    if not description.channels:
        return None
    document = description.document
    files = _Files(description, snapshot.files)
    training = _training_entries(files)
    if not training:
        return None
    validation = _entries(document, VALIDATION_KEYS)
    test = _entries(document, TEST_KEYS)
    if not any("label" in entry for entry in validation):
        # Challenges list validation scans whose labels they withhold.
        test += validation
        validation = []
    if "training" not in document and not isinstance(document.get("dataset"), dict):
        held_out = {_identity(files, entry) for entry in validation + test}
        training = [entry for entry in training if _identity(files, entry) not in held_out]
    entries = _with_splits(description, training, validation)
    _check_one_split_each(files, entries, test)
    cases, repeated = _distinct_cases(files, entries)
    further = _labelled_held_out(files, test, cases)
    scored = {case.image_files for case in further}
    test_cases = tuple(case for entry in test if (case := _case(files, entry)).image_files not in scored)
    if any(case.split == Split.VALIDATION for case in further):
        cases = [replace(case, split=Split.TRAINING) if case.split is Split.UNDECIDED else case for case in cases]
    cases += further
    notices = (
        *finding_about(repeated, Code.CASES_REPEATED, "cases are listed twice and count once", "List each once."),
        *_count_notices(document, len(training), len(validation)),
        *_reader_notices(document),
        *_unused_notices(files, [*cases, *test_cases]),
    )
    layout = "nnunet" if "channel_names" in document else "decathlon"
    channels = tuple(description.channels.values())
    folder = CaseTable(
        snapshot, layout, tuple(cases), channels, _labels(description), test_cases=test_cases, notices=notices
    )
    return replace(folder, stray_masks=_stray_masks(files, cases))


def files_elsewhere(snapshot: Snapshot) -> list[Path]:
    """Return the scans and masks that dataset.json lists, and that are not in its dataset's folder.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if a list is malformed.
    """
    document = snapshot.description.document
    entries = _entries(document, ["training", *VALIDATION_KEYS, *TEST_KEYS])
    if isinstance(document.get("dataset"), dict):
        entries += [_entry(entry, "dataset") for entry in document["dataset"].values()]
    if not entries:
        return []
    files = _Files(snapshot.description, snapshot.files)
    found: list[Path] = []
    for entry in entries:
        images = entry["image"] if isinstance(entry["image"], list) else [entry["image"]]
        found += filter(None, map(files.find, [*images, entry.get("label", "")]))
    own = set(snapshot.files)
    return [path for path in found if path not in own]


def _labels(description: Description) -> Labels:
    if "labels" in description.document:
        return description.labels
    if "modality" in description.document and set(description.channels.values()) == set(BRATS_CHANNELS):
        return _DECATHLON_TASK01
    raise invalid(NEEDED)


def _training_entries(files: _Files) -> list[dict[str, Any]]:
    document = files.description.document
    if isinstance(document.get("dataset"), dict):  # nnU-Net's way to name files that lie elsewhere
        return [_entry(entry, "dataset") | {"name": name} for name, entry in document["dataset"].items()]
    if "training" in document:
        return _entries(document, ["training"])
    return [_entry_of_stem(stem) for stem in _training_stems(files)]


def _entry_of_stem(stem: str) -> dict[str, Any]:
    """Return the entry of a scan that no list names, and whose mask therefore need not exist."""
    return {"image": stem, "label": _label_stem(stem), "is_unlisted": True}


def _entries(document: dict[str, Any], keys: Sequence[str]) -> list[dict[str, Any]]:
    entries = []
    for key in keys:
        listed = document.get(key) or []
        if not isinstance(listed, list):
            raise invalid(f'must give "{key}" as a list of {{"image": PATH, "label": PATH}}')
        entries += [_entry(entry, key) for entry in listed]
    return entries


def _entry(given: Any, key: str) -> dict[str, Any]:
    if not isinstance(given, dict):
        given = {"image": given}
    image = given.get("image", given.get("images"))
    label = given.get("label") or ""
    paths = image if isinstance(image, list) else [image]
    if not image or not all(isinstance(path, str) for path in [*paths, label]):
        raise invalid(f'must give each case in "{key}" as {{"image": PATH, "label": PATH}}')
    entry = {"image": image, "fold": given.get("fold")}
    return entry | {"label": label} if label else entry


def _labelled_held_out(files: _Files, test: list[dict[str, Any]], known: Sequence[Case]) -> list[Case]:
    """Return the further cases that have labels: those of the `test` list, and those of folders such as imagesTs."""
    groups = [(test, Split.TEST)]
    for folder, split in _HELD_OUT_FOLDERS.items():
        stems = _case_stems(files, [stem for stem in files.by_stem if stem.startswith(f"{folder}/")])
        groups.append(([_entry_of_stem(stem) for stem in stems], split))
    entries = []
    for group, split in groups:
        # A split without any mask is that of a challenge, and does not consist of healthy patients.
        if any(_case(files, entry).is_labelled for entry in group):
            entries += [(entry, split) for entry in group]
    used = {path for case in known for path in case.image_files}
    names = {case.name for case in known}
    cases = []
    # The scans with masks come first, because a list may name without its mask a scan that has one in labelsTs.
    for entry, split in sorted(entries, key=lambda each: not _case(files, each[0]).is_labelled):
        case = _with_missing_mask(files, entry)
        if case.is_labelled and used.isdisjoint(case.image_files):
            # A split may have its own numbers. The known cases keep their names, by which a job's cohort has them.
            name = _identity(files, entry).replace("/", "_") if case.name in names else case.name
            cases.append(replace(case, name=name, split=split, aliases=(case.name,)))
            used.update(case.image_files)
            names.add(name)
    return cases


def _label_stem(stem: str) -> str:
    return stem.replace("images", "labels", 1)


def _training_stems(files: _Files) -> list[str]:
    found = [(stem, path) for stem, group in files.by_stem.items() if stem.startswith("imagesTr/") for path in group]
    ending = files.description.ending
    stems = {stem for stem, path in found if same_format(ending_of(path.name), ending or NIFTI[0])}
    if found and ending and not stems:
        kinds = count_kinds(path for _, path in found)
        raise invalid(f'has the "file_ending" {ending}, but imagesTr contains {kinds}', "correct it")
    return _case_stems(files, list(stems or dict(found)))


def _case_stems(files: _Files, stems: Sequence[str]) -> list[str]:
    groups = defaultdict(list)
    for stem in sorted(stems):
        groups[re.sub(r"_\d{4}$", "", stem)].append(stem)
    cases = []
    for case, members in groups.items():
        # In scan_0017 with a label map of that name, the digits number the case and not a channel.
        channels = {f"{case}_{number:04}" for number in files.description.channels}
        numbers_cases = any(files.has_labels(_label_stem(stem)) for stem in set(members) - channels - {case})
        cases += members if numbers_cases else [case]
    return cases


def _with_splits(
    description: Description, training: list[dict[str, Any]], validation: list[dict[str, Any]]
) -> list[tuple[dict[str, Any], Split]]:
    if description.fold is not None and any(entry.get("fold") is not None for entry in training):
        folds = [whole_number(entry["fold"], "fold") for entry in training]
        if description.fold not in folds:
            raise invalid('has a "validationFold" that no case belongs to', "choose another")
        pairs = list(zip(training, folds, strict=True))
        validation = validation + [entry for entry, fold in pairs if fold == description.fold]
        training = [entry for entry, fold in pairs if fold != description.fold]
    split = Split.TRAINING if validation else Split.UNDECIDED
    return [*((entry, split) for entry in training), *((entry, Split.VALIDATION) for entry in validation)]


def _first_image(entry: dict[str, Any]) -> str:
    return str(entry["image"][0] if isinstance(entry["image"], list) else entry["image"])


def _identity(files: _Files, entry: dict[str, Any]) -> str:
    return files.stem(_first_image(entry)).removesuffix("_0000")


def _check_one_split_each(
    files: _Files, entries: list[tuple[dict[str, Any], Split]], test: list[dict[str, Any]]
) -> None:
    """Refuse a case that dataset.json lists both for training and for validation or test.

    A case may be listed for both validation and test, as some public datasets do.
    """
    splits: dict[str, set[Split]] = defaultdict(set)
    for entry, split in [*entries, *((entry, Split.TEST) for entry in test)]:
        splits[_identity(files, entry)].add(split)
    if any(len(own) > 1 and own != {Split.VALIDATION, Split.TEST} for own in splits.values()):
        raise invalid("lists a case for training and also for validation or test", "keep it in one list")


def _distinct_cases(files: _Files, entries: list[tuple[dict[str, Any], Split]]) -> tuple[list[Case], list[str]]:
    """Convert the entries of dataset.json's lists into cases without duplicates; also return the duplicates' names."""
    cases: dict[tuple[str, tuple[Path, ...]], Case] = {}
    repeated = []
    for entry, split in entries:
        case = replace(_with_missing_mask(files, entry), split=split)
        key = (_identity(files, entry), case.files)
        if key in cases:
            repeated.append(case.name)
        else:
            cases[key] = case
    paths = [files.description.folder / identity for identity, _ in cases]
    return _with_telling_names(list(cases.values()), paths), repeated


def _with_telling_names(cases: list[Case], paths: list[Path]) -> list[Case]:
    """Name cases after their paths if their names are all equal or recur across splits.

    Equal names count as one patient, which is wrong for P1/ct and P2/ct, or for train/1 and validation/1.
    """
    names = {case.name for case in cases}
    is_in_two_splits = len({(case.name, case.split) for case in cases}) > len(names)
    are_all_equal = len(names) == 1 and len(cases) > 1
    if not is_in_two_splits and not are_all_equal:
        return cases
    return [replace(case, name=name) for case, name in zip(cases, names_by_path(paths), strict=True)]


def _with_missing_mask(files: _Files, entry: dict[str, Any]) -> Case:
    """Return an entry's case, which is healthy if it has no mask and the dataset declares such scans to be so."""
    case = _case(files, entry)
    if case.label or case.masks or case.fault or not files.description.missing_is_empty:
        return case
    if "label" in entry and not entry.get("is_unlisted"):
        return case  # a listed mask that is missing is a fault, and no sign of health
    stem = _identity(files, entry)
    if _label_stem(stem) != stem and files.has_labels(_label_stem(stem)):
        return case  # the list has left out a mask that exists
    return replace(case, is_blank=True)


def _case(files: _Files, entry: dict[str, Any]) -> Case:
    name = entry.get("name") or files.stem(_first_image(entry)).rpartition("/")[2]
    is_short = isinstance(entry["image"], list) and 1 < len(entry["image"]) < len(files.description.channels)
    case = Case(name, _images(files, entry["image"]), None, has_short_list=is_short)
    if "label" not in entry:
        return case
    if path := files.find(entry["label"]) or files.find(entry["label"], "_0000"):
        return replace(case, label=Volume(path))
    return with_masks(case, files.by_folder.get(files.stem(entry["label"]), []))


def _images(files: _Files, listed: str | list[str]) -> dict[str, Volume]:
    channels = files.description.channels
    if isinstance(listed, list) and len(listed) > 1:
        if len(listed) > len(channels):
            raise invalid(f"lists {len(listed)} images for a case, but names {len(channels)} channels", "name each")
        paths = zip(channels.values(), map(files.find, listed), strict=False)
        return {channel: Volume(path) for channel, path in paths if path}
    image = listed if isinstance(listed, str) else listed[0]
    numbered = {number: path for number in channels if (path := files.find(image, f"_{number:04}"))}
    whole = files.find(image)
    # nnU-Net keeps the three channels of a colour image in CASE_0000.
    if len(channels) > 1 and list(numbered) == [0] and ending_of(numbered[0].name) in PICTURES:
        whole = numbered.pop(0)
    volumes = {}
    for number, channel in channels.items():
        if number in numbered:
            volumes[channel] = Volume(numbered[number])
        elif whole:
            volumes[channel] = Volume(whole, number, max(channels) + 1)
    return volumes


def _count_notices(document: dict[str, Any], training: int, validation: int) -> list[SiteFinding]:
    # Some datasets count their validation cases among the training cases.
    counts = {"numTraining": (training, training + validation)}
    if validation:
        counts["numValidation"] = (validation, validation)
    notices = []
    for key, accepted in counts.items():
        stated = str(document.get(key, accepted[0])).strip().removesuffix(".0")
        if stated not in map(str, accepted):
            number = stated if stated.isdecimal() else "no number"
            message = f'"{key}" in dataset.json is {number}, but there are {accepted[0]} cases'
            remedy = "Check that all files were copied, or correct the number."
            notices.append(SiteFinding.of(Code.CASE_COUNT_DIFFERS, 1, message, remedy))
    return notices


def _reader_notices(document: dict[str, Any]) -> list[SiteFinding]:
    reader = document.get("overwrite_image_reader_writer")
    if not reader or _NNUNET_READERS.fullmatch(str(reader)):
        return []
    message = (
        '"overwrite_image_reader_writer" names a custom reader, which is not run; files are read by their extension'
    )
    remedy = "If that reader changes values or axes, convert the files with it. Then remove the field."
    return [SiteFinding.of(Code.FIELDS_NOT_APPLIED, 1, message, remedy)]


def _stray_masks(files: _Files, cases: Sequence[Case]) -> tuple[str, ...]:
    """Return the unused masks in folders such as labelsTr whose scan is missing, and not merely unlisted."""
    used = {path for case in cases for path in case.files}
    strays = []
    for stem, group in files.by_stem.items():
        if not re.match(r"labels(Tr|Ts|Va)/", stem) or not used.isdisjoint(group):
            continue
        scan = stem.replace("labels", "images", 1)
        # A case may have a folder with a mask for each structure.
        scans = (scan, scan.rpartition("/")[0])
        if not any(name in files.by_stem or f"{name}_0000" in files.by_stem for name in scans):
            strays.append(stem)
    return tuple(strays)


def _unused_notices(files: _Files, cases: list[Case]) -> tuple[SiteFinding, ...]:
    used = {path for case in cases for path in case.files}
    unused = [
        stem
        for stem, group in files.by_stem.items()
        if stem.startswith(("imagesTr/", "labelsTr/")) and used.isdisjoint(group)
    ]
    return finding_about(
        unused,
        Code.FILES_UNUSED,
        "files in imagesTr or labelsTr do not belong to any case",
        'Check their names against the lists, channels and "file_ending" of dataset.json.',
    )
