"""Each site adapts the delivered model to its own patients, and keeps the result."""

import csv

import nibabel
import numpy as np
import pytest
from tests.process.test_built_in_runs import fedward
from tests.unit.cli.scans import LABELS, write_site

from fedward_cli.records import read_result
from fedward_node.gateway.audit import verify

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.usefixtures("segmentation_server")]

PATIENTS = [f"patient{number}" for number in range(12)]
# So short that further steps are sure to gain.
UNFINISHED = ("--rounds=1", "--set=training.localSteps=6", "--set=training.adaptationRounds=2")


def dice_of_predictions(model, site, cases, out):
    printed = fedward("predict", model, *(site / f"imagesTr/{case}_0000.nii.gz" for case in cases), "--out", out)
    scores = []
    for case in cases:
        truth = nibabel.load(site / f"labelsTr/{case}.nii.gz").get_fdata()
        found = nibabel.load(next(out.glob(f"{case}*.nii.gz"))).get_fdata()
        for value in LABELS.values():
            both = np.sum((truth == value) & (found == value))
            scores.append(2 * both / (np.sum(truth == value) + np.sum(found == value)))
    return np.mean(scores), printed


def test_the_reported_gain_is_that_of_the_predictions_at_the_site(tmp_path):
    out = tmp_path / "out"
    site = write_site(tmp_path / "north", PATIENTS)

    terminal = fedward("run", site, *UNFINISHED, "--test-fraction=0.3", "--train-alone", "--out", out)

    with (out / "run/trainers/north/cases.csv").open(encoding="utf-8-sig") as table:
        cases = [row["case"] for row in csv.DictReader(table) if row["split"] == "test"]
    copy = out / "own-models/north"
    own, of_own = dice_of_predictions(copy, tmp_path / "north", cases, tmp_path / "own")
    delivered, of_delivered = dice_of_predictions(
        copy / "model.safetensors", tmp_path / "north", cases, tmp_path / "all"
    )
    assert own > delivered
    assert "adapted to this site" in of_own
    assert "adapted" not in of_delivered
    scores = [each for each in read_result(out).scores if each.split == "test" and each.statistic != "gain"]
    reported = {each.metric: each.value for each in scores if each.site == "north" and not each.label}
    assert (reported["dice"], reported["own_gain"]) == pytest.approx((delivered, own - delivered))
    row = ["north", f"{delivered:.3f}", f"{delivered:.3f}", f"{own:.3f}"]  # a single site trains the same alone
    assert any(line.split()[:4] == row for line in terminal.splitlines()), terminal
    assert "Each hospital's own model" in (out / "report.html").read_text()


def test_without_test_patients_the_job_waits_for_the_sites_and_no_further_score_leaves(tmp_path):
    out = tmp_path / "out"
    sites = [write_site(tmp_path / name, PATIENTS) for name in ("north", "south")]

    terminal = fedward("run", *sites, *UNFINISHED, "--out", out)

    north, south = (out / "own-models" / name / "site-model.safetensors" for name in ("north", "south"))
    assert len({north.read_bytes(), south.read_bytes(), (out / "model.safetensors").read_bytes()}) == 3
    result = read_result(out)
    assert {each.split for each in result.scores} == {"validation"}
    assert not result.problems
    assert "own-models" in terminal
    assert verify(out / "audit/north").is_intact
    assert not any("own_gain" in each.read_text() for each in (out / "audit/north").glob("*.jsonl"))
