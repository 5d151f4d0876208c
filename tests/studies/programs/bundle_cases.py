"""The cases of the bundle in `train.yaml`. It reads the files itself."""

import json
from pathlib import Path

import numpy as np
import torch
from PIL import Image
from scripts import networks


def find_cases(folder):
    description = json.loads(Path(folder, "dataset.json").read_text())
    numbers = {name: int(number) for number, name in description["channel_names"].items()}
    cases = []
    for mask in sorted(Path(folder).glob("labelsTr/*.png")):
        images = [f"{folder}/imagesTr/{mask.stem}_{numbers[name]:04}.png" for name in ("T1", "T2")]
        cases.append({"image": images, "label": str(mask)})
    return cases


def read(case):
    file = Path(case["label"])
    values = json.loads((file.parents[1] / "dataset.json").read_text())["labels"]
    drawn = np.array(Image.open(file)).T
    mask = (drawn == values["bleed"]) + 2 * (drawn == values["cyst"])
    image = networks.as_input(np.stack([np.array(Image.open(channel)).T for channel in case["image"]]))
    return {"image": image, "label": torch.as_tensor(mask), "name": file.stem}


def training_batch(batch, *_, **__):
    networks.record_training(batch["name"])
    return batch["image"], batch["label"]


def one_hot(output):
    """Return the predicted and the drawn masks of a batch, each with a channel for each label."""
    predicted = [torch.nn.functional.one_hot(case["pred"].argmax(0), 3).movedim(-1, 0) for case in output]
    return predicted, [torch.nn.functional.one_hot(case["label"], 3).movedim(-1, 0) for case in output]
