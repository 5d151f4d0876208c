"""How a linear head should see a CT: in one window or three, and which cheaper way keeps the gain of three.

`python -m bench ct_windows DATA [OUT [REGIONS]]` takes the folder with head-neck and ct-organs. REGIONS are some of
`head,chest,abdomen`. The data have no diagnoses, so findings with their usual Hounsfield units are drawn into real
slices, each into a random half of them. Slices of the head and the abdomen are used twice. Every AUC is the mean of
three cross-validations by patient; the abdomen is of one patient, and is divided into slabs. The features are kept in
OUT, by default out/ct-windows.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import nibabel
import numpy as np
import torch
from numpy.typing import NDArray
from scipy import ndimage
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import roc_auc_score
from sklearn.model_selection import GroupKFold, cross_val_predict
from sklearn.preprocessing import scale
from torch.nn import functional

from bench import Row
from fedward_imaging.classification.backbone import Backbone
from fedward_imaging.classification.head import equal_length
from fedward_imaging.hounsfield import in_ct_windows
from fedward_imaging.training.pretrained import find_weights
from fedward_protocol.dinov2_sizes import DEPTH, WIDTH
from fedward_protocol.pretrained import DINOV2_SMALL

Array = NDArray[Any]

FINDINGS = {
    "head": {"bleeding": ("brain", 30, 9), "infarct": ("brain", -12, 18)},
    "chest": {"ground glass": ("lung", 250, 16), "sclerosis": ("bone", 500, 14)},
    "abdomen": {"liver lesion": ("liver", -35, 16)},
}
"""Each finding's tissue, by how many Hounsfield units it differs from it, and its usual radius in mm."""
_LIVER = 5
_SMALL_SIDE = 126
"""Three images of this side have about as many patches as one of 224 pixels."""


@dataclass(frozen=True)
class Slice:
    patient: str
    values: Array
    spacing: float
    tissues: dict[str, Array]


def rows(source: str = "", out: str = "out/ct-windows", regions: str = "head,chest,abdomen") -> Iterator[Row]:
    if not Path(source, "head-neck").is_dir():
        sys.exit("name the folder with head-neck and ct-organs: python -m bench ct_windows DATA")
    Path(out).mkdir(parents=True, exist_ok=True)
    aucs: dict[str, list[float]] = {}
    seconds: dict[str, float] = {}
    by_region = read_slices(Path(source))
    for region in regions.split(","):
        slices = by_region[region]
        images, classes = with_findings(slices, FINDINGS[region])
        patients = [each.patient for each in slices]
        yield Row(f"{region}: slices of {len(set(patients))} patients or slabs", len(slices))
        for way, (features, cost) in ways(images, Path(out, region)).items():
            seconds.setdefault(way, cost)
            for finding, is_present in classes.items():
                aucs.setdefault(way, []).append(cross_validate(features, is_present, patients))
                yield Row(f"AUC, {finding}: {way}", aucs[way][-1])
    for way, found in aucs.items():
        yield Row(f"mean of {len(found)} AUCs: {way}", float(np.mean(found)))
        yield Row("its encoder's CPU time for a slice", seconds[way], "s")


def ways(images: list[Array], prefix: Path) -> dict[str, tuple[Array, float]]:
    """Return the features (slices, features) of each way to see a CT, with the seconds that a slice takes."""

    def encode(name: str, view: Callable[[Array], Array], side: int = 224) -> tuple[Array, float]:
        file = Path(f"{prefix}-{name}-{side}.npz")
        if not file.exists():
            backbone = Backbone((side, side), DEPTH, multi_level=True).eval()
            backbone.load_published(find_weights(DINOV2_SMALL))
            views = (torch.from_numpy(view(in_ct_windows(image)))[None] for image in images)
            pictures = [functional.interpolate(each, side, mode="bilinear", antialias=True) for each in views]
            started = time.process_time()
            features = backbone.describe(torch.cat(pictures)).numpy()
            np.savez(file, features=features, seconds=(time.process_time() - started) / len(images))
        with np.load(file) as stored:
            return stored["features"], float(stored["seconds"])

    def joined(*parts: tuple[Array, float]) -> tuple[Array, float]:
        return np.hstack([features for features, _ in parts]), sum(cost for _, cost in parts)

    def grey(side: int) -> list[tuple[Array, float]]:
        return [encode(str(number), lambda windows, at=number: windows[at, None], side) for number in range(3)]

    wide, soft, brain = grey(224)
    three, cost = joined(wide, soft, brain)
    by_window = three.reshape(len(images), 3, -1)
    last_block = by_window[:, :, -3 * WIDTH : -WIDTH]
    found = {
        "soft tissue alone": soft,
        "lung and bone alone": wide,
        "brain alone": brain,
        "the mean of three as one image": encode("mean", lambda windows: windows.mean(axis=0, keepdims=True)),
        "three, joined": (three, cost),
        "two, without soft tissue": joined(wide, brain),
        "three, with averaged features": (by_window.mean(axis=1), cost),
        "three, last block": (last_block.reshape(len(images), -1), cost),
        "soft tissue, last block": (last_block[:, 1], soft[1]),
    }
    if prefix.name == "head":  # these already lose there
        found["three as colours"] = encode("colours", lambda windows: windows)
        found[f"three at {_SMALL_SIDE} pixels"] = joined(*grey(_SMALL_SIDE))
    return found


