# Writes small made-up datasets for the examples: two hospitals that differ in size and scanner.
#
#   python examples/made_up_data.py slices data/slices      # 2D: one folder of PNG files per class
#   python examples/made_up_data.py volumes data/volumes    # 3D: as in the Medical Segmentation Decathlon
#   python examples/made_up_data.py ages data/ages          # 2D: no classes, but a table with each patient's age

import json
import sys
from pathlib import Path

import nibabel as nib
import numpy as np
from PIL import Image

CASES = {"north": 36, "south": 24}  # a fifth of them validates, and a default policy needs five for a score


def ball(shape: tuple[int, ...], rng: np.random.Generator) -> np.ndarray:
    """Return a mask of one ball that lies inside the image."""
    radius = rng.uniform(0.15, 0.25) * min(shape)
    centre = [rng.uniform(radius, size - radius) for size in shape]
    return sum((axis - middle) ** 2 for axis, middle in zip(np.indices(shape), centre, strict=True)) < radius**2


def write_slices(folder: Path, cases: int, brightness: float, rng: np.random.Generator) -> None:
    """Write slices with and without a bright lesion."""
    for number in range(cases):
        lesion = number % 2
        image = brightness + rng.normal(0, 15, (32, 32)) + 80 * lesion * ball((32, 32), rng)
        path = folder / ("lesion" if lesion else "healthy") / f"{number:03}.png"
        path.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(image.clip(0, 255).astype(np.uint8)).save(path)


def write_ages(folder: Path, cases: int, brightness: float, rng: np.random.Generator) -> None:
    """Write slices with a dark cavity that grows with the patient's age."""
    rows = ["image,patient,age"]
    (folder / "images").mkdir(parents=True, exist_ok=True)
    for number in range(cases):
        age = rng.uniform(20, 80)
        cavity = np.hypot(*(np.indices((32, 32)) - rng.uniform(12, 20, (2, 1, 1)))) < age / 8
        image = brightness + 80 + rng.normal(0, 15, cavity.shape) - 80 * cavity
        Image.fromarray(image.clip(0, 255).astype(np.uint8)).save(folder / f"images/head_{number:03}.png")
        rows.append(f"head_{number:03}.png,{folder.name}{number:03},{age:.1f}")
    (folder / "labels.csv").write_text("\n".join(rows) + "\n")


def write_volumes(folder: Path, cases: int, brightness: float, rng: np.random.Generator) -> None:
    """Write CT-like volumes in which one organ is labelled."""
    listed = []
    for number in range(cases):
        organ = ball((32, 32, 24), rng)
        image = brightness + rng.normal(0, 15, organ.shape) + 80 * organ
        case = {"image": f"imagesTr/organ_{number:03}.nii.gz", "label": f"labelsTr/organ_{number:03}.nii.gz"}
        for kind, voxels in (("image", image.astype(np.int16)), ("label", organ.astype(np.uint8))):
            (folder / case[kind]).parent.mkdir(parents=True, exist_ok=True)
            nib.save(nib.Nifti1Image(voxels, np.diag([1.5, 1.5, 2, 1])), folder / case[kind])
        listed.append({name: f"./{path}" for name, path in case.items()})
    description = {
        "name": "Made-up organ",
        "tensorImageSize": "3D",
        "modality": {"0": "CT"},
        "labels": {"0": "background", "1": "spleen"},
        "numTraining": len(listed),
        "training": listed,
    }
    (folder / "dataset.json").write_text(json.dumps(description, indent=2))


if __name__ == "__main__":
    write = {"slices": write_slices, "volumes": write_volumes, "ages": write_ages}[sys.argv[1]]
    for seed, (site, cases) in enumerate(CASES.items()):
        write(Path(sys.argv[2], site), cases, brightness=60 + 20 * seed, rng=np.random.default_rng(seed))
