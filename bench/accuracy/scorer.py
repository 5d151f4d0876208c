"""Dice from the files of labels and predictions. It shares no scoring code with the product, and so checks it."""

from __future__ import annotations

from collections import defaultdict
from pathlib import Path

import nibabel
import numpy as np
from PIL import Image

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset


def read(path: Path) -> np.ndarray:
    return np.array(Image.open(path)) if path.suffix == ".png" else np.asanyarray(nibabel.load(path).dataobj)


def dice_by_patient(data: Path, predictions: Path, prefix: str = "") -> dict[str, float]:
    """Return each patient's mean Dice over cases and labels. A prediction has the prefix and its mask's name."""
    dataset = open_dataset(data, Selection.for_check())
    scores: dict[str, list[float]] = defaultdict(list)
    for case in dataset.declared():
        if case.exclusion:
            continue
        predicted = read(predictions / f"{prefix}{case.label.path.name if case.label else f'{case.name}.nii.gz'}")
        for label, value in dataset.table.label_values.items():
            drawn = read((case.label or case.masks[label]).path)
            truth = drawn == value if case.label and len(dataset.table.label_values) > 1 else drawn > 0
            if size := np.sum(truth) + np.sum(predicted == value):
                scores[case.patient].append(2 * np.sum(truth & (predicted == value)) / size)
    return {patient: float(np.mean(values)) for patient, values in scores.items()}
