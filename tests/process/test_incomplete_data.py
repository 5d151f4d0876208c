"""A hospital with sparse masks and without one sequence trains beside a complete one, and the study then grows."""

import csv

import numpy as np
import pytest
from tests.process.in_process import fedward
from tests.unit.imaging.survey.sites import NAMES, ct, describe, liver, save

from fedward_cli.records import read_result

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.thorough]
SHORT = ("--effort=quick", "--rounds=1", "--set=training.localSteps=4", "--set=model.network.name=DynUNet")


def write_site(folder, mask, channels, **fields):
    for name in NAMES:
        save(folder / f"labelsTr/{name}.nii.gz", mask)
        for number, channel in enumerate(channels):
            save(folder / f"imagesTr/{name}_{number:04}.nii.gz", ct(folder.name + name + channel, liver()) + 1001)
    describe(folder, **{"channel_names": dict(enumerate(channels)), "labels": {"liver": 1}, **fields})
    return f"--site={folder.name}={folder}"


@pytest.mark.usefixtures("segmentation_server")
def test_hospitals_train_score_and_predict_with_what_they_have(tmp_path):
    north = write_site(tmp_path / "north", liver(1), ["t1", "flair"])
    south = write_site(tmp_path / "south", liver(1) * (np.arange(16) % 3 == 0), ["flair"], emptySlices="undrawn")
    run = tmp_path / "run"

    fedward("run", north, south, *SHORT, "--test-fraction=0.3", "--out", run)

    result = read_result(run)
    scores = {(each.site, each.metric): each.value for each in result.scores if each.split == "test" and not each.label}
    assert [site.skipped_cases for site in result.sites] == [0, 0]
    assert scores["south", "without_t1n"] == scores["south", "dice"]
    assert scores["north", "without_t1n"] != scores["north", "dice"]
    assert ("north", "hd95") in scores
    assert ("south", "hd95") not in scores
    report = (run / "report.html").read_text()
    assert "south has no t1n" in report
    assert "south: Only some slices are annotated" in report
    assert f"{scores['', 'without_t2f']:.3f} without t2f" in report

    fedward("predict", run / "bundle", tmp_path / "south/imagesTr", "--out", tmp_path / "found")

    rows = list(csv.DictReader((tmp_path / "found/volumes.csv").read_text("utf-8-sig").splitlines()))
    assert ["has no t1n" in row["note"] for row in rows] == [True] * len(NAMES)

    write_site(tmp_path / "north", liver(), ["t1", "flair"], labels={"liver": 1, "cyst": 2})
    initial = f"--set=model.initial.file={run / 'model.safetensors'}"

    printed = fedward("run", north, *SHORT, initial, "--out", tmp_path / "grown")

    assert set(read_result(tmp_path / "grown").regions) == {"liver", "cyst"}
    assert "start from new values" not in printed
