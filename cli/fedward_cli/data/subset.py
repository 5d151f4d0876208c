"""Copy some cases of a dataset into a dataset of their own, with the same layout and meaning."""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import compress
from pathlib import Path
from typing import Any

from fedward_cli.data.classes import Classes
from fedward_cli.errors import InputError
from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import LISTED_FORMATS, MASKS_FORMAT, PAIRS_FORMAT, Case
from fedward_imaging.datasets.description import DESCRIPTION, NO_SPLIT, SPLIT
from fedward_imaging.datasets.discovery import automatic_labels
from fedward_imaging.datasets.discovery.brats import RELEASES
from fedward_imaging.datasets.discovery.case_tables import rows_of
from fedward_imaging.datasets.incomplete import lacking_channels
from fedward_imaging.datasets.legend.resolve import declaration_of
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.selection import Selection
from fedward_imaging.datasets.splits.patient_folders import grouping_folders
from fedward_imaging.datasets.tables.columns import has_column
from fedward_imaging.datasets.voxels.colours import COLOURS
from fedward_imaging.datasets.voxels.scans import read_case
from fedward_imaging.io.formats import ending_of
from fedward_imaging.io.reading import companions
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.spreadsheets import copied_csv
from fedward_protocol.tasks import task_of_job

_CREDITS = re.compile(r"licen[cs]e|readme|citation|copying|notice|credits|authors|acknowledge?ment", re.IGNORECASE)
_CASES = "cases.csv"
_LISTS = ("training", "validation", "val", "valid", "dataset")
_ABOUT_CASES = (*_LISTS, "test", "testing", "numTraining", "numValidation", "numTest", "validationFold", "patients")
_RESOLVED = ("labelTable", "splitColumn", "patientFolder")
"""The dataset.json keys that a subset drops, because its labels.csv, split.json and "patients" replace them."""


@dataclass(frozen=True, slots=True)
class Source:
    """A dataset to copy from.

    Attributes:
        folder: The dataset's cases, channels and labels.
        base: The deepest folder that holds dataset.json and all cases; paths below it are kept.
        document: dataset.json as it was read.
        meaning: The fields of dataset.json that all subsets share, such as channels and labels.
        credits: Files such as LICENSE.
        classes: The class labels, if the dataset has any.
    """

    folder: CaseTable
    base: Path
    document: dict[str, Any]
    meaning: dict[str, Any]
    credits: tuple[Path, ...]
    classes: Classes | None = None

    def relative(self, path: Path) -> Path:
        return Path(os.path.relpath(path, self.base))


def read_source(root: Path, folder: CaseTable, classes: Classes | None = None) -> Source:
    """Collect what the subsets of a dataset have in common."""
    files = folder.snapshot.files
    description = folder.description
    used = {path for case in folder.cases for path in _files(case)}
    base = os.path.commonpath([os.path.normpath(path.absolute()) for path in (description.folder, *used)])
    beside = [path for path in files if path.parent in (root, description.folder) and path not in used]
    meaning = {key: value for key, value in description.document.items() if key not in (*_ABOUT_CASES, *_RESOLVED)}
    if description.split_from != NO_SPLIT:  # the files that it names are not copied
        meaning.pop("splitFrom", None)
    table = classes.folder.tables[0] if classes and classes.folder.table else None
    if table is None or not has_column(table, description.columns.get("patient", "")):
        meaning.pop("patientColumn", None)
    # What the reader infers from all cases, it could infer differently from a few.
    if folder.format in RELEASES:
        for key in ("channel_names", "modality", "labels"):
            meaning.pop(key, None)
        if folder.snapshot.layout != "auto" or description.labels or folder.labels != RELEASES[folder.format]:
            meaning["labels"] = declaration_of(folder)
    elif folder.format in (MASKS_FORMAT, PAIRS_FORMAT):
        meaning["labels"] = meaning["labels"] if description.background else declaration_of(folder)
        if not description.channels and folder.channels != COLOURS:
            meaning["channel_names"] = dict(enumerate(folder.channels))
    elif folder.targets and not description.channels:
        meaning["channel_names"] = dict(enumerate(("rgb",) if folder.channels == COLOURS else folder.channels))
    credited = tuple(path for path in beside if _CREDITS.match(path.name) and path.is_file())
    return Source(folder, Path(base), description.document, meaning, credited, classes)


