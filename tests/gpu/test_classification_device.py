"""Classification keeps its tensors on the network's device, and gives what a CPU gives."""

import copy

import numpy as np
import pytest
from tests.gpu.plans import in_single_precision
from tests.unit.imaging.classification.factories import classifier_plan, published_backbone
from tests.unit.imaging.classification.fine_tuning import a_task, fine_tuning_plan, volumes_with_a_finding

pytestmark = [pytest.mark.gpu, pytest.mark.torch]


def test_fine_tuning_runs_on_another_device(device):
    import torch

    from fedward_imaging.classification.fine_tuning import fine_tune, try_step
    from fedward_imaging.classification.inference import network_logits
    from fedward_imaging.classification.network import Network

    plan = in_single_precision(fine_tuning_plan())
    examples = volumes_with_a_finding(8)

    def work(network):
        fine_tune(network, examples, plan, a_task(2))
        return network_logits(network, examples[1].kept())

    torch.manual_seed(0)
    network = Network(plan)
    expected = work(copy.deepcopy(network))

    try_step(network.to(device), plan)  # it leaves nothing behind
    found = work(network)

    assert np.abs(expected).max() > 0.01
    assert np.allclose(found, expected, atol=5e-3)


def test_frozen_features_are_computed_on_another_device(device):
    import torch

    from fedward_imaging.classification.inference import FrozenFeatures

    plan = classifier_plan(channels=list("abcd"), patch=[14, 14, 4])
    weights = published_backbone()
    pictures = volumes_with_a_finding(2)[1].kept()
    expected = FrozenFeatures(plan, weights, torch.device("cpu"))(pictures)

    found = FrozenFeatures(plan, weights, device)(pictures)

    assert found.shape == (2 * 2 * 768,)
    assert np.allclose(found, expected, atol=1e-3)
