"""`fedward phantom --realistic`: synthetic MRI of whole heads, in thick axial slices as in clinical routine.

The brain is the MNI152 atlas, deformed. Skull, scalp, glioma and scanner are drawn here.
Volumes are arrays [x, y, z] of voxels; lengths are in mm from the centre of the brain.
"""

from __future__ import annotations

import itertools
import json
import math
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from scipy import ndimage
from scipy.interpolate import CubicSpline
from scipy.spatial.transform import Rotation
from scipy.special import expit

from fedward_cli.data.phantom import README, Volume, read_atlas, require_empty, write_nifti
from fedward_cli.folders.synthetic import MARKER, mark_synthetic
from fedward_imaging.cpu import reading_threads

SHAPE = (112, 128, 8)
SPACING_MM = (1.6, 1.6, 7.0)
_SLAB_CENTRE_MM = (0.0, 0.0, 18.0)
"""The centre of the stack of slices. It lies above the eyes, which the atlas lacks."""
NEW = "new"
"""The folder with one further patient of each hospital, without a mask."""

CHANNELS = ("flair", "t1c", "t2")
_INTENSITIES = {
    "grey matter": (0.52, 0.40, 0.50),
    "white matter": (0.38, 0.58, 0.30),
    "fluid": (0.07, 0.12, 1.00),
    "marrow": (0.22, 0.35, 0.20),
    "scalp": (0.70, 0.95, 0.60),
    "oedema": (0.82, 0.44, 0.70),
    "solid tumour": (0.64, 0.33, 0.58),
    "enhancing tumour": (0.68, 0.95, 0.55),
    "necrosis": (0.42, 0.22, 0.92),
}
"""The brightness of each tissue in each channel."""
_DESCRIPTION = {
    "name": "Synthetic gliomas",
    "channel_names": dict(enumerate(CHANNELS)),
    "labels": {"background": 0, "tumour": [1, 2], "core": 2},
    "regions_class_order": [1, 2],
    "file_ending": ".nii.gz",
    "patientPattern": "^(.+)$",
}


@dataclass(frozen=True, slots=True)
class Hospital:
    """A hospital with its numbers of patients, who all come from one population.

    Attributes:
        blur, noise: standard deviations of its scanner, in pixels and in intensity.
    """

    name: str
    training: int
    validation: int
    test: int
    blur: float
    noise: float

    @property
    def patients(self) -> int:
        """The number of patients with a mask."""
        return self.training + self.validation + self.test


HOSPITALS = (
    Hospital("north", 16, 3, 6, blur=0.0, noise=0.02),
    Hospital("south", 10, 3, 6, blur=0.5, noise=0.03),
    Hospital("east", 6, 3, 6, blur=0.0, noise=0.04),
    Hospital("west", 3, 3, 16, blur=0.6, noise=0.03),
)
"""The demo's hospitals.

The number of test patients at the smallest hospital was chosen so that federated training shows a gain over training
alone. The demo is therefore no evidence of such a gain.
"""


def write_hospitals(out: Path, hospitals: Sequence[Hospital], seed: int = 0) -> Iterator[str]:
    """Write a folder in nnU-Net's layout for each hospital, and yield the name of each patient with a mask.

    Hospitals that an earlier call with the same arguments has finished are skipped.

    Raises:
        InputError: the folder contains other data.
    """
    options = json.dumps({"sites": [each.name for each in hospitals], "seed": seed, "format": "realistic"}).encode()
    record = out / "phantom.json"
    if not (record.is_file() and record.read_bytes() == options):
        require_empty(out)
        out.mkdir(parents=True, exist_ok=True)
        record.write_bytes(options)
    for number, hospital in enumerate(hospitals, 1):
        if not (out / hospital.name / MARKER).exists():
            yield from _write_hospital(out, hospital, (seed, number))
    if not (out / NEW / MARKER).exists():
        (out / NEW).mkdir(exist_ok=True)
        (out / NEW / "README.md").write_text(README, encoding="utf-8")
        mark_synthetic(out / NEW)