def _has_misleading_folders(source: Source, cases: Sequence[Case]) -> bool:
    """Return whether the folders of these cases look like patients, although those of the whole source do not."""
    are_suspected = any(each.setting.startswith('"patientFolder"') for each in source.folder.suspicions)
    return not are_suspected and bool(grouping_folders(source.base, cases))


def write_subset(
    source: Source, used: Sequence[Case], unlabelled: Sequence[Case], target: Path, advance: Callable[[], None]
) -> tuple[str, ...]:
    """Copy cases into a new dataset with their patients and splits, and return the names that the `used` have there.

    Raises:
        InputError: the copy would not be read like the source.
    """
    cases = [*used, *unlabelled]
    for case in cases:
        for path in _files(case):
            copy = target / source.relative(path)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, copy)
        advance()
    for path in source.credits:
        shutil.copyfile(path, target / path.name)
    document = source.meaning | _lists(source, cases)
    document.pop("setAside", None)  # those cases are not copied
    document.pop("patientPattern", None)  # the map below holds its result
    if source.folder.case_tables:
        (target / _CASES).write_bytes(copied_csv(rows_of(source.base, cases)).encode())
        document = {key: value for key, value in document.items() if key not in ("scanColumn", "maskColumn")}
        document["caseTable"] = _CASES
    # The source has settled the patients, and the folders of a few cases could suggest others.
    without_patient_folders = {"patientFolder": 0}
    _write_json(target / DESCRIPTION, document | without_patient_folders)
    names = _read_back(source, used, unlabelled, target)
    named = list(zip(names, cases, strict=True))
    # The source's list also names the cases of other sites, and of patients who have opted out.
    automatic = automatic_labels.listed_in(source.document)
    document.pop(automatic_labels.FIELD, None)
    if own := [name for name, case in named if case.name in automatic]:
        document[automatic_labels.FIELD] = own
    if patients := {name: case.patient for name, case in named if case.patient}:
        document["patients"] = patients
    elif "patientFolder" in source.document or _has_misleading_folders(source, cases):
        document |= without_patient_folders
    # Even an empty one shows that the folder is a dataset, and not a patient or a class of its parent.
    _write_json(target / DESCRIPTION, document)
    splits = _splits(named[: len(used)], named[len(used) :])
    if Split.TEST in splits or (Split.VALIDATION in splits and Split.VALIDATION not in document):
        _write_json(target / SPLIT, splits)
    return names[: len(used)]


def _listed_split(case: Case) -> Split:
    return case.split if case.split.is_used else Split.TRAINING


def _splits(used: Sequence[tuple[str, Case]], unlabelled: Sequence[tuple[str, Case]]) -> dict[str, list[str]]:
    splits: dict[str, list[str]] = {Split.TRAINING: []}
    for name, case in used:
        splits.setdefault(_listed_split(case), []).append(name)
    for name, case in unlabelled:
        # A split with only unlabelled scans would keep the site from drawing its own.
        splits.get(_listed_split(case), []).append(name)
    return splits


def _files(case: Case) -> list[Path]:
    paths = (*case.files, *case.legend_files)
    return [each for path in paths if os.access(path, os.R_OK) for each in (path, *companions(path))]


