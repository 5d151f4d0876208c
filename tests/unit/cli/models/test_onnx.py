"""The example programs export a bundle to ONNX from outside its folder, and ONNX Runtime agrees with `predict`."""

import json
import runpy
import shutil
import sys

import numpy as np
import onnxruntime
import pytest
from PIL import Image
from tests import tutorials
from tests.unit.cli import trained_models as models
from tests.unit.cli.models.classifier_bundles import untrained_bundle, write_scans
from tests.unit.node.trainer import program_agent as agent
from tests.unit.node.trainer.brats_folders import a_plan

from fedward_cli import api
from fedward_protocol.tensors import read_tensors, write_tensors

pytestmark = [pytest.mark.torch, pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore:Converting a tensor")]

SEGMENTATION = tutorials.ROOT / "examples/onnx_export/export_segmentation.py"
CLASSIFIER = tutorials.ROOT / "examples/onnx_export/export_classifier.py"
DYN_UNET = {"kernel_size": [3] * 3, "strides": [1, 2, 2], "upsample_kernel_size": [2, 2], "filters": [4, 8, 8]}


@pytest.fixture
def export(tmp_path, monkeypatch):
    """Return a function that runs a program beside a bundle, and returns its variables and the exported model."""

    def run(program, bundle, *arguments):
        monkeypatch.setattr(sys, "argv", ["export.py", *map(str, arguments)])
        monkeypatch.chdir(bundle.parent)
        monkeypatch.syspath_prepend(bundle.parent)
        shutil.copy(program, "export.py")
        path = list(sys.path)
        variables = runpy.run_path("export.py")
        assert sys.path == path
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = 1
        return variables, onnxruntime.InferenceSession("model.onnx", options, ["CPUExecutionProvider"])

    yield run
    for name, module in list(sys.modules.items()):
        if name == "bundle" or str(vars(module).get("__file__")).startswith(str(tmp_path)):
            del sys.modules[name]


def segmentation(network, patch, folder):
    data = {"dataset": "data", "modalities": ["image"], "regions": {"lesion": ["lesion"]}}
    training = {"patch": patch, "normalization": [{"method": "zscore"}]}
    plan = a_plan(model={"network": network}, data=data, training=training)
    tensors = read_tensors(agent.create_model(plan, folder))
    if "subpixels.weight" in tensors:  # a new network predicts only background, which would hide any difference
        tensors["subpixels.weight"] = (
            np.random.default_rng(0).normal(0, 1, tensors["subpixels.weight"].shape).astype("f")
        )
    write_tensors(folder / "weights.safetensors", tensors)
    return models.deliver(folder / "run", plan, folder / "weights.safetensors") / "bundle"


def test_a_transposed_picture_gives_the_mask_of_predict(export, tmp_path):
    bundle = segmentation({"name": "MobileNetUNet"}, [48, 32], tmp_path)
    pixels = np.random.default_rng(0).integers(1, 256, (32, 48), np.uint8)
    Image.fromarray(pixels).save(tmp_path / "scan.png")
    (result,) = api.predict(bundle, tmp_path / "scan.png", out=tmp_path / "out", labels={"lesion": 1}).scans
    expected = np.asarray(Image.open(result.label_map)) == 1

    _, session = export(SEGMENTATION, bundle)

    scaled = ((pixels - pixels.mean()) / pixels.std()).astype(np.float32)
    (logits,) = session.run(["logits"], {"image": scaled.T[None, None]})
    assert 0.02 < expected.mean() < 0.98
    assert ((logits[0, 0].T > 0) == expected).mean() > 0.999
    assert "columns" in json.loads((bundle / "configs/metadata.json").read_text())["axes"][2]
    assert "transposed" in (bundle / "README.md").read_text()


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("network", "patch"),
    [
        ({"name": "ResNetUNet", "args": {"mirror_axis": 0}}, [32, 16, 2]),
        ({"name": "DynUNet", "args": DYN_UNET}, [16, 8, 8]),
    ],
)
def test_a_network_for_volumes_gives_the_logits_of_pytorch(network, patch, export, tmp_path):
    import torch

    variables, session = export(SEGMENTATION, segmentation(network, patch, tmp_path))

    images = torch.randn(3, 1, *patch, generator=torch.Generator().manual_seed(0))
    (logits,) = session.run(["logits"], {"image": images.numpy()})
    np.testing.assert_allclose(logits, variables["load_network"]()(images).detach(), atol=1e-3)


@pytest.mark.parametrize(
    ("patch", "trained_blocks"),
    [
        ([28, 14], 1),
        pytest.param([48, 32], "all of a MobileNet", marks=pytest.mark.thorough),
        pytest.param([28, 14, 30], 1, marks=pytest.mark.thorough),
        pytest.param([28, 14, 30], 0, marks=pytest.mark.thorough),
    ],
)
def test_a_classifier_gives_the_probabilities_of_predict(patch, trained_blocks, export, tmp_path):
    args = {} if trained_blocks else {"depth": 7, "multi_level": True}
    bundle = untrained_bundle(("T2" if trained_blocks else "CTA",), patch, trained_blocks, tmp_path, **args)
    write_scans(tmp_path / "scans", is_volume=len(patch) == 3)
    if len(patch) == 3:  # with fewer slices
        models.save(tmp_path / "scans/short.nii.gz", models.draw()[0][4:12, 4:12, 4:12], models.AFFINE)
    results = api.predict(bundle, tmp_path / "scans", out=tmp_path / "out").scans

    variables, session = export(CLASSIFIER, bundle, results[0].scan)

    assert len(results) > 1
    for result in results:
        (found,) = session.run(["probabilities"], {"pictures": variables["classifier"].pictures(result.scan).numpy()})
        expected = [each for target in result.classes.values() for each in target.probabilities.values()]
        np.testing.assert_allclose(found, expected, atol=1e-4)


@pytest.mark.parametrize("is_private", [False, True])
def test_the_exported_linear_head_computes_what_the_sites_do(is_private):
    import torch

    from fedward_imaging.classification import head
    from fedward_imaging.classification.scan_network import LinearHead
    from fedward_protocol.linear_head import SQUARES

    random = np.random.default_rng(0)
    tensors = {name: random.normal(0, 0.3, each.shape).astype("f") for name, each in head.first_head(12, 3).items()}
    if not is_private:
        tensors[SQUARES] = random.uniform(1, 2, 12).astype("f")
    slices = random.normal(size=(5, 6)).astype("f")
    expected = head.logits_of(head.pooled(slices, is_volume=True)[None], tensors)[0]
    np.testing.assert_allclose(LinearHead(tensors, is_volume=True)(torch.from_numpy(slices)), expected, atol=1e-5)
