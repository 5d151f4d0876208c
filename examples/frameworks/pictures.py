"""The hospital's pictures as a PyTorch dataset, for the three programs in this folder."""

import torch
from torch import nn

import fedward

SIZE = 32


class Pictures(torch.utils.data.Dataset):
    def __init__(self, cases, keys=("image", "label")):
        self.cases = cases
        self.keys = keys

    def __len__(self):
        return len(self.cases)

    def __getitem__(self, position):
        case = self.cases[position]
        image = nn.functional.adaptive_avg_pool2d(torch.from_numpy(case.read().image[..., 0]), SIZE)
        (label,) = case.classes.values()
        return dict(zip(self.keys, ((image - image.mean()) / (image.std() + 1e-6), label), strict=True))


def channels_and_classes():
    """Return their numbers, in a job with one target."""
    job = fedward.job()
    (classes,) = job.classes.values()
    return len(job.channels), len(classes)


def small_network():
    channels, classes = channels_and_classes()
    features = nn.Sequential(nn.Conv2d(channels, 8, 3), nn.BatchNorm2d(8), nn.ReLU(), nn.AdaptiveMaxPool2d(1))
    return nn.Sequential(features, nn.Flatten(), nn.Linear(8, classes))
