"""The score of training, `fedward predict` and the bundle under plain MONAI describe the same segmentation."""

import json

import nibabel
import numpy as np
import pytest
from PIL import Image
from tests.unit.cli import trained_models as models
from tests.unit.cli.prediction.monai_bundles import as_monai_deploy, plain_monai
from tests.unit.node.trainer import program_agent as agent

from fedward_protocol.plan import Model, Network

pytestmark = pytest.mark.torch

TRAINING = {"localSteps": 120, "optimizer": {"lr": 0.03}, "loss": "DiceCE", "mirror": []}


def train(plan, data, folder):
    """Return the run's folder, and the trainer's metrics of its model."""
    tasks = [{"evaluates": False}, {"trains": False}]
    *_, evaluated = agent.run(plan, data, agent.create_model(plan, folder), folder / "s", tasks)
    return models.deliver(folder / "run", plan, folder / "s/1.safetensors"), evaluated["metrics"]


def assert_scores(metrics, masks, truth):
    for each in models.VALUES:
        score = models.dice(masks[each["region"]], truth == each["value"])
        assert score > 0.5, "it has learnt this organ under this name"
        assert metrics[f"dice_{each['region']}"] == [pytest.approx(score, abs=1e-3), 1]


def legend_of(bundle, outputs):
    (tensor,) = json.loads((bundle / "configs/metadata.json").read_text())["network_data_format"][outputs].values()
    return tensor["channel_def"]


def masks_of(labels):
    return {each["region"]: labels == each["value"] for each in models.VALUES}


@pytest.mark.parametrize(
    ("activation", "channels", "spacing"),
    [
        ("softmax", ("T2",), [1.8, 1.3, 1.6]),
        pytest.param("sigmoid", ("CT", "PET"), [1.8, 1.3, 1.6], marks=pytest.mark.thorough),
        pytest.param("softmax", ("CT",), None, marks=pytest.mark.thorough),
    ],
)
def test_volumes(activation, channels, spacing, tmp_path):
    data = models.organ_dataset(tmp_path / "data", channels)
    plan = models.organ_plan(channels, models.VALUES, activation=activation, spacing=spacing, **TRAINING)
    run, metrics = train(plan, data, tmp_path)
    bundle = (run / "bundle").rename(tmp_path / "alone")
    scan = sorted(data.glob("imagesTr/b_*"))

    written = plain_monai(bundle, scan)
    expected = models.voxels(written)
    legend = legend_of(bundle, "post_processed_outputs" if activation == "softmax" else "outputs")
    masks = {name: expected == int(value) for value, name in legend.items() if name != "background"}
    if activation == "sigmoid":
        masks = {name: expected[..., int(index)] == 1 for index, name in legend.items()}
        expected = np.select([masks["kidney"], masks["Liver_lobe"], masks["spleen"]], [2, 300, 7])
    assert_scores(metrics, masks, models.voxels(data / "labelsTr/b.nii.gz"))
    assert nibabel.load(written).affine == pytest.approx(models.AFFINE, abs=1e-4)

    for model in (run, bundle):
        out = tmp_path / f"from-{model.name}"
        assert models.predict(model, *scan, "--out", out) == 0
        assert (models.voxels(out / "b.nii.gz") != expected).sum() <= 1, "rounding may decide a tie"
        assert nibabel.load(out / "b.nii.gz").affine == pytest.approx(models.AFFINE, abs=1e-4)
        millilitres = {name: mask.sum() * abs(np.linalg.det(models.AFFINE)) / 1000 for name, mask in masks.items()}
        found = {row["region"]: float(row["volume_ml"]) for row in models.table(out)}
        assert found == pytest.approx(millilitres, abs=0.004)


