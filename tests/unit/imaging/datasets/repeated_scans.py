"""Pictures of patients who look alike, and datasets that hold some of them twice."""

import io
import json

import numpy as np
from PIL import Image
from scipy import ndimage


def picture_of(patient):
    """Return a picture with the outlines that all patients share, and a texture of its own."""
    anatomy = ndimage.gaussian_filter(np.random.default_rng(10**6).normal(size=(128, 128)), 8)
    texture = ndimage.gaussian_filter(np.random.default_rng(patient).normal(size=(128, 128)), 1.5)
    values = 128 + 25 * anatomy / anatomy.std() + 18 * texture / texture.std()
    return Image.fromarray(values.clip(0, 255).astype(np.uint8))


def brighter(picture):
    return picture.point(lambda value: 255 * (value / 255) ** 0.6)


def compressed(picture):
    file = io.BytesIO()
    picture.save(file, "JPEG", quality=50)
    return Image.open(file)


def write_pictures(root, pictures, classes=None, **description):
    """Write a dataset of pictures by name. Their diagnosis alternates, unless `classes` gives it."""
    (root / "images").mkdir(parents=True, exist_ok=True)
    rows = ["image,diagnosis"]
    for name, picture in pictures.items():
        picture.save(root / "images" / f"{name}.png")
        rows.append(f"images/{name}.png,{(classes or {}).get(name, ('benign', 'malignant')[int(name[1:]) % 2])}")
    (root / "labels.csv").write_text("\n".join(rows) + "\n")
    if description:
        (root / "dataset.json").write_text(json.dumps(description))
    return root


def twins(count=8):
    """Return pictures of which b0 repeats a0, b1 repeats a1, and so on."""
    originals = {f"a{number}": picture_of(number) for number in range(count)}
    return originals | {f"b{number}": brighter(picture_of(number)) for number in range(count)}


def strangers(count=8):
    """Return pictures of different patients under the names of `twins`."""
    return {name: picture_of(number) for number, name in enumerate(twins(count))}


def divided(places):
    """Return the numbers of the twins who are in different places."""
    return [name[1:] for name in places if name.startswith("a") and places[name] != places[f"b{name[1:]}"]]
