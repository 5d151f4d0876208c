"""`training.fitWindows` computes fewer pixels, and `fedward predict` and the bundle agree on the result."""

import numpy as np
import pytest
from tests.unit.cli import trained_models as models
from tests.unit.cli.prediction.monai_bundles import plain_monai
from tests.unit.imaging.segmentation.body_scans import body_in_air, slice_plan
from tests.unit.node.trainer import brats_folders as folders

pytestmark = pytest.mark.torch


@pytest.mark.parametrize(("fits", "windows"), [(None, [(32, 32, 1)] * 5 * 3 * 6), (True, [(48, 48, 1)] * 2 * 2)])
def test_only_a_plan_that_asks_for_it_gets_fewer_windows(fits, windows):
    import torch

    from fedward_imaging.segmentation.inference import segment

    plan = slice_plan(fitWindows=fits, normalization=[{"method": "window", "mean": 0}])
    network = torch.nn.PReLU()
    received = []
    network.register_forward_pre_hook(lambda _, inputs: received.extend(each.shape[1:] for each in inputs[0]))
    image = body_in_air()

    found = segment(network, image[None], np.eye(4), plan)

    assert received == windows
    assert np.array_equal(found.mask(0), image > 0)


@pytest.mark.parametrize(("axes", "activation", "sign"), [(3, "softmax", -1), (2, "sigmoid", 1)])
def test_the_bundle_agrees_with_predict_also_at_the_edge_of_the_windows(axes, activation, sign, tmp_path):
    import torch
    from safetensors.torch import save_file

    from fedward_imaging.segmentation.networks import build_network

    plan = slice_plan((32, 32, 1)[:axes], fitWindows=True, activation=activation, spacing=[1.3, 0.9, 1][:axes])
    torch.manual_seed(0)
    tensors = {name: each for name, each in build_network(plan).state_dict().items() if each.is_floating_point()}
    kernel = tensors["head.weight"]
    kernel[:] = sign * (kernel - kernel.mean(dim=1, keepdim=True))  # so that it marks most pixels, but not all
    tensors["head.bias"].zero_()
    save_file(tensors, tmp_path / "weights")
    run = models.deliver(tmp_path / "run", plan, tmp_path / "weights")
    scan = tmp_path / "scan.nii.gz"
    folders.save(scan, body_in_air(6 if axes == 3 else 1), np.eye(4))

    assert models.predict(run, scan, "--out", tmp_path / "out", "--label", "liver=1") == 0

    found = models.voxels(tmp_path / "out/scan.nii.gz").squeeze()
    assert found.sum() > 300
    assert (models.voxels(plain_monai(run / "bundle", [scan])).squeeze() != found).sum() <= 2, "only ties may differ"
    assert not any("fedward_" in each.read_text() for each in (run / "bundle").glob("*.py"))