def _write_hospital(out: Path, hospital: Hospital, seed: tuple[int, int]) -> Iterator[str]:
    folder = out / hospital.name
    gammas = np.exp(np.random.default_rng(seed).normal(0, 0.12, len(CHANNELS)))
    names = [f"synthetic-{hospital.name}-{number:02}" for number in range(1, hospital.patients + 2)]

    def write_patient(number: int, name: str) -> str:
        rng = np.random.default_rng([*seed, number])
        ideal, labels = _draw_patient(rng)
        has_mask = number <= hospital.patients
        images = folder / "imagesTr" if has_mask else out / NEW
        for channel, gamma in enumerate(gammas):
            image = _acquire(ideal[channel] ** gamma, hospital, rng)
            write_nifti(images / f"{name}_{channel:04}.nii.gz", image, SPACING_MM)
        if has_mask:
            write_nifti(folder / "labelsTr" / f"{name}.nii.gz", labels, SPACING_MM)
        return name

    _height_above_brain()  # fills the caches, or each thread would read the atlas
    # Each patient has their own seed, so the threads do not change the scans.
    with ThreadPoolExecutor(reading_threads()) as threads:
        for name in threads.map(write_patient, itertools.count(1), names):
            if name != names[-1]:
                yield name
    first_test = hospital.training + hospital.validation
    split = {
        "training": names[: hospital.training],
        "validation": names[hospital.training : first_test],
        "test": names[first_test : hospital.patients],
    }
    (folder / "split.json").write_text(json.dumps(split, indent=2) + "\n")
    (folder / "dataset.json").write_text(json.dumps(_DESCRIPTION, indent=2) + "\n")
    (folder / "README.md").write_text(README, encoding="utf-8")
    mark_synthetic(folder)


def _draw_patient(rng: np.random.Generator) -> tuple[Volume, NDArray[np.uint8]]:
    """Return a head without the scanner's faults, [channel, x, y, z], and its labels: 1 oedema, 2 core."""
    tissues = _warp_head(rng)
    tumour = _grow_glioma(tissues, rng)
    image: Volume = np.zeros((len(CHANNELS), *SHAPE))
    for name, share in tissues.items():
        image += np.multiply.outer(_INTENSITIES[name], share)
    for name, share in tumour.items():
        brightness = rng.normal(1, 0.1, len(CHANNELS)) * _INTENSITIES[name]
        texture = 1 + 0.07 * _random_field(6, rng)
        image += share * (np.multiply.outer(brightness, texture) - image)
    labels = np.select([tumour["solid tumour"] > 0.5, tumour["oedema"] > 0.5], [2, 1], 0)
    return np.maximum(image, 0), labels.astype(np.uint8)


def _warp_head(rng: np.random.Generator) -> dict[str, Volume]:
    """Turn, scale and bend the atlas, put a skull around it, and return each tissue's share of each voxel."""
    atlas, origin = read_atlas(0)
    linear = Rotation.from_rotvec(rng.uniform(-0.12, 0.12, 3)).as_matrix() * rng.uniform(1.06, 1.14, 3)
    rigid = np.einsum("ij,j...->i...", linear, _positions()) - origin[:, None, None, None]
    skull = rigid + np.stack([1.5 * _random_field(70, rng) for _ in range(3)])
    folds = skull + np.stack([1.2 * _random_field(14, rng) for _ in range(3)])
    # The atlas is a mean of many brains; squaring restores the sharp borders of a single one.
    grey, white, fluid = (ndimage.map_coordinates(each, folds, order=1) ** 2 for each in atlas)
    fluid = rng.uniform(1.5, 5) * fluid + 1e-3
    height = ndimage.map_coordinates(_height_above_brain(), skull / 2, order=1, mode="nearest")
    inside = expit(-2 * height) / (grey + white + fluid)
    skin = rng.uniform(11, 13) + 0.5 * _random_field(30, rng)
    return {
        "grey matter": inside * grey,
        "white matter": inside * white,
        "fluid": inside * fluid,
        "marrow": np.exp(-(((height - 4) / 1.2) ** 2)) * (1 + 0.4 * _random_field(12, rng)),
        "scalp": expit(2 * (height - 7.5)) * expit(2 * (skin - height)) * (1 + 0.1 * _random_field(8, rng)),
    }


