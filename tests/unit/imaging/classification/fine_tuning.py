"""Build the cases, plans and tasks that fine-tune a classifier."""

from types import SimpleNamespace

import numpy as np
from tests.unit.imaging.classification.factories import DIAGNOSIS, SHAPE, classifier_plan

from fedward_imaging.datasets.views import Example


def volumes_with_a_finding(count):
    """Return cases of two to four slices with four channels. One slice of a malignant case is bright."""
    import torch

    random = np.random.default_rng(0)
    examples = []
    for number in range(count):
        pictures = torch.from_numpy(random.uniform(0, 0.4, (2 + number % 3, 4, 14, 14))).half()
        pictures[random.integers(len(pictures))] += 0.5 * (number % 2)
        examples.append(Example(None, str(number), (number % 2, None), pictures.clone))
    return examples


def fine_tuning_plan():
    augmentation = {"probability": 0.5, "rotation": 10, "scaling": 0.1, "gamma": 0.1, "noise": 0.1}
    settings = {"patch": [14, 14, 4], "batchSize": 4, "augmentation": augmentation, "mirror": [0, 2]}
    return classifier_plan((DIAGNOSIS, SHAPE), list("abcd"), args={"depth": 2, "trained_blocks": 1}, **settings)


def a_task(steps):
    task = SimpleNamespace(learning_rate=1e-4, steps=steps, seed=1, stopped=False)
    task.progress = lambda *_, **__: None
    task.proximal_term = lambda _: 0.0
    return task
