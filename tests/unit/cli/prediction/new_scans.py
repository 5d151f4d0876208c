"""Write 2D images for a model to predict."""

import numpy as np
from PIL import Image
from tests.unit.imaging.classification.factories import draw

UNFAMILIAR = "unlike the training scans"


def save(path, pixels):
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(pixels.astype(np.uint8)).save(path)


def write_new_scans(folder):
    save(folder / "usual.png", draw(99, "benign", "round"))
    save(folder / "stripes.png", 50 + np.indices((48, 64)).sum(axis=0) // 2 % 2 * 140)
    return folder