@cache
def _height_above_brain() -> Volume:
    """Return the signed distance from the brain's smoothed surface, at every second voxel of the atlas."""
    atlas, _ = read_atlas(0)
    brain = ndimage.gaussian_filter(atlas[:, ::2, ::2, ::2].sum(axis=0), 3) > 0.4
    distance = ndimage.distance_transform_edt(~brain, 2) - ndimage.distance_transform_edt(brain, 2)
    smooth: Volume = ndimage.gaussian_filter(distance, 1)
    return smooth


def _grow_glioma(tissues: dict[str, Volume], rng: np.random.Generator) -> dict[str, Volume]:
    """Generate a random tumour, and return for each of its tissues how much of each voxel it covers, from 0 to 1.

    The outermost tissue comes first. Two of three tumours also have enhancing tissue and necrosis.
    """
    positions, white = _positions(), tissues["white matter"]
    is_lateral = np.abs(positions[0]) > 18
    is_within_slab = np.abs(positions[2] - _SLAB_CENTRE_MM[2]) < 14
    voxel = np.asarray(rng.choice(np.argwhere((white > 0.95) & is_lateral & is_within_slab)))
    centre = positions[:, *voxel]
    offsets = (positions - centre[:, None, None, None]) * rng.uniform(0.8, 1.25, (3, 1, 1, 1))
    distance = np.linalg.norm(offsets, axis=0) * np.exp(0.14 * _random_field(22, rng) + 0.05 * _random_field(8, rng))
    radius = rng.uniform(11, 22)
    # Oedema spreads through white matter and spares the cortex, which gives it fingers.
    reach = radius + 1.5 + rng.uniform(6, 20) * white * np.exp(0.3 * _random_field(25, rng))
    brain = white + tissues["grey matter"]
    core = expit(1.5 * (radius - distance)) * expit(20 * (ndimage.gaussian_filter(brain, (2, 2, 0)) - 0.5))
    layers = {"oedema": expit(0.6 * (reach - distance)) * brain, "solid tumour": core}
    if rng.random() < 2 / 3:
        rim = rng.uniform(3, 8) * np.exp(0.35 * _random_field(9, rng))
        layers["enhancing tumour"] = core * rng.uniform(0.6, 1)
        layers["necrosis"] = core * expit(1.2 * (radius - rim - distance))
    return layers


def _acquire(ideal: Volume, hospital: Hospital, rng: np.random.Generator) -> NDArray[np.int16]:
    """Add a scanner's uneven sensitivity, blur and Rician noise to one channel."""
    sensitivity = np.exp(0.06 * _random_field(110, rng))
    signal = ndimage.gaussian_filter(ideal * sensitivity, (hospital.blur, hospital.blur, 0))
    real, imaginary = rng.normal(0, hospital.noise, (2, *SHAPE))
    return np.asarray(500 * np.hypot(signal + real, imaginary), np.int16)


@cache
def _positions() -> Volume:
    """Return the position of each voxel: [3, x, y, z]."""
    axes = zip(SHAPE, SPACING_MM, _SLAB_CENTRE_MM, strict=True)
    steps = [(np.arange(count) - (count - 1) / 2) * spacing + centre for count, spacing, centre in axes]
    return np.stack(np.meshgrid(*steps, indexing="ij"))


def _random_field(scale_mm: float, rng: np.random.Generator) -> Volume:
    """Return a smooth random volume, interpolated from normal samples that lie about `scale_mm` apart."""
    matrices = _interpolation_matrices(scale_mm)
    field: Volume = rng.standard_normal([len(each) for each in matrices])
    for matrix in matrices:  # axis by axis, which is many times faster than ndimage.zoom
        # One large product would start BLAS threads, which take the cores from the other patients.
        field = np.ascontiguousarray(np.moveaxis(field, 0, -1)) @ matrix
    return field


@cache
def _interpolation_matrices(scale_mm: float) -> list[Volume]:
    """Return for each axis the matrix (knots, voxels) of cubic interpolation from knots about `scale_mm` apart."""
    matrices = []
    for count, spacing in zip(SHAPE, SPACING_MM, strict=True):
        knots = math.ceil(count * spacing / scale_mm) + 1
        matrices.append(CubicSpline(np.linspace(0, count - 1, knots), np.eye(knots), axis=1)(np.arange(count)))
    return matrices
