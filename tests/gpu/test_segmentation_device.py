"""Training, evaluation and prediction keep their tensors on the network's device, and give what a CPU gives."""

import copy
from types import SimpleNamespace

import numpy as np
import pytest
from tests.gpu.plans import EVERY_CHANGE, in_single_precision, with_network
from tests.unit.cli import trained_models as models

pytestmark = [pytest.mark.gpu, pytest.mark.torch]

SLICES = models.organ_plan(patch=[32, 32, 1], batchSize=2, optimizer={"name": "SGD"})


def work(network, plan, cases, folder):
    """Take two steps; return the weights, the metrics of a case, and a prediction."""
    from bench.scoring import score_case

    from fedward.models import arrays_of
    from fedward_imaging.segmentation.inference import segment
    from fedward_imaging.segmentation.training import train, try_step
    from fedward_imaging.training.checkpoint import Checkpoint
    from fedward_node.trainer.programs.dp_sgd import DpSgd

    task = SimpleNamespace(learning_rate=1e-3, steps=2, seed=1, stopped=False)
    task.progress = lambda *_, **__: None
    task.proximal_term = lambda _: 0.0
    private = DpSgd(plan, 1) if plan.training.differential_privacy else None
    try_step(network, plan)
    train(network, cases.training, plan, task, Checkpoint(folder / "absent", "key"), private)
    found = segment(network, models.draw(5)[0][None], np.eye(4), plan)
    return arrays_of(network), score_case(network, cases.validation[0](), plan), found.values


@pytest.mark.parametrize(
    "plan",
    [
        models.organ_plan(activation="softmax", spacing=[1.8, 1.3, 1.6], largestComponent=["spleen"]),
        models.organ_plan(activation="sigmoid", optimizer={"name": "SGD"}, augmentation=EVERY_CHANGE | {"blur": 1}),
        models.organ_plan(differentialPrivacy={"noiseMultiplier": 2}),
        with_network("ResNetUNet", SLICES),
        with_network("MobileNetUNet", SLICES),
        with_network("MobileNetUNet", models.organ_plan(patch=[32, 32, 1], batchSize=2, optimizer={"name": "Muon"})),
    ],
    ids=["softmax", "sigmoid", "DP-SGD", "ResNet", "MobileNet", "Muon"],
)
def test_the_built_in_task_runs_on_another_device(plan, device, tmp_path):
    import torch

    from fedward_imaging.segmentation.cases import load_cases
    from fedward_imaging.segmentation.networks import build_network

    plan = in_single_precision(plan)
    cases = load_cases([models.organ_dataset(tmp_path / "data")], plan, 1, tmp_path)
    torch.manual_seed(0)
    network = build_network(plan)
    expected_weights, expected_metrics, expected_voxels = work(copy.deepcopy(network), plan, cases, tmp_path)

    weights, metrics, voxels = work(network.to(device), plan, cases, tmp_path)

    assert (weights.keys(), metrics.keys()) == (expected_weights.keys(), expected_metrics.keys())
    if not plan.training.differential_privacy:  # its noise is secret
        assert all(np.allclose(weights[name], expected_weights[name], atol=5e-3) for name in weights)
        assert np.mean(voxels == expected_voxels) > 0.98
