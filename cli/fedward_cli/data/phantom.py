"""`fedward phantom`: hospitals with synthetic patients, in folders like those of BraTS 2023.

A patient is the MNI152 atlas, deformed, with a synthetic glioma, as the scanner of the hospital would store it.
Volumes are arrays [x, y, z] of voxels; lengths are in mm from the centre of the brain.
"""

from __future__ import annotations

import gzip
import importlib.util
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import nibabel
import numpy as np
from numpy.typing import NDArray
from scipy import ndimage
from scipy.spatial.transform import Rotation

from fedward_cli.errors import InputError
from fedward_cli.folders.synthetic import mark_synthetic

Volume = NDArray[np.floating]

FIELD_MM = 190.0
"""Edge of the imaged cube, which contains the brain."""
BRAIN_MM = (150.0, 186.0, 155.0)
"""The box that a volume with unequal edges must cover."""
BRAIN_CENTRE_MM = (0.5, -17.0, 5.0)
"""The centre of the brain in MNI coordinates."""

NECROSIS, OEDEMA, ENHANCING = 1, 2, 3
"""Labels of BraTS 2023."""
CONTRASTS = {
    "t1n": (0.60, 0.85, 0.25, 0.35, 0.50, 0.45),
    "t1c": (0.60, 0.85, 0.25, 0.33, 0.50, 1.00),
    "t2w": (0.60, 0.42, 1.00, 0.80, 0.85, 0.65),
    "t2f": (0.60, 0.50, 0.12, 0.62, 0.90, 0.70),
}
"""Intensities of grey matter, white matter, fluid; necrosis, oedema, enhancing tumour."""

README = """\
# Synthetic data

No patient has been scanned for it. Never mix it with patients' data.
Written by `fedward phantom`; `split.json` names the cases to train on and those held out.

Anatomy: ICBM 2009a nonlinear symmetric atlas of the MNI152 brains, copyright (C) 1993-2009 Louis Collins, \
McConnell Brain Imaging Centre, Montreal Neurological Institute, McGill University, taken from nilearn (BSD). \
The atlas may be used, changed and passed on for any purpose as long as this notice stays with it. \
Please cite Fonov et al., NeuroImage 54(1), 2011. Tumours, contrasts and scanners are made up.
"""


@dataclass(frozen=True, slots=True)
class _Naming:
    """The names of a BraTS release's cases and files, and its label of enhancing tumour."""

    case: str
    endings: Mapping[str, str]
    enhancing: int


_NAMINGS = {
    "brats2023": _Naming("BraTS-GLI-{:05}-000", {kind: f"-{kind}" for kind in ("seg", *CONTRASTS)}, ENHANCING),
    "brats2021": _Naming(
        "BraTS2021_{:05}", {"seg": "_seg", "t1n": "_t1", "t1c": "_t1ce", "t2w": "_t2", "t2f": "_flair"}, 4
    ),
}


@dataclass(frozen=True, slots=True)
class Site:
    """A hospital with its numbers of (high-grade, low-grade) patients.

    Attributes:
        blur, noise: standard deviations of its scanner, in voxels and in intensity.
    """

    name: str
    training: tuple[int, int]
    validation: tuple[int, int]
    blur: float
    noise: float


SITES = (
    Site("north", (18, 2), (5, 1), blur=0.0, noise=0.04),
    Site("south", (8, 2), (4, 2), blur=0.5, noise=0.07),
    Site("east", (3, 3), (3, 3), blur=0.0, noise=0.12),
    Site("west", (1, 4), (2, 4), blur=0.9, noise=0.10),
)
"""The default hospitals. The smaller a site, the fewer high-grade tumours it has and the poorer its scanner is.

Each has enough training and validation patients for the default `minCases`.
"""

_TABLE = (
    ((65, 12), (11, 2)),
    ((29, 3), (5, 1)),
    ((12, 18), (2, 3)),
    ((18, 2), (4, 0)),
    ((10, 8), (2, 1)),
    ((12, 1), (2, 0)),
    ((8, 3), (1, 1)),
    ((4, 7), (1, 1)),
    ((8, 1), (2, 0)),
    ((4, 3), (0, 1)),
    ((3, 3), (0, 1)),
    ((4, 1), (1, 0)),
    ((2, 1), (0, 1)),
)
TABLE_SITES = tuple(
    Site(f"site-{number:02}", training, validation, blur=0.3 * (number % 4), noise=0.04 + 0.02 * (number % 5))
    for number, (training, validation) in enumerate(_TABLE, 1)
)
"""Thirteen sites with the numbers of training cases of Li et al. (2019)."""