def _lists(source: Source, cases: Sequence[Case]) -> dict[str, Any]:
    """Return the dataset.json fields that list and count the cases, in the form that the source uses."""
    is_listed = any(source.document.get(key) for key in ("channel_names", "modality")) and source.folder.targets
    if source.folder.format not in LISTED_FORMATS and not is_listed:
        return {}
    if isinstance(source.document.get("dataset"), dict):
        files = {case.name: {"images": _images(source, case), "label": _label(source, case)} for case in cases}
        return {"numTraining": len(cases), "dataset": files}
    if not any(isinstance(source.document.get(key), list) for key in _LISTS):
        return {"numTraining": len(cases)}
    # Listed without label maps, validation cases would be read as test cases; split.json names them instead.
    is_held_out = [case.split == Split.VALIDATION and case.is_labelled and not source.folder.targets for case in cases]
    training = [_entry(source, case) for case, is_out in zip(cases, is_held_out, strict=True) if not is_out]
    lists = {"numTraining": len(training), Split.TRAINING: training, "numTest": 0, "test": []}
    if validation := [_entry(source, case) for case in compress(cases, is_held_out)]:
        lists |= {"numValidation": len(validation), Split.VALIDATION: validation}
    return lists


def _entry(source: Source, case: Case) -> dict[str, Any]:
    images = _images(source, case)
    if _has_numbered_files(case):  # listed without the numbers of its channels
        first = source.relative(case.image_files[0])
        ending = first.name.removeprefix(stem_of(first.name))
        images = [f"./{first.with_name(case.name + ending).as_posix()}"]
    return {"image": images[0] if len(images) == 1 else images, "label": _label(source, case)}


def _has_numbered_files(case: Case) -> bool:
    return all(re.fullmatch(rf"{re.escape(case.name)}_\d{{4}}", stem_of(path.name)) for path in case.image_files)


def _images(source: Source, case: Case) -> list[str]:
    """List a case's image paths in channel order, with a placeholder path for each missing channel."""
    paths = list(case.image_files)
    channels = source.folder.channels
    first = paths[0]
    for position in map(channels.index, lacking_channels(case, channels)):
        paths.insert(position, first.with_name(f"{Path(case.name).name}_missing{position}{ending_of(first.name)}"))
    return [f"./{source.relative(path).as_posix()}" for path in paths]


def _label(source: Source, case: Case) -> str:
    if source.folder.targets or not (case.label or case.masks):
        return ""
    path = case.label.path if case.label else next(iter(case.masks.values())).path.parent
    return f"./{source.relative(path).as_posix()}"


def _write_json(path: Path, document: dict[str, Any]) -> None:
    path.write_text(json.dumps(document, indent=1) + "\n", encoding="utf-8")


def _read_back(source: Source, used: Sequence[Case], unlabelled: Sequence[Case], target: Path) -> tuple[str, ...]:
    """Open the new dataset in `target`, and return the names that the cases have there.

    An InputError is raised if its cases, channels, labels or classes differ from those of the source.
    """

    def refusal(cause: str) -> InputError:
        return InputError(
            f"{target.name} would not be read like the source ({cause}); "
            "declare channels, labels and cases in the source's dataset.json, or choose fewer sites"
        )

    def in_copy(paths: Sequence[Path]) -> frozenset[Path]:
        return frozenset(target / source.relative(path) for path in paths)

    wanted = {in_copy(case.files) for case in used}
    try:
        targets = dict.fromkeys(source.folder.targets, ())
        task = task_of_job(None, has_targets=bool(targets))
        copy = open_dataset(target, Selection(task=task, targets=targets, may_lack_channels=True)).folder
        read_case(
            copy, next((case for case in copy.cases if frozenset(case.files) in wanted), copy.cases[0]), copy.channels
        )
        if source.classes and not source.classes.are_read_back([*used, *unlabelled], target):
            raise refusal("its classes differ")
    except RefusedError as refused:
        raise refusal(refused.detail) from None
    if copy.channels != source.folder.channels or copy.labels != source.folder.labels:
        raise refusal("its channels or labels differ")
    # An unlabelled scan may be no case, as in the source.
    further = {in_copy(case.image_files): case.name for case in unlabelled}
    names = {}
    for case in copy.cases:
        if frozenset(case.image_files) in further:
            further[frozenset(case.image_files)] = case.name
        else:
            names[frozenset(case.files)] = case.name
    if names.keys() != wanted:
        raise refusal("its files make other cases")
    of_used = [names[in_copy(case.files)] for case in used]
    return (*of_used, *(further[in_copy(case.image_files)] for case in unlabelled))
