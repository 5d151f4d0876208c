"""A model from before `training.imageSizeRange` notes the size of an image too."""

import json

import numpy as np
import pytest
from tests.unit.cli import trained_models as models
from tests.unit.cli.prediction.new_scans import save
from tests.unit.node.trainer import program_agent as agent

from fedward_autoconfig.inheritance import inherit
from fedward_cli import api
from fedward_cli.folders.trained_model import earlier_model

pytestmark = pytest.mark.torch

REASON_IN_0_10 = "as much of a preprocessed slice (about 20 × 16 pixels) as the compute budget allows"


@pytest.fixture
def run(tmp_path):
    plan = models.organ_plan(("xray",), models.VALUES, patch=[16, 16], spacing=[1.5, 1.5], activation="softmax")
    out = models.deliver(tmp_path / "run", plan, agent.create_model(plan, tmp_path))
    choice = {"field": "training.patch", "value": [16, 16], "reason": REASON_IN_0_10}
    (out / "configuration.json").write_text(json.dumps({"given": {}, "spec": {}, "choices": [choice]}))
    for name, shape in {"same": (24, 30), "twice": (48, 60)}.items():
        save(tmp_path / f"scans/{name}.png", np.random.default_rng(0).integers(1, 255, shape))
    return out


def test_a_run_has_the_size_in_its_configuration(run, tmp_path):
    found = api.predict(run, [tmp_path / "scans"], out=tmp_path / "out")
    assert [any("30 × 24" in note for note in scan.notes) for scan in found.scans] == [False, True]
    assert not any("size" in warning for warning in found.warnings)


def test_an_evaluation_takes_that_size_to_its_sites(run):
    given = {"model": {"initial": {"file": "model"}}, "rounds": {"count": 0}}
    spec = inherit(given, earlier_model(run / "model.safetensors")).spec
    assert spec["training"]["imageSizeRange"] == [[20, 16], [45, 36]]


def test_a_model_that_resizes_names_the_size_once_and_doubts_no_image_for_it(tmp_path):
    sizes = {"resize": True, "spacing": None, "imageSizeRange": [[8, 8], [18, 18]]}
    plan = models.organ_plan(("xray",), models.VALUES, patch=[16, 16], activation="softmax", **sizes)
    model = models.deliver(tmp_path / "run", plan, agent.create_model(plan, tmp_path))
    for side in 24, 48:
        save(tmp_path / f"scans/{side}.png", np.random.default_rng(0).integers(1, 255, (side, side)))
    found = api.predict(model / "bundle", [tmp_path / "scans"], out=tmp_path / "out")
    assert sum("12 × 12" in warning for warning in found.warnings) == 1
    assert not any("12 × 12" in note for scan in found.scans for note in scan.notes)
