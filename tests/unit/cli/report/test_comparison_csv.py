"""The cells of `comparison.csv` that programs parse."""

import csv

from fedward_cli.records import Score
from fedward_cli.report.csv_files import write_scores_by_run


def test_the_sites_missing_from_a_mean_keep_their_released_format(tmp_path):
    scores = [Score(split="test", metric="dice", value=0.8, mean_without=sites) for sites in [("east", "west"), ()]]
    write_scores_by_run(tmp_path / "comparison.csv", {"first": scores})
    rows = csv.DictReader((tmp_path / "comparison.csv").read_text().splitlines())
    assert [row["mean_without"] for row in rows] == ["('east', 'west')", ""]
