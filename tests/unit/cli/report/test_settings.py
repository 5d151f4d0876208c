"""A model card states the method that applied, and a comparison shows settings that a person can read."""

import json

import pytest
from tests.unit.cli import runs
from tests.unit.node.factories import make_plan

from fedward_cli.folders.run import Folder
from fedward_cli.report.comparison import differing_settings
from fedward_cli.report.page import write_report

WITH_MOMENTUM = {"algorithm": "FedAvgM", "serverMomentum": 0.4, "weightExponent": 0.5}
LINEAR_HEAD = {
    "model": {"task": "classification", "network": {"name": "DINOv2", "args": {"trained_blocks": 0}}},
    "training": {"penalties": [1], "patch": [224, 224]},
}


@pytest.mark.parametrize(
    ("sections", "stated", "false"),
    [
        ({}, ["FedAvg", "no momentum", "number of training cases."], "L-BFGS"),
        (
            {"aggregation": WITH_MOMENTUM, "training": {"weightCap": 50}},
            ["momentum of 0.4", "up to 50, to the power 0.5"],
            "no momentum",
        ),
        ({"aggregation": {"algorithm": "Median"}}, ["not weighted"], "was weighted"),
        ({"training": {"proximal": 0.01}}, ["FedProx", "μ = 0.01"], "L-BFGS"),
        (LINEAR_HEAD, ["L-BFGS"], "FedAvg"),
    ],
)
def test_the_card_states_how_updates_were_combined(tmp_path, sections, stated, false):
    folder = Folder(runs.write(tmp_path, runs.result()))
    folder.make()
    folder.plan.write_text(json.dumps(json.loads(make_plan().canonical()) | sections))

    write_report(tmp_path)

    card = (tmp_path / "model-card.md").read_text("utf-8").replace("\\", "")
    assert [each for each in stated if each not in card] == []
    assert false not in card


def test_long_lists_are_compared_value_by_value():
    def filters(keep):
        return json.dumps([{"name": "normClip", "maxNorm": 10}, {"name": "percentile", "keep": keep}])

    ancestors = json.dumps([{"job": {"name": "liver", "uid": "0" * 36}, "sites": ["north", "south"]}])
    settings = [{"privacy.filters": filters(0.1)}, {"privacy.filters": filters(0.4), "ancestors": ancestors}]

    assert differing_settings(["a", "b"], settings).rows == [
        ["ancestors[0].job.name", "–", "liver"],
        ["ancestors[0].sites", "–", "north, south"],
        ["privacy.filters[1].keep", "0.1", "0.4"],
    ]
