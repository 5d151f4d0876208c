"""What a program calls decides how it is treated, and its wording does not."""

import json

import numpy as np
import pytest
from PIL import Image
from safetensors.numpy import load_file
from tests.process.in_process import fedward

from fedward_cli.records import read_result

pytestmark = [pytest.mark.process, pytest.mark.extended, pytest.mark.usefixtures("dataset_server")]

PROGRAM = """
# The labels liver and spleen are listed in dataset.json, and federation.cases() would convert them.
import sys

import numpy as np
from PIL import Image

import fedward


def read(client):
    if "cases" in sys.argv:
        return client.cases().training[0].read().mask
    return np.asarray(Image.open(client.data / "masks" / "case0.png"))


model = {"pixels": np.zeros(3, np.float32)}
joined = fedward.connect(model)
for task in joined:
    task.load(model)
    model["pixels"] += np.bincount(read(joined).ravel(), minlength=3)[:3]
    task.submit(model, samples=1, epsilon=float("private" in sys.argv), delta=1e-5 * ("private" in sys.argv))
"""
LIVER, SPLEEN = 64, 16


@pytest.fixture
def run(tmp_path):
    def run(south, *arguments, code=0):
        random = np.random.default_rng(0)
        for site, labels in (("north", {"liver": 1, "spleen": 2}), ("south", south)):
            root = tmp_path / "sites" / site
            mask = np.zeros((16, 16), np.uint8)
            mask[:8, :8], mask[12:, 12:] = labels["liver"], labels["spleen"]
            for folder in ("images", "masks"):
                (root / folder).mkdir(parents=True)
            for case in range(4):
                Image.fromarray(random.integers(0, 255, (16, 16), np.uint8)).save(root / f"images/case{case}.png")
                Image.fromarray(mask).save(root / f"masks/case{case}.png")
            (root / "dataset.json").write_text(json.dumps({"labels": labels}))
        (tmp_path / "own.py").write_text(PROGRAM)
        options = ("--site", tmp_path / "sites", "--rounds", "1", "--out", tmp_path / "out")
        return fedward("run", tmp_path / "own.py", *options, *arguments, code=code)

    return run


def test_a_program_that_opens_swapped_labels_stops_without_an_update(tmp_path, run):
    assert "LabelValuesDiffer" in run({"liver": 2, "spleen": 1}, code=1)
    assert not list((tmp_path / "out").glob("run/trainers/*/*/updates/*.pb"))
    assert not (tmp_path / "out" / "model.safetensors").exists()


def test_cases_match_swapped_labels_by_name(tmp_path, run):
    assert "LabelValuesDiffer" not in run({"liver": 2, "spleen": 1}, "--", "cases")
    assert load_file(tmp_path / "out" / "model.safetensors")["pixels"][1:].tolist() == [LIVER, SPLEEN]


def test_a_program_that_opens_other_values_without_a_clash_is_warned(tmp_path, run):
    assert "different values for spleen" in run({"liver": 1, "spleen": 7})
    assert "LabelValuesDiffer" in [each.reason for each in read_result(tmp_path / "out").problems]


def test_an_epsilon_is_refused_if_scans_may_have_decided_the_split(run):
    assert "training.differentialPrivacy" in run({"liver": 1, "spleen": 2}, "--", "cases", "private", code=1)