def parse_size(text: str) -> int | tuple[int, ...]:
    """Parse `--size`, such as "32" or "240x240x155", into a cube's edge or a shape in voxels.

    Raises:
        InputError: The text has neither form, or a number is out of range.
    """
    is_well_formed = re.fullmatch(r"\d{1,4}(x\d{1,4}x\d{1,4})?", text.lower())
    edges = tuple(map(int, text.lower().split("x"))) if is_well_formed else ()
    if not edges or min(edges) < 16 or max(edges) > 512:
        raise InputError(f"--size {text}: give one number or three from 16 to 512, such as 32 or 240x240x155")
    return edges[0] if len(set(edges)) == 1 else edges


def write_sites(
    out: Path, sites: Sequence[Site], size: int | tuple[int, ...], seed: int = 0, layout: str = "brats2023"
) -> Iterator[str]:
    """Write a folder for each site, and return the name of each patient when it is written.

    Args:
        out: A new folder; nothing is written if it has the same data already.
        sites: The hospitals.
        size: The edge of a cubic volume in voxels, or the lengths of all three edges.
        seed: The same seed gives the same bytes.
        layout: brats2023 or brats2021.

    Raises:
        InputError: The folder contains other data.
    """
    if layout not in _NAMINGS:
        raise InputError(f"--format {layout}: must be {' or '.join(_NAMINGS)}")
    naming = _NAMINGS[layout]
    shape = (size, size, size) if isinstance(size, int) else size
    edge = size if isinstance(size, int) else int(FIELD_MM / np.divide(BRAIN_MM, shape).max())
    options = {"sites": [site.name for site in sites], "shape": list(shape), "seed": seed, "format": layout}
    if _has_phantom(out, sites, options):
        return
    require_empty(out)
    for number, site in enumerate(sites, 1):
        split: dict[str, list[str]] = {}
        for part, first, (high, low) in (("training", 1, site.training), ("validation", 501, site.validation)):
            numbers = range(1000 * number + first, 1000 * number + first + high + low)
            split[part] = [naming.case.format(each) for each in numbers]
            for index, name in enumerate(split[part]):
                rng = np.random.default_rng([numbers[index], seed])
                tissues = warp_atlas(edge, rng)
                labels = grow_tumour(tissues, rng, is_high_grade=index < high)
                volumes = scan(tissues, labels, site, np.random.default_rng([number, seed]), rng)
                volumes["seg"] = np.where(labels == ENHANCING, np.uint8(naming.enhancing), labels)
                for kind, volume in volumes.items():
                    _write_volume(out / site.name / name / f"{name}{naming.endings[kind]}.nii.gz", volume, shape)
                yield name
        (out / site.name / "README.md").write_text(README, encoding="utf-8")
        (out / site.name / "split.json").write_text(json.dumps(split, indent=2) + "\n")
        mark_synthetic(out / site.name)
    (out / "phantom.json").write_text(json.dumps(options))


def require_empty(out: Path) -> None:
    """Raise an InputError unless a folder is new or empty."""
    if out.exists() and (not out.is_dir() or any(out.iterdir())):
        raise InputError(f"{out}: contains other or incomplete data; name another folder or delete it")


def _has_phantom(out: Path, sites: Sequence[Site], options: Mapping[str, Any]) -> bool:
    """Return whether a folder already holds the complete synthetic data that these options would generate.

    Folders that an earlier release has written count too, if they have as many patients.
    """
    try:
        stored = json.loads((out / "phantom.json").read_text())
        stored = {"shape": [stored.get("size")] * 3, "seed": 0, "format": "brats2023", **stored}
        splits = [json.loads((out / site.name / "split.json").read_text()) for site in sites]
        patients = [sum(map(len, split.values())) for split in splits]
    except (OSError, ValueError, AttributeError, TypeError):
        return False
    is_complete = patients == [sum(site.training + site.validation) for site in sites]
    return is_complete and all(stored.get(name) == value for name, value in options.items())


def warp_atlas(size: int, rng: np.random.Generator) -> Volume:
    """Turn the atlas by up to 0.12 rad, scale it by up to 5 %, and bend it by about 4 mm.

    Returns:
        The shares of grey matter, white matter and fluid in each voxel: [3, x, y, z].
    """
    tissues, origin = read_atlas(FIELD_MM / size)
    linear = Rotation.from_rotvec(rng.uniform(-0.12, 0.12, 3)).as_matrix() * rng.uniform(0.95, 1.05, 3)
    bend = np.stack([4 * smooth_field(size, 5, rng) for _ in range(3)])
    source = np.tensordot(linear, _positions(size), 1) + bend - origin[:, None, None, None]
    return np.stack([ndimage.map_coordinates(each, source, order=1) for each in tissues])


