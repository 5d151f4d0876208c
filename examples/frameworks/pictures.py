"""The hospital's 2D images as a PyTorch dataset, and their scores, for the three programs in this folder."""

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


def score(predict, cases, device):
    """Return accuracy and AUC. The hub pools the AUC over all hospitals' cases, so a hospital may lack a class."""
    probabilities, labels = [], []
    for batch in torch.utils.data.DataLoader(Pictures(cases), batch_size=16):
        probabilities += predict(batch["image"].to(device)).float().softmax(1).tolist()
        labels += batch["label"].tolist()
    (classes,) = fedward.job().classes.values()
    names = [case.name for case in cases]
    patients = [case.patient for case in cases]
    return fedward.classification(probabilities, labels, cases=names, patients=patients, classes=classes)


def channels_and_classes():
    """Return their numbers, in a job with one target."""
    job = fedward.job()
    (classes,) = job.classes.values()
    return len(job.channels), len(classes)


def small_network():
    channels, classes = channels_and_classes()
    features = nn.Sequential(nn.Conv2d(channels, 8, 3), nn.BatchNorm2d(8), nn.ReLU(), nn.AdaptiveMaxPool2d(1))
    return nn.Sequential(features, nn.Flatten(), nn.Linear(8, classes))
