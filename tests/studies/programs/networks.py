"""The networks of the studies' own programs, with batch normalisation, and a record of who has trained them."""

import os
from collections import OrderedDict
from pathlib import Path

import torch
from torch import nn


def as_input(image):
    return torch.as_tensor(image, dtype=torch.float32) / 255 - 0.5


def _features():
    layers = OrderedDict(conv=nn.Conv2d(2, 8, 3, padding=1), bn=nn.BatchNorm2d(8, momentum=0.3), relu=nn.ReLU())
    return nn.Sequential(layers)


def segmenter():
    return nn.Sequential(OrderedDict(features=_features(), head=nn.Conv2d(8, 3, 1)))


def classifier():
    pool = nn.Sequential(nn.AvgPool2d(2), nn.AdaptiveMaxPool2d(1), nn.Flatten())
    return nn.Sequential(OrderedDict(features=_features(), pool=pool, head=nn.Linear(8, 2)))


def segmentation_loss(logits, masks):
    """Return the cross-entropy, with more weight on the rare findings."""
    return nn.functional.cross_entropy(logits, masks.long(), weight=torch.tensor([1.0, 5.0, 5.0]))


def classification_loss(logits, classes):
    """Return the cross-entropy, with more weight on the ill. Otherwise some runs learn only how rare they are."""
    return nn.functional.cross_entropy(logits, classes, weight=torch.tensor([1.0, 5.0]))


def record_training(patients):
    with Path(os.environ["STUDY_TRAINED"]).open("a") as file:
        file.write("".join(f"{patient}\n" for patient in patients))