@cache
def read_atlas(spacing: float) -> tuple[Volume, NDArray[np.floating]]:
    """Return the atlas's tissue maps on a 1 mm grid, smoothed to `spacing`, and the position of their first voxel."""
    # Found without importing nilearn, which would load scikit-learn.
    package = importlib.util.find_spec("nilearn")
    assert package is not None
    assert package.origin is not None
    folder = Path(package.origin).parent / "datasets/data"
    files = [folder / f"mni_icbm152_{name}_tal_nlin_sym_09a_converted.nii.gz" for name in ("t1", "gm", "wm")]
    images = [nibabel.nifti1.load(file) for file in files]  # type: ignore[no-untyped-call]
    t1, grey, white = (np.asarray(image.dataobj, np.float32) / 255 for image in images)
    fluid = np.clip((t1 > 0) - grey - white, 0, 1)  # the T1 is skull-stripped
    tissues = np.stack([ndimage.gaussian_filter(each * (t1 > 0), 0.4 * spacing) for each in (grey, white, fluid)])
    return tissues, images[0].affine[:3, 3] - BRAIN_CENTRE_MM


def _positions(size: int) -> Volume:
    """Return the position of each voxel: [3, x, y, z]."""
    return (np.indices((size, size, size)) - (size - 1) / 2) * FIELD_MM / size


def smooth_field(size: int, knots: int, rng: np.random.Generator) -> Volume:
    """Return a smooth random cube of edge `size`, interpolated from `knots` normal samples along each axis."""
    # A cubic spline is separable, and zooming the whole cube would weigh 64 knots for each voxel.
    weights = np.stack([ndimage.zoom(knot, size / knots) for knot in np.eye(knots)])
    field: Volume = rng.standard_normal((knots, knots, knots))
    for _ in range(3):
        field = np.tensordot(field, weights, (0, 0))  # the new axis comes last
    return field


def grow_tumour(tissues: Volume, rng: np.random.Generator, *, is_high_grade: bool) -> NDArray[Any]:
    """Return the labels of a rough ball with a radius of 25 to 45 mm around a point in white matter."""
    size = tissues.shape[-1]
    positions = _positions(size)
    voxel = np.asarray(rng.choice(np.argwhere(tissues[1] > 0.8 * tissues[1].max())))
    centre = positions[:, *voxel]
    roughness = 1 + 0.15 * smooth_field(size, 7, rng) + 0.1 * smooth_field(size, 14, rng)
    distance = np.linalg.norm(positions - centre[:, None, None, None], axis=0) * roughness
    oedema = rng.uniform(25, 45)
    core = oedema * rng.uniform(0.45, 0.7)
    necrosis = min(core * rng.uniform(0.45, 0.75), core - FIELD_MM / size)  # the rim is a voxel thick at least
    rim = ENHANCING if is_high_grade else NECROSIS
    labels = np.select([distance < necrosis, distance < core, distance < oedema], [NECROSIS, rim, OEDEMA], 0)
    return np.where(tissues.sum(axis=0) > 0.5, labels, 0).astype(np.uint8)


def scan(
    tissues: Volume, labels: NDArray[np.uint8], site: Site, scanner: np.random.Generator, rng: np.random.Generator
) -> dict[str, NDArray[Any]]:
    """Simulate a patient's four MRI contrasts on a site's scanner.

    The generator `scanner` draws the scanner's properties, so it has the same seed for all patients of a site.
    """
    unit, images = scanner.uniform(400, 1600), {}
    for contrast, intensities in CONTRASTS.items():
        image = np.tensordot(intensities[:3], tissues, 1)
        for label, intensity in enumerate(intensities[3:], 1):
            image[labels == label] = intensity * rng.normal(1, 0.1)
        sensitivity = np.exp(0.15 * smooth_field(labels.shape[0], 3, rng))
        signal = ndimage.gaussian_filter(image ** np.exp(scanner.normal(0, 0.35)) * sensitivity, site.blur)
        real, imaginary = rng.normal(0, site.noise, (2, *image.shape))
        magnitude = np.hypot(signal + real, imaginary) * unit
        # 1, not 0, is the darkest brain: readers take 0 for background.
        images[contrast] = np.where(tissues.sum(axis=0) > 0.5, np.clip(magnitude, 1, 32767), 0).astype(np.int16)
    return images


def _write_volume(path: Path, cube: NDArray[Any], shape: Sequence[int]) -> None:
    """Write a cube, padded or cropped around its centre to a shape."""
    edge = cube.shape[0]
    spacing = FIELD_MM / edge
    padded = np.pad(cube, [(max(0, length - edge + 1) // 2,) * 2 for length in shape])
    starts = (np.array(padded.shape) - shape) // 2
    values = padded[tuple(slice(start, start + length) for start, length in zip(starts, shape, strict=True))]
    write_nifti(path, values, (spacing, spacing, spacing))


def write_nifti(path: Path, values: NDArray[Any], spacing: Sequence[float]) -> None:
    """Write a compressed volume; the same values give the same bytes."""
    image = nibabel.nifti1.Nifti1Image(values, np.diag([*spacing, 1]))  # type: ignore[no-untyped-call]
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(gzip.compress(image.to_bytes(), 3, mtime=0))  # a time would make each run differ
