"""Scoring a model again on the same patients gives the same numbers, also where their data suggest other settings."""

import csv
import json
import os
import shutil

import numpy as np
import pytest
from PIL import Image
from tests.process.in_process import fedward
from tests.unit.cli.scans import write_site
from tests.unit.imaging.classification.factories import published_backbone, write_pictures

from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.records import read_result

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.thorough]


@pytest.fixture(autouse=True)
def one_core():
    """A single site would get more threads than each of two, with which some CPUs round differently."""
    if not hasattr(os, "sched_setaffinity"):
        yield
        return
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(allowed)})
    yield
    os.sched_setaffinity(0, allowed)


def score_again(weights, site, out, *options):
    printed = fedward("run", site, *options, "--rounds=0", f"--set=model.initial.file={weights}", "--out", out)
    assert "taken from model.initial" in printed
    assert "but model.initial has" not in printed
    return read_result(out)


def scores_at(site, result):
    scores = {(each.metric, each.label): each.value for each in result.scores if each.site == site}
    assert scores
    return scores


@pytest.mark.usefixtures("segmentation_server")
def test_a_segmentation_is_scored_at_the_spacing_and_with_the_window_of_all_its_sites(tmp_path):
    north = write_site(tmp_path / "north", [f"patient{number}" for number in range(8)])
    south = write_site(tmp_path / "south", spacing=(2, 2, 2))
    fedward("run", north, south, "--rounds=1", "--set=training.localSteps=8", "--out", tmp_path / "first")

    again = score_again(tmp_path / "first/model.safetensors", south, tmp_path / "again", "--set=seed=5")

    assert scores_at("south", again) == scores_at("south", read_result(tmp_path / "first"))
    assert "ScoredAfterTraining" not in {each.reason for each in again.problems}

    # A copy of north lists two of its training patients for validation. The weights have passed through the second run.
    table = (tmp_path / "first/run/trainers/north/cases.csv").read_text("utf-8-sig")
    held_out = [row["case"] for row in csv.DictReader(table.splitlines()) if row["split"] == "validation"]
    trained = sorted({f"patient{number}" for number in range(8)}.difference(held_out))
    assert "at north, south" in (tmp_path / "again/model-card.md").read_text().partition("Earlier training")[2]
    audit = fedward("audit", "patient", trained[0], "--from", tmp_path / "again")
    assert f"north: this run continues {tmp_path / 'first'}, whose cohort has them and which they trained" in audit
    copy = shutil.copytree(tmp_path / "north", tmp_path / "copy")
    (copy / "split.json").write_text(json.dumps({"training": trained[2:], "validation": trained[:2] + held_out}))

    score_again(tmp_path / "again/bundle/models/model.safetensors", f"--site=east={copy}", tmp_path / "third")

    table = (tmp_path / "third/run/trainers/east/cases.csv").read_text("utf-8-sig")
    assert {row["case"] for row in csv.DictReader(table.splitlines()) if row["split"] == "validation"} == set(held_out)
    assert "SeenCasesLeftOut" in (tmp_path / "third/report.html").read_text()

    # Without the first run's key its patients cannot be recognised, which must not pass for an absence of overlap.
    key_file(Folder(tmp_path / "first")).unlink()

    fourth = score_again(tmp_path / "first/model.safetensors", f"--site=east={copy}", tmp_path / "fourth")

    (problem,) = (each for each in fourth.problems if each.reason == "ScoredAfterTraining")
    assert "it is not known whether the model was trained on the scored patients" in problem.detail


@pytest.mark.usefixtures("classification_server")
def test_a_classifier_of_grey_pictures_is_scored_in_grey_and_at_its_threshold(tmp_path):
    published_backbone()
    write_pictures(tmp_path / "north", 0, 30)
    write_pictures(tmp_path / "south", 100, 30)
    for file in (tmp_path / "north/images").iterdir():
        Image.open(file).convert("L").save(file)
    for file in (tmp_path / "south/images").iterdir():
        tinted = np.asarray(Image.open(file).convert("RGB")) * np.array([1, 0.6, 0.3])
        Image.fromarray(tinted.astype(np.uint8)).save(file)
    north, south = (f"--site={name}={tmp_path / name}" for name in ("north", "south"))
    small = ("--rounds=6", "--set=training.patch=[56, 42]", "--set=model.network.args.depth=2")
    small += ("--set=training.penalties=[1]",)
    printed = fedward("run", north, south, "--target=diagnosis", "--effort=quick", *small, "--out", tmp_path / "first")
    first = read_result(tmp_path / "first")

    again = score_again(tmp_path / "first/bundle/models/model.safetensors", south, tmp_path / "again")

    assert scores_at("south", again) == scores_at("south", first)
    assert again.classification.targets[0].threshold == first.classification.targets[0].threshold
    assert "ChannelsDiffer" not in printed
