"""Copy some cases of a dataset into a dataset of their own, with the same paths and meaning, and a table of cases."""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import compress
from pathlib import Path
from typing import Any

from fedward_cli.data.classes import Classes
from fedward_cli.errors import InputError
from fedward_imaging.datasets import (
    COLOURS,
    DESCRIPTION,
    LISTED_FORMATS,
    NO_SPLIT,
    Case,
    CaseTable,
    Selection,
    explain,
    stem_of,
)
from fedward_imaging.datasets.checking import lacking_channels, read_case
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.writing import CASE_FILE, TABLE, automatic_labels, declaration_of, write_cases
from fedward_imaging.io.formats import ending_of
from fedward_imaging.io.reading import companions
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import HELD_OUT_SPLITS, Split
from fedward_protocol.tasks import task_of_job

_CREDITS = re.compile(r"licen[cs]e|readme|citation|copying|notice|credits|authors|acknowledge?ment", re.IGNORECASE)
_LISTS = ("training", "validation", "val", "valid", "dataset")


@dataclass(frozen=True, slots=True)
class Source:
    """A dataset to copy from.

    Attributes:
        folder: The dataset's cases, channels and labels.
        base: The deepest folder that holds dataset.json and all cases; paths below it are kept.
        document: dataset.json as it was read.
        inferred: The channels and labels as fields of dataset.json, because a few cases could suggest others.
        credits: Files such as LICENSE.
        classes: The class labels, if the dataset has any.
    """

    folder: CaseTable
    base: Path
    document: dict[str, Any]
    inferred: dict[str, Any]
    credits: tuple[Path, ...]
    classes: Classes | None = None

    def relative(self, path: Path) -> Path:
        return Path(os.path.relpath(path, self.base))


def read_source(root: Path, table: CaseTable, classes: Classes | None = None) -> Source:
    """Collect what the subsets of a dataset have in common."""
    files = table.snapshot.files
    description = table.description
    used = {path for case in table.cases for path in _files(case)}
    base = os.path.commonpath([os.path.normpath(path.absolute()) for path in (description.folder, *used)])
    beside = [path for path in files if path.parent in (root, description.folder) and path not in used]
    inferred: dict[str, Any] = {}
    if table.has_masks and table.format not in LISTED_FORMATS and not description.background:
        inferred["labels"] = declaration_of(table)
    if table.targets and table.channels == COLOURS and not description.channels:
        inferred["channel_names"] = {"0": "rgb"}
    credited = tuple(path for path in beside if _CREDITS.match(path.name) and path.is_file())
    return Source(table, Path(base), description.document, inferred, credited, classes)


def write_subset(
    source: Source, used: Sequence[Case], unlabelled: Sequence[Case], target: Path, advance: Callable[[], None]
) -> tuple[str, ...]:
    """Copy cases into a new dataset with their patients and splits, and return the names that the `used` have there.

    Raises:
        InputError: the copy would not be read like the source.
    """
    cases = _with_own_split(used, unlabelled)
    for case in cases:
        for path in _files(case):
            copy = target / source.relative(path)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, copy)
        advance()
    for path in source.credits:
        shutil.copyfile(path, target / path.name)
    try:
        written = write_cases(source.folder, cases, source.base, with_targets=False)
    except RefusedError as refused:
        raise InputError(f"{source.folder.root}: {explain(refused)}") from None
    (target / CASE_FILE).write_bytes(written.content)
    document = _description(source, cases, written.description)
    if source.folder.targets and (target / TABLE).exists():
        document["labelTable"] = TABLE
    (target / DESCRIPTION).write_text(json.dumps(document, indent=1) + "\n", encoding="utf-8")
    return _read_back(source, used, unlabelled, target)


def _with_own_split(used: Sequence[Case], unlabelled: Sequence[Case]) -> list[Case]:
    """Return the cases with the split that their site declares."""
    splits = {case.split for case in used}
    other = Split.TRAINING if Split.VALIDATION in splits else Split.UNDECIDED
    # A split with only unlabelled scans would keep the site from drawing its own.
    held_out = splits.intersection(HELD_OUT_SPLITS)
    return [case if case.split in held_out else replace(case, split=other) for case in (*used, *unlabelled)]


def _description(source: Source, cases: Sequence[Case], declared: Mapping[str, Any]) -> dict[str, Any]:
    """Return a site's dataset.json. `declared` is the one that goes with its table of cases."""
    # These name the cases or the files of the whole source, also of patients who have opted out.
    dropped = ("setAside", "labelTable", automatic_labels.FIELD)
    document = {key: value for key, value in declared.items() if key not in dropped}
    document |= source.inferred | _lists(source, cases)
    if source.folder.format in LISTED_FORMATS and "file_ending" in source.document:
        document["file_ending"] = source.document["file_ending"]
    automatic = automatic_labels.listed_in(source.document)
    if own := [case.name for case in cases if case.name in automatic]:
        document[automatic_labels.FIELD] = own
    declares_split = any(case.split.is_used for case in cases)
    if not declares_split and source.folder.description.split_from != NO_SPLIT:
        # The site can still be given a split.json.
        del document["splitFrom"]
    return document


def _files(case: Case) -> list[Path]:
    paths = (*case.files, *case.legend_files)
    return [each for path in paths if os.access(path, os.R_OK) for each in (path, *companions(path))]


def _lists(source: Source, cases: Sequence[Case]) -> dict[str, Any]:
    """Return the fields by which nnU-Net and MONAI find the cases, in the form that the source uses."""
    is_listed = any(source.document.get(key) for key in ("channel_names", "modality")) and source.folder.targets
    if source.folder.format not in LISTED_FORMATS and not is_listed:
        return {}
    if isinstance(source.document.get("dataset"), dict):
        files = {case.name: {"images": _images(source, case), "label": _label(source, case)} for case in cases}
        return {"numTraining": len(cases), "dataset": files}
    if not any(isinstance(source.document.get(key), list) for key in _LISTS):
        return {"numTraining": len(cases)}
    # Listed without label maps, validation cases would be read as test cases.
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


def _read_back(source: Source, used: Sequence[Case], unlabelled: Sequence[Case], target: Path) -> tuple[str, ...]:
    """Open the new dataset in `target`, and return the names that the `used` cases have there.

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
        copy = open_dataset(target, Selection(task=task, targets=targets, may_lack_channels=True)).table
        read_case(
            copy, next((case for case in copy.cases if frozenset(case.files) in wanted), copy.cases[0]), copy.channels
        )
        if source.classes and not source.classes.are_read_back([*used, *unlabelled], target):
            raise refusal("its classes differ")
    except RefusedError as refused:
        raise refusal(refused.detail) from None
    if copy.channels != source.folder.channels or copy.labels != source.folder.labels:
        raise refusal("its channels or labels differ")
    further = {in_copy(case.image_files) for case in unlabelled}
    names = {frozenset(case.files): case.name for case in copy.cases if frozenset(case.image_files) not in further}
    if names.keys() != wanted:
        raise refusal("its files make other cases")
    return tuple(names[in_copy(case.files)] for case in used)
