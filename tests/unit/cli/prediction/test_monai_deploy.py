"""MONAI Deploy segments a DICOM series with a model's bundle as `fedward predict` does."""

import json
import os
import subprocess
import sys
import sysconfig
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import pytest
from hack.dicom_files import write_series
from tests.unit.cli import trained_models as models
from tests.unit.cli.prediction.monai_bundles import as_monai_deploy, write_checkpoint
from tests.unit.imaging.segmentation.factories import published
from tests.unit.node.trainer import program_agent as agent

from fedward_cli.folders.bundles import write_files, write_monai_bundle
from fedward_cli.folders.monai_bundle import bundle_files
from fedward_cli.folders.run import Folder
from fedward_protocol.plan import Model, Network
from fedward_protocol.pretrained import DINOV2_SMALL
from fedward_protocol.tensors import LARGEST_COMPONENT_VOTES, read_tensors, write_tensors

pytestmark = pytest.mark.torch

PACKAGES = ("monai-deploy-app-sdk==4.0.0", "holoscan-cu13==4.6.0", "nvidia-cuda-runtime==13.*")
AFFINE = np.array([[-1.5, 0, 0, 30], [0, -1.5, 0, -7], [0, 0, 2, 11], [0, 0, 0, 1]])
"""Its pixels are square, because the reader of MONAI Deploy 4.0 swaps their width and height."""
VALUES = [{"region": region, "value": value} for region, value in zip(models.REGIONS, (7, 200, 2), strict=True)]
STAGES = {"filters": [8] * 3, "kernel_size": [3] * 3, "strides": [1, 2, 2], "upsample_kernel_size": [2, 2]}
WINDOW = {"method": "window", "lower": 100, "upper": 1500, "mean": 600, "std": 400}
DYNUNET = Network(name="DynUNet", args=STAGES | {"deep_supervision": True})
CASES = {
    "volume": (DYNUNET, 12, {"spacing": [1.8, 1.3, 1.6], "normalization": [WINDOW], "fitWindows": True}),
    "slices": (Network(name="MobileNetUNet"), 3, {"patch": [32, 32, 1], "robustScaling": True}),
    "2D image": (Network(name="ResNetUNet"), 1, {"patch": [32, 32], "resize": True}),
    "probe": (Network(name="DINOv2Probe", pretrained=DINOV2_SMALL.name), 2, {"patch": [32, 32, 1]}),
}
"""A network, the number of slices of its scan, and its settings."""


def deliver(folder, network, training):
    """Write a model with a random last layer, whose sites have voted to keep one piece of the kidney alone."""
    if network.row.is_probe:
        published(DINOV2_SMALL)
    else:
        training = training | {"largestComponent": ["spleen", "kidney"], "componentShare": 0.5}
    plan = models.organ_plan(values=VALUES, activation="softmax", **training)
    plan = plan.model_copy(update={"model": Model(network=network)})
    tensors = read_tensors(agent.create_model(plan, folder))
    if plan.training.largest_component:
        tensors[LARGEST_COMPONENT_VOTES] = np.array([-1, 1], np.float32)
    for name in tensors.keys() & {"head.weight", "head.bias"}:
        tensors[name] = np.random.default_rng(0).normal(size=tensors[name].shape).astype(np.float32)
    if "head.bias" in tensors:
        tensors["head.bias"][:] = 0
    run = Folder(folder / "run")
    run.out.mkdir()
    write_tensors(run.model, tensors)
    write_monai_bundle(run, plan)
    return run, plan


def predict(bundle, folder, slices):
    """Write a scan of whole numbers with a margin of zeros, and return its voxels and those of `fedward predict`."""
    image = models.draw(0, (20, 26, 12))[0][..., 12 - slices :]
    voxels = np.where(image == 0, 0, np.rint(image) + 1200).astype(np.float32)
    models.save(folder / "scan.nii.gz", voxels, AFFINE if slices > 1 else np.eye(4))
    assert models.predict(bundle, folder / "scan.nii.gz", "--out", folder / "out") == 0
    expected = models.voxels(folder / "out/scan.nii.gz")
    assert len(np.unique(expected)) > 2
    return voxels, expected


