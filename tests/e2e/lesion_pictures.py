"""Pictures of a bright lesion, without a spacing and in several sizes."""

import json

import numpy as np
from PIL import Image

SIZES = ((80, 96), (120, 150), (200, 240))


def draw(seed):
    """Return a picture and its lesion."""
    random = np.random.default_rng(seed)
    size = SIZES[seed % len(SIZES)]
    positions = np.moveaxis(np.indices(size), 0, -1) / size
    centre = (random.uniform(0.35, 0.65), 0.3 if seed % 2 else 0.7)  # on one side, so that a mirrored mask misses it
    lesion = np.linalg.norm(positions - centre, axis=-1) < random.uniform(0.2, 0.28)
    return (np.where(lesion, 170, 80) + random.normal(0, 12, size)).clip(1, 255).astype(np.uint8), lesion


def write_dataset(folder, first, patients, *, is_mirrored=False):
    """Write patients in nnU-Net's layout."""
    for part in ("imagesTr", "labelsTr"):
        (folder / part).mkdir(parents=True)
    for number in range(first, first + patients):
        picture, lesion = draw(number)
        Image.fromarray(picture).save(folder / f"imagesTr/case{number}_0000.png")
        mask = lesion[:, ::-1] if is_mirrored else lesion
        Image.fromarray(mask.astype(np.uint8)).save(folder / f"labelsTr/case{number}.png")
    description = {"channel_names": {"0": "photo"}, "labels": {"background": 0, "lesion": 1}, "file_ending": ".png"}
    (folder / "dataset.json").write_text(json.dumps(description))


def check_prediction(fedward, model, folder):
    """Predict a new picture of each size with the command `fedward`, and check the masks."""
    (folder / "new").mkdir()
    drawn = {f"new{number}.png": draw(number) for number in range(900, 900 + len(SIZES))}
    for name, (picture, _) in drawn.items():
        Image.fromarray(picture).save(folder / "new" / name)

    fedward("predict", str(model), str(folder / "new"), "--out", str(folder / "masks"))

    for name, (_, lesion) in drawn.items():
        found = np.array(Image.open(folder / "masks" / name)) > 0
        assert 2 * (found & lesion).sum() / (found.sum() + lesion.sum()) > 0.6
