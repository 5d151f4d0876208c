"""What the summary, the report and the model card state about a poor model."""

import numpy as np
import pytest
from tests.unit.cli import runs

from fedward_cli.records import MODEL_CARD, RESULT, Mean, write_record
from fedward_cli.records.result import Segmentation
from fedward_cli.report.page import write_report
from fedward_cli.terminal.summary import achievements
from fedward_imaging.segmentation.excess import Excess

GOOD = {"dice": 0.8, "dice_liver": 0.9, "dice_cyst": 0.7, "too_large": 0.1, "too_many_pieces": 0.2}
FINDINGS = {
    "dice_cyst": (0.05, "The model hardly finds cyst (Dice 0.050) in the validation cases."),
    "too_large": (0.5, "For 50 % of the labels in the validation cases, the prediction is over 2 times as large."),
    "too_many_pieces": (0.75, "For 75 % of the labels in the validation cases, the prediction is in far more pieces"),
}


def texts(folder, values):
    metrics = {name: Mean(sum=6 * value, count=6) for name, value in values.items()}
    sites = runs.site_results(runs.SITES, 6, metrics=metrics)
    result = runs.result(sites=sites, metric="dice", segmentation=Segmentation(regions=("liver", "cyst")))
    write_record(folder / RESULT, result)
    report = write_report(folder).read_text("utf-8")
    return "\n".join(achievements(result, folder)), report, (folder / MODEL_CARD).read_text("utf-8")


@pytest.mark.parametrize("poor", [None, *FINDINGS])
def test_each_weakness_is_named_where_it_applies_and_only_there(poor, tmp_path):
    values = GOOD | ({poor: FINDINGS[poor][0]} if poor else {})
    for text in texts(tmp_path, values):
        assert [name for name, (_, sentence) in FINDINGS.items() if sentence in text] == ([poor] if poor else [])
        assert ("--effort full" in text) == bool(poor)
        assert "too_large" not in text


def test_excess_is_the_share_of_a_cases_labels_whose_prediction_is_too_large_or_scattered():
    label = np.zeros((40, 40, 1), bool)
    label[:10, :10] = True
    scattered, swollen = label.copy(), label.copy()
    scattered[20, ::4] = True
    swollen[:21, :10] = True
    excess = Excess()
    assert excess.shares() == {}

    for prediction in (label, scattered, swollen, swollen):
        excess.add(label, prediction)
    excess.add(np.zeros_like(label), swollen)

    assert excess.shares() == {"too_large": 0.5, "too_many_pieces": 0.25}
