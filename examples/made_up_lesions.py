"""Write the tutorials' data: `python examples/made_up_lesions.py DIR`.

The pictures are made up, and resemble ultrasound. Each has one dark lesion, which tends to be smooth if benign and
lobed if malignant. Two hospitals get pictures, masks and a table. The folder `new` gets only pictures.
"""

import sys
from pathlib import Path

import numpy as np
from PIL import Image
from scipy.ndimage import gaussian_filter

SIZE = 96
WRONG_MASK = "P007_1.png"
"""This mask is saved upside down, so that the check of labels has something to find."""


def draw_lesion(is_malignant: bool, rng: np.random.Generator) -> np.ndarray:
    """Return the mask of a lesion in the upper part of a picture."""
    rows, columns = np.indices((SIZE, SIZE)) / SIZE
    down = (rows - rng.uniform(0.25, 0.45)) * rng.uniform(1, 1.4)
    across = columns - rng.uniform(0.3, 0.7)
    lobes = np.sin(rng.integers(4, 7) * np.arctan2(down, across) + rng.uniform(0, 2 * np.pi))
    depth = rng.uniform(0.08, 0.3) if is_malignant else rng.uniform(0, 0.12)
    return np.hypot(down, across) < rng.uniform(0.13, 0.21) * (1 + depth * lobes)


def draw_picture(lesion: np.ndarray, brightness: float, rng: np.random.Generator) -> np.ndarray:
    """Return a picture of layered, speckled tissue in which the lesion is dark."""
    layers = 1 + 4 * gaussian_filter(rng.normal(size=lesion.shape), (2, 14))
    speckle = gaussian_filter(rng.rayleigh(0.8, lesion.shape), (0.5, 1))
    darkening = rng.uniform(0.5, 0.8) * gaussian_filter(lesion.astype(float), 1.2)
    return brightness * layers * speckle * (1 - darkening)


def save(pixels: np.ndarray, path: Path) -> None:
    """Write a grey picture, and create its folder."""
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(pixels.clip(0, 255).astype(np.uint8)).save(path)


def write_hospital(folder: Path, patients: range, brightness: float, rng: np.random.Generator) -> None:
    """Write two pictures of each patient with their masks, and labels.csv."""
    rows = ["image,patient,diagnosis"]
    for number in patients:
        patient = f"P{number:03}"
        is_malignant = number % 2 == 0
        for view in (1, 2):
            name = f"{patient}_{view}.png"
            lesion = draw_lesion(is_malignant, rng)
            mask = np.flipud(lesion) if name == WRONG_MASK else lesion
            save(draw_picture(lesion, brightness, rng), folder / "images" / name)
            save(255 * mask, folder / "masks" / name)
            rows.append(f"images/{name},{patient},{'malignant' if is_malignant else 'benign'}")
    (folder / "labels.csv").write_text("\n".join(rows) + "\n")


def write_all(out: Path) -> None:
    """Write the folders north, south and new."""
    rng = np.random.default_rng(0)
    write_hospital(out / "north", range(1, 37), brightness=120, rng=rng)
    write_hospital(out / "south", range(101, 125), brightness=140, rng=rng)
    for number in range(1, 5):
        lesion = draw_lesion(is_malignant=number % 2 == 0, rng=rng)
        save(draw_picture(lesion, 130, rng), out / "new" / f"new_{number}.png")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    write_all(Path(sys.argv[1]))
