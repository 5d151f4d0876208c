"""Programs read a run's tables by position, so new rows and columns come after those of the last release."""

import csv
import json

import pytest
from hack.samples import JOB
from tests.process.in_process import fedward
from tests.stored import frozen

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended]


def read_table(path):
    with path.open(encoding="utf-8-sig") as file:
        return list(csv.DictReader(file))


def keys(scores):
    return [(each["metric"], each["split"], each["site"], each["label"], each["statistic"]) for each in scores]


@pytest.mark.usefixtures("segmentation_server")
def test_new_rows_and_columns_come_last(tmp_path):
    version = [name for name in frozen.samples("run") if not name.endswith("-stopped")][-1]
    released = frozen.restore("run", version, tmp_path) / "out"
    today = tmp_path / "today"
    job = tmp_path / "job.yaml"
    job.write_text(JOB)

    fedward("run", job, "--out", today)

    # The files of the report follow its pages.
    tables = [path.relative_to(released) for path in released.rglob("*.csv") if path.parent.name != "report-files"]
    assert {"scores.csv", "subgroups.csv", "cases.csv"} <= {table.name for table in tables}
    for table in tables:
        columns = list(read_table(released / table)[0])
        assert list(read_table(today / table)[0])[: len(columns)] == columns, table

    expected = keys(read_table(released / "tables/scores.csv"))
    rows = keys(read_table(today / "tables/scores.csv"))
    assert rows[0] == ("dice", "test", "", "", "mean")
    assert rows[: len(expected)] == expected
    assert keys(json.loads((today / "result.json").read_text())["scores"]) == rows
