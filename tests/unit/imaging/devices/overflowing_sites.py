"""Train small networks whose activations or gradients overflow."""

import copy
import math
from types import SimpleNamespace
from typing import NamedTuple

from tests.unit.imaging.classification.factories import DIAGNOSIS, SHAPE, classifier_plan
from tests.unit.imaging.classification.fine_tuning import volumes_with_a_finding
from tests.unit.imaging.segmentation.factories import a_plan, two_organs, write_dataset


class Step(NamedTuple):
    loss: float
    scale: float | None
    tensors: dict


def segmentation(folder):
    """Return a network, its first and last layer, and a function that trains it and returns the steps that count."""
    import torch

    from fedward_imaging.segmentation.cases import load_cases
    from fedward_imaging.segmentation.training import train
    from fedward_imaging.training.checkpoint import Checkpoint

    plan = a_plan(patch=[8, 8, 8])
    cases = load_cases([write_dataset(folder / "data", two_organs())], plan, 1).training
    network = torch.nn.Sequential(torch.nn.Conv3d(1, 4, 1), torch.nn.BatchNorm3d(4), torch.nn.Conv3d(4, 2, 1))

    def take_round(task, precision):
        checkpoint = Checkpoint(folder / "absent", "")
        train(network, cases, plan, task, checkpoint, None, precision)
        return checkpoint.state["steps"] - checkpoint.state["skipped"]

    return network, network[0], network[2], take_round


def classification(_):
    from fedward_imaging.classification.fine_tuning import fine_tune
    from fedward_imaging.classification.network import Network

    settings = {"args": {"trained_blocks": 1}, "patch": [14, 14, 4], "batchSize": 1}
    plan = classifier_plan((DIAGNOSIS, SHAPE), list("abcd"), **settings)
    network = Network(plan)
    network.backbone.requires_grad_(False)  # a CPU is slow in float16

    def take_round(task, precision):
        return fine_tune(network, volumes_with_a_finding(2), plan, task, precision)[0]

    return network, network.attention.content, network.head, take_round


class Site:
    """Trains with overflows: of an activation in some steps, and of the gradient where `is_too_large` says so."""

    def __init__(self, task, folder, device="cpu"):
        import torch

        from fedward_imaging.training.stepping import Precision

        torch.manual_seed(0)
        self.network, first, last, self._take_round = task(folder)
        self.network.to(device)
        self.precision = Precision(torch.device(device), torch.float16)
        self.steps = []
        self.passes = 0
        self.overflows = ()
        self.is_too_large = lambda: False
        first.register_forward_hook(lambda _, __, output: self._activation(output))
        last.bias.register_hook(lambda gradient: gradient + (math.inf if self.is_too_large() else 0))

    def _activation(self, output):
        self.passes += 1
        return output * (math.nan if len(self.steps) + 1 in self.overflows else 1)

    def take_round(self, steps):
        def note(_, loss, amp_scale, **__):
            tensors = {name: each for name, each in self.network.state_dict().items() if "backbone" not in name}
            self.steps.append(Step(loss, amp_scale, copy.deepcopy(tensors)))

        task = SimpleNamespace(steps=steps, epochs=0, learning_rate=1e-3, seed=0, stopped=False, progress=note)
        task.proximal_term = lambda _: 0.0
        return self._take_round(task, self.precision)
