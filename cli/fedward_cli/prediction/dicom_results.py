"""Predict a DICOM scan, and write its DICOM-SEG and its RT Structure Set."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from importlib.metadata import version
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import nibabel
from numpy.typing import NDArray

from fedward_cli.prediction.dicom_inputs import DicomCase
from fedward_cli.prediction.output import SCRATCH_PREFIX
from fedward_imaging.datasets import Case, Volume
from fedward_imaging.io.writing import nifti_image
from fedward_imaging.segmentation.probabilities import Probabilities
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.geometry import Layout
from fedward_import.dicom.results import Algorithm
from fedward_import.dicom.rtstruct_writing import write_rtstruct
from fedward_import.dicom.seg_writing import write_seg
from fedward_import.importing.channels import read_channels

if TYPE_CHECKING:
    from fedward_imaging.segmentation.prediction.predictor import Prediction, Predictor


def identify(weights: Path) -> Algorithm:
    """Return Fedward's version and the SHA-256 of a model's weights, which name the algorithm in DICOM results."""
    with weights.open("rb") as file:
        return Algorithm(version("fedward"), hashlib.file_digest(file, "sha256").hexdigest())


def predict_series(
    predictor: Predictor,
    case: DicomCase,
    algorithm: Algorithm,
    seg: Path,
    rtstruct: Path | None = None,
    probabilities: Probabilities | None = None,
) -> Prediction:
    """Segment a scan, and write the result to `seg` and `rtstruct` for the series that gives its grid.

    Raises:
        DicomError: the series cannot be read.
    """
    if case.fault:
        raise DicomError(case.fault[1])
    stack = next(iter(case.scan.values()))
    notes: list[str] = []
    if not stack.series.info.study_uid:
        notes.append("the series has no study UID, so a viewer may not connect the DICOM-SEG with it")
    if rtstruct and stack.series.is_picture:
        notes.append("a 2D image without a position gets no RT Structure Set")
        rtstruct = None
    if rtstruct and not stack.series.info.frame_of_reference:
        notes.append("the series has no frame of reference, so a planning system may refuse the RT Structure Set")
    with TemporaryDirectory(prefix=SCRATCH_PREFIX, dir=seg.parent) as scratch:
        converted, read_notes = as_files(case, Path(scratch))
        notes += read_notes
        adjust = None if stack.layout.is_regular else partial(_as_on_slices, stack.layout)
        prediction = predictor.predict(converted, adjust, probabilities)

        write_seg(Path(scratch, "seg.dcm"), stack, _masks(prediction), algorithm)
        if rtstruct:
            write_rtstruct(Path(scratch, "rtstruct.dcm"), stack, _masks(prediction), algorithm)
            Path(scratch, "rtstruct.dcm").replace(rtstruct)
        Path(scratch, "seg.dcm").replace(seg)
    return replace(prediction, warnings=[*dict.fromkeys(notes), *prediction.warnings])


def as_files(case: DicomCase, folder: Path) -> tuple[Case, list[str]]:
    """Convert a DICOM scan to NIfTI files in `folder`, so that it is read exactly like an imported scan.

    Returns:
        The case that consists of the NIfTI files, and notes about the series.

    Raises:
        DicomError: the series cannot be read.
    """
    if case.fault:
        raise DicomError(case.fault[1])
    images = {name: Volume(folder / f"{number}.nii") for number, name in enumerate(case.scan)}
    notes: list[str] = []
    for file, volume in zip(images.values(), read_channels(case.scan, case.rules), strict=True):
        nibabel.save(nifti_image(volume.values, volume.grid), file.path)
        notes += volume.notes
    return Case(case.name, images, None, may_lack_channels=len(images) < len(case.rules)), list(dict.fromkeys(notes))


def _masks(prediction: Prediction) -> Iterator[tuple[str, NDArray[Any]]]:
    return ((region, prediction.grid.from_ras(mask())) for region, mask in prediction.masks.items())


def _as_on_slices(layout: Layout, labels: NDArray[Any]) -> NDArray[Any]:
    """Resample labels to the source slices and back, so that all results agree with contours on those slices."""
    return layout.to_grid(layout.to_slices(labels))
