"""`fedward predict` prints the thresholds of a classifier with many targets as one table."""

import re

import pytest
from tests.unit.cli.models.classifier_bundles import write_scans
from tests.unit.imaging.classification.factories import SHAPE, mobilenet_plan
from tests.unit.node.trainer import program_agent as agent

from fedward_cli.folders.bundles import write_classifier_bundle
from fedward_cli.folders.run import Folder
from fedward_protocol.classifier import scored_classes
from fedward_protocol.datasets.classes import ABSENT, PRESENT
from fedward_protocol.plan import Target
from fedward_protocol.tensors import read_tensors, write_tensors

pytestmark = pytest.mark.torch


def test_three_findings_share_a_table(command, tmp_path):
    thresholds = {"Edema": 0.125, "Effusion": 0.25, "Mass": 0.75}
    plan = mobilenet_plan((*(Target(name=name, classes=(ABSENT, PRESENT)) for name in thresholds), SHAPE), ("image",))
    folder = Folder(tmp_path / "run")
    folder.make()
    write_tensors(folder.model, read_tensors(agent.create_model(plan, tmp_path)))
    keys = [each.key for each in scored_classes(plan.data.targets)]
    write_classifier_bundle(folder, plan, dict(zip(keys, thresholds.values(), strict=False)))
    write_scans(tmp_path / "scans", is_volume=False)

    printed = command("predict", folder.bundle, tmp_path / "scans/L.png", "--out", tmp_path / "out").out

    assert {name: float(value) for name, value in re.findall(r"(?m)^(\w+) +([\d.]+) +Youden", printed)} == thresholds
    assert printed.count("probability is at least") == 1
    assert "shape: " in printed
