"""Each network of both built-in tasks trains on the GPU, and computes what a CPU computes."""

import math

import numpy as np
import pytest
from safetensors.numpy import load_file
from tests.gpu.plans import EVERY_CHANGE
from tests.unit.cli import trained_models as models
from tests.unit.imaging.classification.factories import classifier_plan, published_backbone, write_pictures
from tests.unit.imaging.classification.fine_tuning import a_task, fine_tuning_plan, volumes_with_a_finding
from tests.unit.imaging.devices.overflowing_sites import Site, classification, segmentation
from tests.unit.imaging.segmentation.body_scans import body_in_air, slice_plan
from tests.unit.imaging.segmentation.trained_probes import train as train_probe
from tests.unit.node.trainer import program_agent as agent
from tests.unit.node.trainer.brats_folders import a_plan

pytestmark = [pytest.mark.gpu, pytest.mark.torch]

STAGES = {"kernel_size": [3] * 3, "strides": [1, 2, 2], "upsample_kernel_size": [2, 2]}
SMALL = {
    "AttentionUnet": ({"channels": [4, 8, 16], "strides": [2, 2]}, [16, 16, 16]),
    "BasicUNet": ({"features": [4] * 6}, [32, 32, 16]),
    "DynUNet": (STAGES | {"deep_supervision": True}, [16, 16, 16]),
    "HighResNet": ({}, [8, 8, 8]),
    "MobileNetUNet": ({}, [32, 32, 1]),
    "ResNetUNet": ({}, [32, 32, 1]),
    "SegResNet": ({}, [16, 16, 16]),
    "SegResNetDS": ({"init_filters": 4}, [16, 16, 16]),
    "SwinUNETR": ({"feature_size": 12, "depths": [1] * 4, "num_heads": [1] * 4}, [64, 32, 32]),
    "UNet": ({"channels": [4, 8], "strides": [2]}, [16, 16, 16]),
    "UNETR": ({"feature_size": 4, "hidden_size": 24, "mlp_dim": 24, "num_heads": 2}, [32, 16, 16]),
    "VNet": ({}, [32, 16, 16]),
}
"""The arguments and the patch of each network for segmentation."""


def relative_error(found, expected):
    return np.linalg.norm(found - expected) / np.linalg.norm(expected)


def train(plan, data, folder, rounds=1):
    """Run the built-in program, check that it has changed the model, and return what it submitted last."""
    first = agent.create_model(plan, folder)
    *_, submitted = agent.run(plan, data, first, folder / "s", [{}] * rounds)
    before, after = load_file(first), load_file(folder / f"s/{rounds}.safetensors")
    assert all(np.isfinite(each).all() for each in after.values())
    assert any(not np.array_equal(before[name], after[name]) for name in before if name.endswith("weight"))
    assert math.isfinite(submitted["loss"])
    assert submitted["metrics"]
    return submitted


def test_no_network_is_left_out():
    from fedward_imaging.segmentation.networks import NETWORKS

    assert {*SMALL, "DINOv2Probe"} == set(NETWORKS)


def test_probe(device, has_computed, tmp_path):
    _, found, _ = train_probe(tmp_path, None)

    total, count = found[-1]["metrics"]["dice"]
    assert total / count > 0.7
    assert has_computed()


@pytest.mark.parametrize("name", SMALL)
def test_segmentation(name, device, has_computed, tmp_path):
    import torch

    from fedward_imaging.segmentation.networks import forward, load_network

    args, patch = SMALL[name]
    changes = EVERY_CHANGE | {"blur": 1}
    optimizer = {"optimizer": {"name": "Muon", "lr": 2e-3}} if name == "MobileNetUNet" else {}
    small = models.organ_plan(
        patch=patch, batchSize=2, localSteps=2, spacing=[3, 3, 3], augmentation=changes, **optimizer
    )
    plan = a_plan(model={"network": {"name": name, "args": args}}, data=small.data, training=small.training)

    assert train(plan, models.organ_dataset(tmp_path / "data"), tmp_path)["steps"] == 2
    assert has_computed()

    network = load_network(plan, tmp_path / "s/1.safetensors")
    images = torch.randn(1, 1, *patch, generator=torch.Generator().manual_seed(0))
    with torch.no_grad():
        expected = forward(network, images, plan)
        found = forward(network.to(device), images.to(device), plan).cpu()
    assert relative_error(found.numpy(), expected.numpy()) < 0.02


@pytest.mark.parametrize("trained_blocks", [0, 1], ids=["linear head", "fine-tuning"])
def test_classification_of_pictures(trained_blocks, has_computed, tmp_path):
    if not trained_blocks:
        published_backbone()
    settings = {"localSteps": 2, "batchSize": 4, "augmentation": EVERY_CHANGE} if trained_blocks else {}
    plan = classifier_plan(args={"trained_blocks": trained_blocks}, **settings)
    write_pictures(tmp_path / "data", 0, 30)

    submitted = train(plan, tmp_path / "data", tmp_path, rounds=3)  # a linear head first moves in round 3

    assert submitted["steps"] == settings.get("localSteps", 1)
    assert has_computed()


def test_a_classifier_of_volumes_learns_and_predicts_as_on_a_cpu(device):
    import torch

    from fedward_imaging.classification.fine_tuning import fine_tune
    from fedward_imaging.classification.inference import network_logits
    from fedward_imaging.classification.network import Network

    plan = fine_tuning_plan()
    torch.manual_seed(0)
    network = Network(plan).to(device)
    examples = volumes_with_a_finding(24)

    fine_tune(network, examples[:16], plan, a_task(24))

    found = np.array([network_logits(network, each.kept())[0] for each in examples[16:]])
    expected = np.array([network_logits(network.cpu(), each.kept())[0] for each in examples[16:]])
    assert max(found[::2]) < min(found[1::2])
    assert relative_error(found, expected) < 0.02


@pytest.mark.parametrize("task", [segmentation, classification])
def test_float16_finds_its_loss_scale_also_on_a_card_that_has_bfloat16(task, device, tmp_path):
    site = Site(task, tmp_path, device.type)
    too_large = 2.0**30
    site.precision.scaler.load_state_dict(site.precision.scaler.state_dict() | {"scale": too_large})

    assert site.take_round(3) == 3

    first, _, last = site.steps
    assert last.scale < too_large
    assert all(each.isfinite().all() for each in last.tensors.values())
    assert any(not each.equal(first.tensors[name]) for name, each in last.tensors.items())


def test_fitted_windows_give_what_they_give_on_a_cpu(device):
    import torch

    from fedward_imaging.segmentation.inference import segment
    from fedward_imaging.segmentation.networks import build_network

    plan = slice_plan(fitWindows=True, activation="softmax", amp=False, spacing=[1.3, 0.9, 1])
    torch.manual_seed(0)
    network = build_network(plan)
    expected = segment(network, body_in_air()[None], np.eye(4), plan).mask(0)
    found = segment(network.to(device), body_in_air()[None], np.eye(4), plan).mask(0)
    assert models.dice(found, expected) > 0.99