@pytest.mark.parametrize(
    ("channels", "grid"),
    [
        (("red", "green", "blue"), {"spacing": [1.2, 0.8]}),
        pytest.param(("xray",), {}, marks=pytest.mark.thorough),
        pytest.param(("xray",), {"resize": True}, marks=pytest.mark.thorough),
        (("xray",), {"resize": True, "pictureSize": [36, 24]}),
    ],
)
def test_pictures(channels, grid, tmp_path):
    data = tmp_path / "data"
    for folder in ("imagesTr", "labelsTr"):
        (data / folder).mkdir(parents=True)
    for seed, case in enumerate("ab"):
        image, truth = models.draw(seed, (20, 26))
        grey = np.where(image == 0, 0, image / 9 + 140).astype(np.uint8)
        picture = grey if len(channels) == 1 else np.stack([grey, -grey, grey // 2], axis=-1)
        Image.fromarray(picture).save(data / f"imagesTr/{case}_0000.png")
        Image.fromarray(truth).save(data / f"labelsTr/{case}.png")
    plan = models.organ_plan(channels, models.VALUES, activation="softmax", patch=[16, 16], **grid, **TRAINING)
    run, metrics = train(plan, models.declare(data, channels), tmp_path)
    scan = data / "imagesTr/b_0000.png"

    assert models.predict(run, scan, "--out", tmp_path / "out") == 0

    found = np.array(Image.open(tmp_path / "out/b.png"))
    assert_scores(metrics, masks_of(found), truth)
    assert np.array_equal(models.voxels(plain_monai(run / "bundle", [scan])).squeeze().T, found)
    assert {row["volume_ml"] for row in models.table(tmp_path / "out")} == {""}


@pytest.mark.parametrize("channels", [("xray",), ("green",), ("red", "green", "blue")])
def test_a_picture_in_any_mode(channels, tmp_path):
    plan = models.organ_plan(channels, models.VALUES, activation="softmax", patch=[16, 16])
    run = models.deliver(tmp_path / "run", plan, agent.create_model(plan, tmp_path))
    colours = Image.fromarray(np.random.default_rng(0).integers(1, 256, (20, 26, 3), np.uint8))
    grey = colours.convert("L")
    scan = tmp_path / "scan.png"
    for picture in (grey, grey.convert("RGB"), colours.convert("RGBA"), colours.convert("P")):
        picture.save(scan)
        assert models.predict(run, scan, "--out", tmp_path / "out", "--overwrite") == 0
        found = np.array(Image.open(tmp_path / "out/scan.png"))
        assert len(np.unique(found)) > 2
        assert (found != models.voxels(plain_monai(run / "bundle", [scan])).squeeze().T).sum() <= 1, picture.mode


@pytest.mark.parametrize("grid", [{"spacing": [1.8, 1.3]}, {"resize": True}], ids=["spacing", "resize"])
@pytest.mark.parametrize("shape", [(20, 26), pytest.param((20, 26, 1), marks=pytest.mark.thorough), (20, 1, 26)])
def test_single_slices_in_any_plane(shape, grid, tmp_path):
    plan = models.organ_plan(values=models.VALUES, activation="softmax", patch=[16, 16], **grid)
    run = models.deliver(tmp_path / "run", plan, agent.create_model(plan, tmp_path))
    scan = tmp_path / "slice.nii.gz"
    models.save(scan, models.draw(0, (20, 26))[0].reshape(shape), models.AFFINE)

    assert models.predict(run, scan, "--out", tmp_path / "out") == 0

    found = models.voxels(tmp_path / "out/slice.nii.gz")
    assert len(np.unique(found)) > 2
    written = plain_monai(run / "bundle", [scan])
    assert np.array_equal(models.voxels(written).reshape(shape), found)
    assert nibabel.load(written).affine == pytest.approx(models.AFFINE, abs=1e-4)


def test_a_network_with_deep_supervision(tmp_path):
    stages = {"filters": [8] * 3, "kernel_size": [3] * 3, "strides": [1, 2, 2], "upsample_kernel_size": [2, 2]}
    network = Network(name="DynUNet", args=stages | {"deep_supervision": True})
    plan = models.organ_plan(values=models.VALUES, activation="softmax", spacing=[1.8, 1.3, 1.6])
    plan = plan.model_copy(update={"model": Model(network=network)})
    run = models.deliver(tmp_path / "run", plan, agent.create_model(plan, tmp_path))
    scan = tmp_path / "scan.nii.gz"
    models.save(scan, models.draw()[0], models.AFFINE)

    assert models.predict(run / "bundle", scan, "--out", tmp_path / "out") == 0

    found = models.voxels(tmp_path / "out/scan.nii.gz")
    assert len(np.unique(found)) > 2
    assert (models.voxels(plain_monai(run / "bundle", [scan])) != found).sum() <= 1, "rounding may decide a tie"
    assert (as_monai_deploy(run / "bundle", scan) != found).sum() <= 1
    legend = legend_of(run / "bundle", "outputs")
    assert legend == {"0": "background", "1": "Liver_lobe", "2": "kidney", "3": "spleen"}
    unsaved = as_monai_deploy(run / "bundle", scan, "post_transforms")  # MONAI Label names its values by that legend
    assert (np.choose(unsaved.astype(int), [0, 300, 2, 7]) != found).sum() <= 1