def test_the_bundle_needs_neither_its_root_nor_a_scan_of_floats(tmp_path):
    import torch

    network, slices, training = CASES["volume"]
    run, _ = deliver(tmp_path, network, training)
    _, expected = predict(run.bundle, tmp_path, slices)

    found = as_monai_deploy(run.bundle, tmp_path / "scan.nii.gz", dtype=torch.uint16)

    assert (found != expected).sum() <= 1, "rounding may decide a tie"


def test_a_bundle_that_reads_its_votes_under_its_root_works_once_it_is_exported_again(tmp_path, command):
    network, slices, training = CASES["volume"]
    run, plan = deliver(tmp_path, network, training)
    write_files(run.bundle, bundle_files(plan))  # as version 0.10 wrote it
    _, expected = predict(run.bundle, tmp_path, slices)
    with pytest.raises(RuntimeError, match="Failed to evaluate ConfigExpression"):
        as_monai_deploy(run.bundle, tmp_path / "scan.nii.gz")

    command("models", "export", run.bundle, "--out", tmp_path / "again")

    found = as_monai_deploy(tmp_path / "again", tmp_path / "scan.nii.gz")
    assert (found != expected).sum() <= 1, "rounding may decide a tie"


def test_a_continued_run_leaves_nothing_of_the_earlier_model_in_its_bundle(tmp_path):
    run, plan = deliver(tmp_path, DYNUNET, {})
    for name in ("model.pt", "model.ts"):
        (run.bundle / "models" / name).touch()
    tensors = read_tensors(run.model) | {LARGEST_COMPONENT_VOTES: np.array([1, -1], np.float32)}
    run.model.unlink()
    write_tensors(run.model, tensors)

    write_monai_bundle(run, plan)

    assert [path.name for path in run.bundle.glob("models/model.*")] == ["model.safetensors"]
    assert json.loads((run.bundle / "configs/inference.json").read_text())["single_pieces"] == [3]


@pytest.fixture(scope="module")
def monai_deploy(tmp_path_factory):
    """Install MONAI Deploy into an environment of its own, and return a function that runs an application there."""
    folder = tmp_path_factory.mktemp("monai-deploy")
    uv, python = Path(sys.executable).with_name("uv"), folder / "bin/python"
    subprocess.run([uv, "venv", "--quiet", "--python", sys.executable, folder], cwd=folder.parent, check=True)
    subprocess.run([uv, "pip", "install", "--quiet", "--python", python, *PACKAGES], cwd=folder, check=True)
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": folder}))
    # This saves a second download of PyTorch and MONAI.
    (packages / "borrowed.pth").write_text(str(Path(find_spec("monai").origin).parents[1]))
    environment = os.environ | {"PYTHONPATH": "", "LD_LIBRARY_PATH": str(packages / "nvidia/cu13/lib")}

    def segment(bundle, scan):
        out = scan.with_name("deployed.npy")
        command = [python, Path(__file__).with_name("monai_deploy_app.py"), bundle, scan, out]
        done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return np.load(out).T

    return segment


@pytest.mark.thorough
@pytest.mark.linux
@pytest.mark.skipif(sys.version_info >= (3, 14), reason="MONAI Deploy needs Python 3.13 or older")
@pytest.mark.timeout(900)
@pytest.mark.parametrize("case", CASES)
def test_a_real_application_gives_the_mask_of_predict(case, monai_deploy, tmp_path):
    network, slices, training = CASES[case]
    run, _ = deliver(tmp_path, network, training)
    write_checkpoint(run.bundle)
    bundle = run.bundle.rename(tmp_path / "moved")
    voxels, expected = predict(bundle, tmp_path, slices)
    if slices == 1:  # MONAI Deploy's reader of DICOM needs a second slice
        scan = tmp_path / "scan.npy"
        np.save(scan, voxels.astype(np.uint16))
    else:
        scan = tmp_path / "series"
        write_series(scan, voxels, AFFINE, "MR", PixelRepresentation=0, RescaleSlope=None, RescaleIntercept=None)

    found = monai_deploy(bundle, scan)

    assert found.shape == expected.shape
    assert (found != expected).sum() <= 1, "rounding may decide a tie"
