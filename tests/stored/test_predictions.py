"""A prediction that a release began, and Ctrl-C stopped after two of three scans, is finished with today's results."""

import json

import pytest
from tests.process.in_process import fedward
from tests.stored import frozen
from tests.unit.cli.prediction.interrupting import interrupt
from tests.unit.cli.report.scored_runs import read_csv
from tests.unit.cli.trained_models import REGIONS

pytestmark = [pytest.mark.torch, pytest.mark.extended]


def restore(release, folder, name):
    """Restore a journal with its model and scans, as if these had never been moved."""
    frozen.restore("prediction", release, folder)
    frozen.relocate("prediction", release, folder, f"{name}/out/*.partial")
    root = folder / name
    model = (root / "used").resolve()
    # A journal identifies a scan by its inode and times, which no copy keeps. So those of today's call replace them.
    interrupt(model, root / "scans", root / "again")
    versions = {line["case"]: line["version"] for line in read_journal(root / "again") if "version" in line}
    lines = read_journal(root / "out")
    for line in lines:
        if "version" in line:
            line["version"] = versions[line["case"]]
    (journal,) = root.glob("out/*.partial")
    journal.write_text("\n".join(map(json.dumps, lines)))
    return model, root / "scans", root / "out"


def read_journal(out):
    (journal,) = out.glob("*.partial")
    return [json.loads(line) for line in journal.read_text().splitlines() if line]


def approximately(cell):
    try:
        return pytest.approx(float(cell), abs=1e-3)
    except ValueError:
        return cell


@pytest.mark.parametrize("name", ["softmax_segmenter", "classifier"])
@pytest.mark.parametrize("release", frozen.samples("prediction"))
def test_the_stored_results_stay_and_the_last_scan_is_added(release, name, tmp_path):
    model, scans, out = restore(release, tmp_path, name)

    printed = fedward("predict", model, scans, "--out", out)

    # Version 0.8 could miss that a scan had changed, so its scans are predicted again.
    assert ("2 of 3 scans have a result" in printed) == (release != "0.8.0")
    fedward("predict", model, scans, "--out", tmp_path / "whole")
    (table,) = (tmp_path / "whole").glob("*.csv")
    rows = read_csv(out / table.name)
    assert {row["case"] for row in rows} == {"a", "b", "c"}
    for row, expected in zip(rows, read_csv(table), strict=True):
        if release in ("0.10.0", "0.11.0") and "lesions" in row and row["case"] != "c":
            expected["lesions"] = ""  # they were not counted yet
        if release != "0.8.0" and "marked_size" in row and row["case"] != "c":
            expected["marked_size"] = ""  # it was not measured yet
        for column, cell in row.items():
            found = cell.replace("check its outline", "review its mask")  # stored notes keep their wording
            assert found == expected[column] or float(found) == approximately(expected[column]), column


@pytest.mark.parametrize("release", ["0.10.0", "0.12.0"])
def test_each_overlapping_region_ends_with_its_own_mask(release, tmp_path):
    model, scans, out = restore(release, tmp_path, "segmenter")

    fedward("predict", model, scans, "--out", out)

    masks = {(path.parent.name, path.name) for path in out.glob("masks/*/*")}
    assert masks == {(region, f"{name}.nii.gz") for region in REGIONS for name in "abc"}
