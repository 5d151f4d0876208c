"""Programs read a run's tables by position, so new rows and columns come after those of the last release."""

import csv
import json

import pytest
from tests import releases
from tests.process.in_process import fedward
from tests.unit.cli.scans import write_site

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended]

SETTINGS = (
    "model.network={name: UNet, args: {channels: [4, 8], strides: [2]}}",
    "training={patch: [16, 16, 16], localSteps: 1}",
    "data.testFraction=0.5",
    "evaluation={subgroups: {sex: [female, male]}}",
)


def write_job(folder):
    names = [f"patient{number}" for number in range(8)]
    site = write_site(folder, names)
    rows = [f"{name},{('female', 'male')[number % 2]}" for number, name in enumerate(names)]
    (folder / "participants.csv").write_text("\n".join(["case,sex", *rows]))
    return ("run", site, "--rounds=1", *(f"--set={each}" for each in SETTINGS))


def read_table(path):
    with path.open(encoding="utf-8-sig") as file:
        return list(csv.DictReader(file))


def keys(scores):
    return [(each["metric"], each["split"], each["site"], each["label"], each["statistic"]) for each in scores]


@pytest.mark.usefixtures("segmentation_server")
def test_new_rows_and_columns_come_last(kept, tmp_path):
    *_, version = releases.VERSIONS
    command = write_job(kept.path / "north")
    released = kept.path / "out"
    today = tmp_path / "out"
    kept.once(releases.run_command, version, *command, "--out", released)

    fedward(*command, "--out", today)

    tables = [path.relative_to(released) for path in released.rglob("*.csv")]
    assert {"scores.csv", "subgroups.csv", "cases.csv"} <= {table.name for table in tables}
    for table in tables:
        columns = list(read_table(released / table)[0])
        assert list(read_table(today / table)[0])[: len(columns)] == columns, table

    expected = keys(read_table(released / "tables/scores.csv"))
    rows = keys(read_table(today / "tables/scores.csv"))
    assert rows[0] == ("dice", "test", "", "", "mean")
    assert rows[: len(expected)] == expected
    assert keys(json.loads((today / "result.json").read_text())["scores"]) == rows
