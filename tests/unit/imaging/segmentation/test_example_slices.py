"""The report's example cases are ranked by the Dice of the regions that their ground truth has."""

import numpy as np
import pytest
from tests.unit.cli.trained_models import REGIONS, organ_dataset, organ_plan
from tests.unit.node.trainer import program_agent as agent

from fedward.scores import CaseScores
from fedward_imaging.segmentation.examples import write_examples

pytestmark = pytest.mark.torch


def test_a_false_positive_does_not_lower_the_dice_of_an_example(tmp_path):
    plan = organ_plan()
    by_region = dict(zip(REGIONS, [0.9, 0.7, 0.0], strict=True))
    values = {"dice": [1.6 / 3]} | {f"dice_{region}": [dice] for region, dice in by_region.items()}
    scores = CaseScores(["b"], ["b"], values, drawn={region: [dice > 0] for region, dice in by_region.items()})
    data = organ_dataset(tmp_path / "data")

    write_examples(plan, agent.create_model(plan, tmp_path), data, tmp_path / "north.npz", scores=scores)

    with np.load(tmp_path / "north.npz") as arrays:
        assert arrays["dice_0"] == pytest.approx(0.8)
