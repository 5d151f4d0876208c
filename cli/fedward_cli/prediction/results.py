"""What `api.predict` returns. It needs neither torch nor a task."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path


@dataclass(frozen=True, slots=True)
class PredictedRegion:
    """A region that a segmentation has predicted in one scan, as in a row of `volumes.csv`.

    Attributes:
        value: the region's value in the label map.
        voxels: the size of the whole region, also where another region covers it.
        volume_ml: the volume of the whole region; None in a 2D image.
        label_voxels: the voxels that have this value in the label map.
        confidence: from 0 to 1; it is 0 if the region is empty.
        partial: "edge" or "blank" if the region reaches the scan's edge or blank slices, so that it may be larger;
            otherwise empty. It is "unknown" if a resumed journal lacks it.
        lesions: the number of lesions, in which nearby fragments count as one; None if a resumed journal lacks it.
        marked_size: the volume in millilitres, or for a 2D image the area in pixels at the model's resolution; None if
            a resumed journal lacks it.
        is_positive: whether `marked_size` reaches the model's smallest size; None if the model has none for the region.
    """

    value: int
    voxels: int
    volume_ml: float | None
    label_voxels: int
    confidence: float | None
    partial: str = "unknown"
    lesions: int | None = None
    marked_size: float | None = None
    is_positive: bool | None = None


@dataclass(frozen=True, slots=True)
class PredictedClass:
    """The class that a classifier has predicted for one target of one scan, and the probability of each class."""

    name: str
    probabilities: dict[str, float]


@dataclass(frozen=True, slots=True)
class Prediction:
    """The result for one scan.

    Attributes:
        case: the scan's name in the table and in the names of its results.
        scan: the scan's first file.
        notes: the reasons why the result needs a review. A result without a note can still be wrong.
        failure: the cause if the scan has no result, and otherwise None.
        label_map: the file of a segmentation's label map.
        regions: a segmentation's regions, by name.
        classes: a classifier's classes, by the name of their target.
        logits: a classifier's outputs: one for a target with two classes, and otherwise one for each class.
    """

    case: str
    scan: Path
    notes: tuple[str, ...] = ()
    failure: str | None = None
    label_map: Path | None = None
    regions: dict[str, PredictedRegion] = field(default_factory=dict)
    classes: dict[str, PredictedClass] = field(default_factory=dict)
    logits: tuple[float, ...] = field(default=(), repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class PatientPrediction:
    """The result for one patient, from a classifier with `data.classLevel: patient`.

    Attributes:
        patient: the patient's name, as the input declares it.
        scans: the number of scans whose logits were averaged.
        classes: the classes by the name of their target; empty if all of the patient's scans have failed.
        notes: the reasons why the result needs a review.
    """

    patient: str
    scans: int
    classes: dict[str, PredictedClass]
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Predictions:
    """The results of `predict`.

    Attributes:
        folder: the folder with all files that were written.
        scans: the result for each scan, in the order of the table.
        warnings: what concerns no single result, such as files that were left out and checks that the model lacks.
        patients: the result for each patient, if the model's classes belong to patients.
    """

    folder: Path
    scans: tuple[Prediction, ...] = field(repr=False)
    warnings: tuple[str, ...]
    patients: tuple[PatientPrediction, ...] = field(default=(), repr=False)
