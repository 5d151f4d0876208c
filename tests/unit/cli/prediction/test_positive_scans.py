"""`fedward predict` says which scans are positive, by the smallest size that is stored with the model."""

import numpy as np
import pytest
from PIL import Image
from tests.unit.cli import trained_models as models
from tests.unit.node.trainer.brats_folders import a_plan, save

from fedward_cli import api
from fedward_cli.folders.bundles import write_monai_bundle
from fedward_cli.folders.run import Folder
from fedward_cli.folders.trained_model import earlier_model
from fedward_cli.models.exported_bundle import export_bundle

pytestmark = pytest.mark.torch


def marking_everything(out, smallest_sizes, **training):
    """Write the run of a model that marks every voxel."""
    import monai  # noqa: F401 - the prediction would import only a part, and later tests of bundles need all
    from safetensors.torch import save_file

    from fedward_imaging.segmentation.networks import build_network

    plan = a_plan(
        model={"network": {"name": "UNet", "args": {"channels": [4, 4], "strides": [2]}}},
        data={"dataset": "lesions", "modalities": ["MR"], "regions": {"lesion": ["lesion"]}},
        training=training,
    )
    weights = build_network(plan).state_dict()
    save_file({name: each.fill_(name.endswith("bias")) for name, each in weights.items()}, out / "weights")
    run = Folder(models.deliver(out / "run", plan, out / "weights"))
    write_monai_bundle(run, plan, smallest_sizes)
    return run.out


@pytest.mark.parametrize("source", ["run", "run/bundle", "exported"])
def test_a_volume_is_positive_from_the_stored_millilitres(tmp_path, source):
    export_bundle(marking_everything(tmp_path, {"lesion": 2}, patch=[8, 8, 8]), tmp_path / "exported")
    for name, thickness in (("large", 2), ("small", 1.9)):
        voxels = np.random.default_rng(0).uniform(1, 2, (10, 10, 10)).astype(np.float32)
        save(tmp_path / f"scans/{name}.nii.gz", voxels, np.diag([1, 1, thickness, 1]))

    found = api.predict(tmp_path / source, tmp_path / "scans", out=tmp_path / "out", quiet=True)

    assert [scan.regions["lesion"].is_positive for scan in found.scans] == [True, False]
    rows = [(row["voxels"], row["marked_size"], row["positive"]) for row in models.table(tmp_path / "out")]
    assert rows == [("1000", "2.0", "1"), ("1000", "1.9", "0")]
    assert earlier_model(tmp_path / "run/model.safetensors").thresholds == {"lesion": 2}


def test_an_image_is_measured_in_the_models_pixels_and_has_no_answer_without_a_size(tmp_path):
    run = marking_everything(tmp_path, {}, patch=[16, 16], resize=True)
    (tmp_path / "scans").mkdir()
    for side in (16, 96):
        pixels = np.random.default_rng(0).integers(1, 255, (side, side), np.uint8)
        Image.fromarray(pixels).save(tmp_path / f"scans/side{side}.png")

    found = api.predict(run, tmp_path / "scans", out=tmp_path / "out", quiet=True)

    regions = [scan.regions["lesion"] for scan in found.scans]
    assert [(each.voxels, each.marked_size, each.is_positive) for each in regions] == [
        (256, 256, None),
        (9216, 256, None),
    ]