def cross_validate(features: Array, is_present: Array, patients: list[str]) -> float:
    """Return the AUC of a logistic regression with about the middle one of a job's penalties."""
    standardised = scale(equal_length(features).astype(np.float64))
    # A rotation changes no logit, and leaves only as many features as there are slices.
    variances, directions = np.linalg.eigh(standardised @ standardised.T)
    inputs = directions * np.sqrt(variances.clip(min=0))
    model = LogisticRegression(C=0.01 * 2 * WIDTH / features.shape[1], max_iter=500)
    aucs = []
    for seed in range(3):
        folds = GroupKFold(5, shuffle=True, random_state=seed)
        logits = cross_val_predict(model, inputs, is_present, groups=patients, cv=folds, method="decision_function")
        aucs.append(roc_auc_score(is_present, logits))
    return float(np.mean(aucs))


def read_slices(source: Path) -> dict[str, list[Slice]]:
    """Return axial slices of each region, as rows and columns."""
    found: dict[str, list[Slice]] = {region: [] for region in FINDINGS}
    for file in sorted(source.glob("head-neck/*/*/ct.nii.gz")):
        volume, spacing = _read(file)
        patient = file.parent.name
        brainstem = file.parent / "segmentations/Brainstem.nii.gz"
        top_of_brainstem = np.flatnonzero(_read(brainstem)[0].any(axis=(1, 2)))
        heads = []
        chests = []
        for level, values in enumerate(volume):
            bone = values > 150
            brain = ndimage.binary_erosion(ndimage.binary_fill_holes(bone) & (values > 0) & (values < 70))
            lung = ndimage.binary_erosion(ndimage.binary_fill_holes(values > -400) & (values < -600) & (values > -990))
            if top_of_brainstem.size and level > top_of_brainstem[-1] and brain.sum() * spacing**2 > 8000:
                centre = np.rint(ndimage.center_of_mass(brain)).astype(int)
                box = tuple(slice(max(0, at - 30), at + 30) for at in centre)
                heads.append(Slice(patient, values[box], spacing, {"brain": brain[box]}))
            elif lung.sum() * spacing**2 > 5000 and (values > 250).any():
                box = np.s_[16:112, 16:112]
                chests.append(Slice(patient, values[box], spacing, {"lung": lung[box], "bone": values[box] > 250}))
        found["head"] += 2 * heads[::2][:7]
        found["chest"] += chests[:: max(2, len(chests) // 3)][:3]
    volume, spacing = _read(source / "ct-organs/example_ct.nii.gz")
    labels, _ = _read(source / "ct-organs/example_seg_fast_force_split.nii.gz")
    for level, (values, liver) in enumerate(zip(volume, labels == _LIVER, strict=True)):
        if liver.sum() * spacing**2 > 3000:
            found["abdomen"] += 2 * [Slice(f"slab {level // 4}", values, spacing, {"liver": liver})]
    return found


def with_findings(
    slices: list[Slice], findings: dict[str, tuple[str, int, int]]
) -> tuple[list[Array], dict[str, Array]]:
    """Return the slices with findings of random place, shape and strength, and which slices have each finding."""
    random = np.random.default_rng(0)
    images = [each.values.copy() for each in slices]
    classes = {name: random.permutation(len(slices)) % 2 for name in findings}
    for name, (tissue, difference, radius) in findings.items():
        for number in np.flatnonzero(classes[name]):
            allowed = slices[number].tissues[tissue]
            centre = random.choice(np.argwhere(allowed))
            radii = radius * random.uniform(0.6, 1.4, 2) / slices[number].spacing
            distances = np.linalg.norm((np.indices(allowed.shape).T - centre) / radii, axis=2).T
            share = ndimage.gaussian_filter((distances < 1).astype(np.float32), 0.7) * allowed
            images[number] += difference * random.uniform(0.7, 1.3) * share
    return images, classes


def _read(file: Path) -> tuple[Array, float]:
    """Return a volume (slices, rows, columns) as a viewer shows it, and the size of its pixels."""
    image: Any = nibabel.as_closest_canonical(nibabel.load(file))
    return image.get_fdata(dtype=np.float32).T[:, ::-1, ::-1], float(image.header.get_zooms()[0])
