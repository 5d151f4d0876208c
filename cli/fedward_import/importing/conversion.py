"""Convert one case's DICOM series and contours into the image and mask files of a dataset.

These files hold only voxels and their positions, and no text from any DICOM header.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import nibabel
import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.grids import is_same_grid
from fedward_imaging.io.regridding import reaches_beyond
from fedward_imaging.io.writing import nifti_image
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.structures import read_structures
from fedward_import.importing.cases import Case, Parts, differ, missing_labels_error
from fedward_import.importing.channels import read_channels
from fedward_import.importing.rules import Rules

ENDING = ".nii.gz"


@dataclass(frozen=True, slots=True)
class Task:
    """One case for a worker process to convert. Its files are written below `folder`, in the layout of a dataset."""

    name: str
    case: Case
    parts: Parts
    rules: Rules
    values: dict[str, int]
    folder: Path


@dataclass(slots=True)
class Outcome:
    """The result of a conversion, with the files below the task's folder, labels first.

    After a `failure` there are no files, and after a `label_failure` only images.
    """

    files: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    failure: str = ""
    label_failure: str = ""


def convert(task: Task) -> Outcome:
    """Write a case. If its labels cannot be used, it becomes an unlabelled one."""
    outcome = Outcome()
    try:
        outcome.files += _write_labels(task, outcome.notes) if task.parts else []
    except DicomError as error:
        outcome = Outcome(label_failure=str(error))
    images = "imagesTr" if outcome.files else "imagesTs"
    try:
        for name, volume in zip(task.case.scan, read_channels(task.case.scan, task.rules.channels), strict=True):
            number = list(task.rules.channels).index(name)
            outcome.files.append(_write(task, f"{images}/{task.name}_{number:04}", volume.values))
            outcome.notes += volume.notes
    except DicomError as error:
        shutil.rmtree(task.folder, ignore_errors=True)
        return Outcome(failure=str(error))
    for name in (name for name in task.rules.channels if name not in task.case.scan):
        outcome.notes.append(
            f"a study has no series for the channel {name}; check that it is not among the unused ones"
        )
    return outcome


def _write_labels(task: Task, notes: list[str]) -> list[str]:
    """Write a case's label map, and return the paths of the written files.

    If labels overlap and the import rules say `overlap: keep`, write a separate mask for each label instead.
    """
    shape = task.case.first.grid.shape
    painted = np.zeros(shape, np.min_scalar_type(max(task.values.values())), order="F")
    for label, mask in _masks(task, notes):
        # Transposed, both are in memory order.
        if task.rules.overlap == "keep" and painted.T[mask.T].any():
            notes.append("labels overlap, so each has a mask; for one label map, set overlap: paint in the rules")
            return [_write(task, f"labelsTr/{task.name}/{name}", own.view("u1")) for name, own in _masks(task, notes)]
        painted.T[mask.T] = task.values[label]
    return [_write(task, f"labelsTr/{task.name}", painted)]


def _masks(task: Task, notes: list[str]) -> Iterator[tuple[str, NDArray[np.bool_]]]:
    """Yield each label's name and mask from a case's SEG or RTSTRUCT files, in the order of the import rules."""
    grid = task.case.first.grid
    drawings = {layer.drawing.digest: layer.drawing for versions in task.parts.values() for layer, _ in versions}
    opened = {digest: read_structures(drawing.header) for digest, drawing in drawings.items()}
    for label in task.rules.labels or ():
        versions = task.parts.get(label, [])
        mask = np.zeros(grid.shape, bool, order="F")
        for digest in dict.fromkeys(layer.drawing.digest for layer, _ in versions):
            version = np.zeros_like(mask)
            for layer, names in versions:
                for name in names if layer.drawing.digest == digest else ():
                    version |= opened[digest].mask(name, layer.stack, grid)
            if task.rules.repeated != "union" and mask.any() and version.any() and (mask != version).any():
                raise differ(label, versions, task.case)
            mask |= version
        if not mask.any() and not task.rules.is_optional(label):
            # Templates leave structures that nobody has drawn, whereas a program has looked for each.
            if not all(layer.drawing.is_automatic for layer, _ in versions):
                raise missing_labels_error([label])
            notes.append(f"a program has left {label} empty, which counts as not in the scan")
        for channel, stack in task.case.scan.items():
            if not is_same_grid(stack.grid, grid) and reaches_beyond(mask, grid, stack.grid):
                notes.append(f"{label} reaches beyond the channel {channel}, which was filled with background there")
        yield label, mask
    notes.extend(note for structures in opened.values() for note in structures.notes)


def _write(task: Task, stem: str, values: NDArray[Any]) -> str:
    path = task.folder / (stem + ENDING)
    path.parent.mkdir(parents=True, exist_ok=True)
    nibabel.save(nifti_image(values, task.case.first.grid), path)
    with path.open("rb") as file:
        os.fsync(file.fileno())
    return stem + ENDING
