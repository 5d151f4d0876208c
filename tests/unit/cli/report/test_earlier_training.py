"""What a model card says about the weights that its job started from."""

import pytest
from tests.unit.cli.report.scored_runs import classified, ended, predictions, texts


@pytest.mark.parametrize("penalties", [[0.1], None])
def test_the_card_of_a_linear_head_does_not_credit_the_data_of_its_initial_weights(tmp_path, penalties):
    ended(
        tmp_path,
        {"north": classified(*predictions(20, 20, 0))},
        model={"task": "classification", "network": {"name": "DINOv2"}, "initial": "0" * 64},
        data={"dataset": "scans", "targets": [{"name": "diagnosis", "classes": ["benign", "malignant"]}]},
        training={"penalties": penalties},
    )

    *_, card = texts(tmp_path)

    assert ("fitted its linear head anew" in card) == bool(penalties)
    assert ("also depends on the data" in card) != bool(penalties)
