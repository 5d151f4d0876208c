"""A classifier with many targets shows their thresholds as one table."""

import re

import pytest
from tests.unit.cli import runs
from tests.unit.cli.report.scored_runs import texts

from fedward_cli.records import RESULT, write_record
from fedward_cli.records.result import Classification, ClassifiedTarget
from fedward_cli.report import write_report
from fedward_protocol.datasets.classes import ABSENT, PRESENT

TARGETS = (
    ClassifiedTarget(name="Effusion", classes=(ABSENT, PRESENT), threshold=0.125),
    ClassifiedTarget(name="Mass", classes=(ABSENT, PRESENT), threshold=0.75, is_threshold_given=True),
    ClassifiedTarget(name="grade", classes=("1", "2", "3")),
    ClassifiedTarget(name="dx", classes=("benign", "malignant")),
)


@pytest.mark.parametrize("count", [3, 4])
def test_more_than_two_thresholds_share_a_table_in_summary_report_and_card(tmp_path, count):
    write_record(tmp_path / RESULT, runs.result(classification=Classification(targets=TARGETS[:count])))
    write_report(tmp_path)
    rows = (r"Effusion\W+0.125\W+Youden", r"Mass\W+0.75\W+fixed", r"dx\W+malignant\W+benign\W+0.5\W+the default")
    for text in texts(tmp_path):
        assert [bool(re.search(row, text)) for row in rows] == [count == 4] * 3
        assert text.count("probability is at least") == (1 if count == 4 else 2)
        assert "grade: the model predicts" in text
