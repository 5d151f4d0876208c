"""The probabilities of a segmentation lie on the scan's grid, and give its mask."""

import nibabel
import numpy as np
import pytest
from tests.unit.cli import trained_models as models
from tests.unit.node.trainer import brats_folders as folders
from tests.unit.node.trainer import program_agent as agent

pytestmark = pytest.mark.torch


@pytest.mark.parametrize("activation", ["sigmoid", "softmax"])
def test_the_probabilities_give_the_mask(activation, tmp_path):
    folders.save(tmp_path / "a.nii.gz", models.draw(shape=(70, 26, 170))[0], models.AFFINE)  # several blocks
    plan = models.organ_plan(values=models.VALUES, spacing=[4, 4, 4], activation=activation)
    run = models.deliver(tmp_path / "model", plan, agent.create_model(plan, tmp_path))
    out = tmp_path / "out"

    assert models.predict(run, tmp_path / "a.nii.gz", "--out", out, "--probabilities") == 0

    files = [nibabel.load(out / f"probabilities/a/{each['region']}.nii.gz") for each in models.VALUES]
    regions = np.stack([each.get_fdata() for each in files])
    values = [each["value"] for each in models.VALUES]
    if activation == "softmax":
        expected = np.take([0, *values], np.argmax([1 - regions.sum(axis=0), *regions], axis=0))
    else:
        expected = np.select(regions[::-1] > 0.5, values[::-1])
    ties = 2 if activation == "softmax" else 0
    assert len(np.unique(expected)) > 2
    assert np.count_nonzero(models.voxels(out / "a.nii.gz") != expected) <= ties
    assert all(np.allclose(each.affine, models.AFFINE) for each in files)
    assert {"blank", "edge"} & {row["partial"] for row in models.table(out)}, "an untrained network marks the margin"
