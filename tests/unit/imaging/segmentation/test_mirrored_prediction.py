"""`training.mirrorPrediction` flips the axes that training does, in `fedward predict` and in the bundle."""

import numpy as np
import pytest
from tests.unit.cli import trained_models as models
from tests.unit.cli.prediction.monai_bundles import plain_monai
from tests.unit.node.trainer import brats_folders as folders

pytestmark = pytest.mark.torch

UNET = {"kernel_size": [3, 3, 3], "strides": [1, 2, 2], "upsample_kernel_size": [2, 2], "filters": [4, 4, 4]}


def plan_with(label="liver", **training):
    return folders.a_plan(
        model={"network": {"name": "DynUNet", "args": UNET}},
        data={"dataset": "organs", "modalities": ["CT"], "regions": {"organ": [label]}},
        training={"patch": [8, 8, 8], "mirrorPrediction": True} | training,
    )


@pytest.mark.parametrize(
    ("settings", "second"),
    [
        ({}, (3, 3, 3)),
        ({"mirror": [1]}, (5, 3, 5)),
        ({"label": "left kidney"}, (5, 3, 3)),
        ({"mirror": []}, (5, 5, 5)),
        ({"mirrorPrediction": None}, (5, 5, 5)),
    ],
)
def test_a_network_that_shifts_a_dot_also_shifts_it_back_along_the_mirrored_axes(settings, second):
    import torch
    from tests.unit.imaging.segmentation.predicted_masks import predict

    network = torch.nn.Conv3d(1, 1, 3, padding=1).requires_grad_(requires_grad=False)
    network.weight.zero_()[0, 0, 0, 0, 0] = 4
    network.bias.fill_(-1)
    image = torch.zeros(1, 8, 8, 8)
    image[0, 4, 4, 4] = 1

    (mask,) = predict(network, image, plan_with(**settings))

    assert set(map(tuple, np.argwhere(mask))) == {(5, 5, 5), second}


@pytest.mark.parametrize(("shape", "patch", "mirror"), [((19, 14, 5), [8, 8, 8], [1, 2]), ((39, 30, 1), [16, 16], [0])])
def test_the_bundle_agrees_with_predict(shape, patch, mirror, tmp_path):
    import torch
    from safetensors.torch import save_file

    from fedward_imaging.segmentation.networks import build_network

    plan = plan_with(patch=patch, mirror=mirror, spacing=[1.3, 0.9, 1][: len(patch)])
    torch.manual_seed(0)
    network = build_network(plan)
    kernel = network.output_block.conv.conv.weight.data
    kernel -= kernel.mean()  # so that it marks about half of the voxels
    save_file({name: each.clone() for name, each in network.state_dict().items()}, tmp_path / "weights")
    run = models.deliver(tmp_path / "run", plan, tmp_path / "weights")
    scan = tmp_path / "scan.nii.gz"
    folders.save(scan, np.random.default_rng(0).normal(0, 300, shape).astype(np.float32), np.eye(4))

    assert models.predict(run / "bundle", scan, "--out", tmp_path / "out", "--label", "organ=1") == 0

    found = models.voxels(tmp_path / "out/scan.nii.gz").squeeze()
    assert 0.2 < found.mean() < 0.8
    assert (models.voxels(plain_monai(run / "bundle", [scan])).squeeze() != found).sum() <= 2, "only ties may differ"
