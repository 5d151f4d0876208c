"""Made-up hospitals whose scans and labels are right.

A scan shows a head in two channels. An ill patient has a bright bleed and a dark cyst in the first. The second has
look-alikes of both in every patient, so a model that gets the channels in the wrong order fails.
"""

import json
import zlib
from dataclasses import dataclass

import nibabel
import numpy as np
from PIL import Image
from scipy import ndimage

SIDE = 32
SLICES = 4
LABELS = ("bleed", "cyst")
CLASSES = ("healthy", "ill")
_TISSUE, _SKULL, _AIR = 35, 1100, -1000
_CONTRAST = 30


@dataclass(frozen=True)
class Patient:
    """`image` has the axes (channel, x, y) or (channel, x, y, z). `mask` numbers `LABELS` from 1."""

    name: str
    image: np.ndarray
    mask: np.ndarray

    @property
    def is_ill(self):
        return bool(self.mask.any())


def channels_of(study):
    return ("CT", "T2") if study.task == "ct" else ("T1", "T2")


def sites_of(study):
    """Return the names of the hospitals. A secure sum needs three that are present."""
    needs_spare = study.protection == "secure" and study.attendance != "present"
    if needs_spare or study.attendance == "turbulent":
        return ("north", "south", "west", "east")
    return ("north", "south", "west")


def make_patient(study, name, *, is_ill):
    random = np.random.default_rng(zlib.crc32(name.encode()))
    zoom = 2 if study.task == "pictures" else 1  # smaller images would not get the pretrained network
    x, y = np.mgrid[: zoom * SIDE, : zoom * SIDE] / zoom - random.uniform(14.5, 16.5, (2, 1, 1))
    radius = np.hypot(x / random.uniform(14, 16), y / random.uniform(14, 16))

    def spots():
        angle = random.uniform(0, 2 * np.pi)
        found = np.zeros(x.shape, np.uint8)
        for value, side in ((1, 1), (2, -1)):
            distance = side * random.uniform(5, 7)
            found[np.hypot(x - distance * np.cos(angle), y - distance * np.sin(angle)) < random.uniform(4, 5)] = value
        return found

    def tissue(found):
        texture = ndimage.gaussian_filter(random.normal(size=found.shape), 1.5)
        return _TISSUE + np.array([0, _CONTRAST, -_CONTRAST])[found] + 3 * texture / texture.std()

    mask, look_alikes = spots() * np.uint8(is_ill), spots()
    if study.task == "ct":
        mask, look_alikes, radius = (np.repeat(plane[..., None], SLICES, 2) for plane in (mask, look_alikes, radius))
    image = np.where(radius < 1, 40 + 2.5 * np.stack([tissue(mask), tissue(look_alikes)]), 10)
    if study.task == "ct":
        skull = random.uniform(0.3, 1.5, radius.shape) * _SKULL  # or all scans would be near-duplicates
        image[0] = np.select([radius < 0.88, radius < 1], [tissue(mask), skull], _AIR)
    image += random.normal(0, 2, image.shape)
    return Patient(name, image.astype(np.int16) if study.task == "ct" else image.clip(1, 255).astype(np.uint8), mask)


def patients_of(study, site):
    """Return the patients who consent. West can be the small hospital, and south the one with few findings.

    A plain study's hospitals are large enough for their scores to leave under the default `minCases`. The small one
    can only train.
    """
    count = 80 if study.classifies else 30
    if (study.hospitals, site) == ("small", "west"):
        count = 7
    if (study.hospitals, site) == ("tiny", "west"):
        count = 3
    ill = count // 2 if study.classifies else count  # a classifier needs both classes
    if study.findings == "tenth":
        ill = max(1, count // 10)
    elif site == "south":
        ill = {"three": 3, "healthy": 0}.get(study.findings, ill)
    first = 100 * study.seed  # each seed has other patients
    return [make_patient(study, f"{site}{first + number:02}", is_ill=number < ill) for number in range(count)]


def new_patients(study, count=24):
    """Return patients of no hospital, on whom a delivered model is judged."""
    return [make_patient(study, f"new{number:02}", is_ill=number % 2 == 0) for number in range(count)]


def write_array(path, values):
    """Write a volume or a 2D image to `path`, which has no ending yet, and return the file."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if values.ndim == 3:
        nibabel.save(nibabel.Nifti1Image(values, np.diag([5.0, 5.0, 5.0, 1])), path.with_suffix(".nii"))
        return path.with_suffix(".nii")
    Image.fromarray(values.T).save(path.with_suffix(".png"))
    return path.with_suffix(".png")


def write_hospital(folder, study):
    """Write the dataset of the site that `folder` is named after, with one further patient who has opted out.

    Scarce hospitals declare a split whose held-out groups are too small for any score to leave under `minCases`.
    """
    site = folder.name
    is_renumbered = (study.hospitals, site) == ("renumbered", "west")
    order = (1, 0) if is_renumbered else (0, 1)
    values = (0, 7, 1) if is_renumbered else (0, 1, 2)
    patients = patients_of(study, site)
    opted_out = make_patient(study, f"{site}99", is_ill=patients[0].is_ill)
    rows = ["case,diagnosis"]
    for patient in [*patients, opted_out]:
        for number, channel in enumerate(order):
            write_array(folder / f"imagesTr/{patient.name}_{number:04}", patient.image[channel])
        write_array(folder / f"labelsTr/{patient.name}", np.array(values, np.uint8)[patient.mask])
        rows.append(f"{patient.name},{CLASSES[patient.is_ill]}")
    if study.classifies:
        (folder / "labels.csv").write_text("\n".join(rows) + "\n")
    (folder / "opt-out.txt").write_text(f"{opted_out.name}\n")
    if study.hospitals == "scarce":
        names = [patient.name for patient in patients]
        split = {"validation": names[::20], "test": names[10::20]}
        split["training"] = [name for name in names if name not in split["validation"] + split["test"]]
        (folder / "split.json").write_text(json.dumps(split))
    description = {
        "channel_names": {str(number): channels_of(study)[channel] for number, channel in enumerate(order)},
        "labels": dict(zip(("background", *LABELS), values, strict=True)),
        "file_ending": ".nii" if study.task == "ct" else ".png",
        "oneCasePerPatient": True,
    }
    if not all(patient.is_ill for patient in patients):
        description["missingMasks"] = "empty"  # which declares that empty masks are no faulty export
    (folder / "dataset.json").write_text(json.dumps(description))
