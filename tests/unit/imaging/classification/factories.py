"""Plans, features and small datasets for classification."""

import numpy as np
import pytest
from PIL import Image
from tests.unit.node.trainer.brats_folders import a_plan

from fedward_imaging.training.pretrained import find_weights
from fedward_protocol.plan import Network
from fedward_protocol.pretrained import DINOV2_SMALL, MOBILENET_V3
from fedward_protocol.reasons import RefusedError

DIAGNOSIS = {"name": "diagnosis", "classes": ["benign", "malignant"]}
SHAPE = {"name": "shape", "classes": ["flat", "round", "tall"]}

PRIVATE_PATIENTS = 200
PRIVATE_SPEC = {
    "training.differentialPrivacy": {"targetEpsilon": 8},
    "training.patch": [56, 42],
    "model.network": {"name": "DINOv2", "args": {"depth": 2}},
    "data.testFraction": 0.2,
    "rounds.count": 12,
}
"""With so many of `write_pictures` at each of two sites, this job's noisy AUC is 0.86 with a deviation of 0.044."""


def published_backbone():
    try:
        return find_weights(DINOV2_SMALL)
    except RefusedError as refused:
        pytest.skip(f"needs pretrained weights: {refused.detail}")


def classifier_plan(targets=(DIAGNOSIS,), channels=("image",), rounds=20, args=None, lesion=None, **training):
    """Return a plan with one block of the backbone. One that fine-tunes starts from random weights."""
    args = {"depth": 1} | (args or {})
    network = {"name": "DINOv2", "args": args}
    if not args.get("trained_blocks"):
        network["pretrained"] = DINOV2_SMALL.name
        if "differentialPrivacy" not in training:
            training.setdefault("penalties", [0.1])
    return a_plan(
        model={"task": "classification", "network": network},
        data={"dataset": "scans", "modalities": channels, "targets": targets, "lesion": lesion},
        training={"patch": [28, 28]} | training,
        rounds={"count": rounds, "quorum": 1, "deadlineS": 60, "graceS": 0},
    )


def mobilenet_plan(targets=(DIAGNOSIS,), channels=("image",), **training):
    """Return a plan that fine-tunes the pretrained MobileNetV3, or skip the test if its weights are not available."""
    try:
        find_weights(MOBILENET_V3)
    except RefusedError as refused:
        pytest.skip(f"needs pretrained weights: {refused.detail}")
    plan = classifier_plan(targets, channels, args={"trained_blocks": 1}, **({"patch": [32, 32]} | training))
    network = Network(name="MobileNetV3", pretrained=MOBILENET_V3.name)
    return plan.model_copy(update={"model": plan.model.model_copy(update={"network": network})})


def averaged_round(tensors, sites, weights, take_round):
    """Return the model after one round of FedAvg."""
    submitted = [{name: values.copy() for name, values in tensors.items()} for _ in sites]
    for site, own in zip(sites, submitted, strict=True):
        take_round(site, own)
    return {name: np.average([own[name] for own in submitted], 0, weights).astype(np.float32) for name in tensors}


def draw(seed, diagnosis, shape):
    """Return a picture (height, width) of a lesion. A malignant one lies in the upper half, and is speckled."""
    random = np.random.default_rng(seed)
    rows, columns = np.indices((48, 64))
    height, width = {"flat": (4, 22), "round": (10, 10), "tall": (13, 3)}[shape]
    row = (14 if diagnosis == "malignant" else 34) + random.integers(-1, 2)
    is_inside = np.hypot((rows - row) / height, (columns - random.integers(28, 36)) / width) < 1
    lesion = random.normal(190, 45 if diagnosis == "malignant" else 8, rows.shape)
    return np.where(is_inside, lesion, random.normal(50, 8, rows.shape)).clip(0, 255).astype(np.uint8)


def write_pictures(root, first, count, shapes=SHAPE["classes"]):
    """Write pictures with a table as a German spreadsheet saves it, and return each one's classes by its name."""
    (root / "images").mkdir(parents=True)
    truth = {}
    for number in range(first, first + count):
        truth[f"{number:05}"] = classes = (DIAGNOSIS["classes"][number % 2], shapes[number // 2 % len(shapes)])
        Image.fromarray(draw(number, *classes)).save(root / f"images/{number:05}.png")
    lines = [f"images/{name}.png;P{name};{diagnosis};{shape}" for name, (diagnosis, shape) in truth.items()]
    (root / "labels.csv").write_text("\r\n".join(["Image;Patient;Diagnosis;Shape", *lines]), encoding="utf-8-sig")
    return truth
