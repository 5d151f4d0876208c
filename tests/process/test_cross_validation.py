"""`fedward compare --folds`, and `fedward report` on folds and on a continued run."""

import shutil

import numpy as np
import pytest
from PIL import Image
from safetensors.numpy import load_file
from sklearn.metrics import roc_auc_score
from tests.process.in_process import fedward
from tests.process.threshold_study import BRIGHTNESS, PROGRAM, cases_of, rows_of, write_hospital
from tests.unit.imaging.classification.factories import published_backbone, write_pictures

from fedward_cli import api
from fedward_cli.report.comparison import RunComparison

pytestmark = [pytest.mark.process, pytest.mark.usefixtures("dataset_server")]

SHORT = ("--rounds=1", "--set=evaluation.metric=dice", "--set=training.optimizer.lr=0.6")


def out_of_fold_dice(data, runs):
    """Apply each run's threshold to its test pictures, and return the scores of each patient's cases."""
    scores = {}
    for run in runs:
        threshold = load_file(run / "model.safetensors")["threshold"][0]
        for site, case in cases_of(run, "test"):
            found = np.array(Image.open(data / site / f"images/{case}.png")) > threshold
            drawn = np.array(Image.open(data / site / f"masks/{case}.png")) > 0
            scores.setdefault((site, case[:2]), []).append(2 * (found & drawn).sum() / (found.sum() + drawn.sum()))
    return scores


def joined(runs):
    return {each.metric: each for each in RunComparison(runs).folds.scores if not (each.site or each.label)}


@pytest.mark.parametrize("only", ["federated", pytest.param("pooled,alone-north", marks=pytest.mark.thorough)])
def test_compare_and_report_score_each_patient_once(tmp_path, only):
    sites = [write_hospital(tmp_path / name, brightness) for name, brightness in BRIGHTNESS.items()]
    (tmp_path / "variants.yaml").write_text("federated: {}\npooled: {}\nalone-north: {training: alone, site: north}")
    variants = ("--variants", tmp_path / "variants.yaml", "--only", only)
    command = ("compare", PROGRAM, *sites, *SHORT, *variants, "--folds=2", "--out", tmp_path / "out")
    assert "20 test patients in 2 folds" in fedward(*command)

    rows = {row["variant"]: row for row in rows_of(tmp_path / "out/scores.csv") if not row["site"]}
    runs = {name: sorted(tmp_path.glob(f"out/runs/{name}-*")) for name in only.split(",")}
    for name, folds in runs.items():
        scores = out_of_fold_dice(tmp_path, folds).values()
        assert (len(scores), sum(map(len, scores))) == (20, 22)
        assert float(rows[name]["value"]) == pytest.approx(np.mean(list(map(np.mean, scores))))
        second = out_of_fold_dice(tmp_path, folds[1:]).values()
        assert float(rows[name]["fold_2"]) == pytest.approx(np.mean(list(map(np.mean, second))))
    first = next(iter(runs))
    assert f"{first}, seed 0, fold 2" in {row["run"] for row in rows_of(tmp_path / "out/folds.csv")}
    dice = joined(runs[first])["dice"]
    compared = [float(rows[first][name]) for name in ("value", "value_low", "value_high")]
    assert [dice.value, dice.low, dice.high] == pytest.approx(compared)
    page = (tmp_path / "out/comparison.html").read_text()
    assert [name for name in runs if f"cross-validation scores: {name}" in page] == [first]
    assert "nothing left to run" in fedward(*command)


@pytest.mark.thorough
def test_folds_that_test_a_patient_twice_are_not_joined(tmp_path):
    command = ("compare", PROGRAM, write_hospital(tmp_path / "north", 60), *SHORT)
    fedward(*command, "--folds=2", "--only=federated", "--out", tmp_path / "out")
    first, second = sorted(tmp_path.glob("out/runs/*"))
    for _, case in cases_of(second, "test"):
        for path in tmp_path.glob(f"north/*/{case}.png"):
            path.unlink()
    fedward("run", *command[1:], "--set=data.fold={number: 2, count: 2}", "--out", tmp_path / "late")

    assert RunComparison([first, second]).folds is not None
    assert RunComparison([first, tmp_path / "late"]).folds is None


@pytest.mark.thorough
def test_a_continued_run_is_paired_with_the_first_although_a_site_has_joined(tmp_path):
    north, south = (write_hospital(tmp_path / name, brightness, 6) for name, brightness in BRIGHTNESS.items())
    first, second = tmp_path / "first", tmp_path / "second"
    command = ("run", PROGRAM, north, *SHORT, "--test-fraction=0.5")
    fedward(*command, "--out", first)
    shutil.rmtree(tmp_path / "north")
    write_hospital(tmp_path / "north", BRIGHTNESS["north"], 10)
    _, corrected = min(cases_of(first, "test"))
    Image.fromarray(255 * np.eye(16, dtype=np.uint8)).save(tmp_path / f"north/masks/{corrected}.png")
    fedward(*command, south, f"--set=model.initial.file={first}/model.safetensors", "--out", second)

    assert {each for each in cases_of(second, "test") if each[0] == "north"} == cases_of(first, "test")
    printed = fedward("report", first, second)
    assert "3 test patients, paired" in printed
    assert "The data of 1 test case have changed" in printed


@pytest.mark.thorough
@pytest.mark.torch
@pytest.mark.usefixtures("classification_server")
def test_a_classifier_has_the_auc_of_its_out_of_fold_predictions(tmp_path):
    published_backbone()
    write_pictures(tmp_path / "all", 0, 60)
    small = {"training.patch": [28, 28], "model.network.args.depth": 1, "training.penalties": [1]}
    job = {"targets": ["shape"], "rounds": 3, "settings": small, "effort": "quick"}

    comparison = api.compare(tmp_path / "all", sites=2, only=["federated"], folds=2, out=tmp_path / "out", **job)

    runs = [comparison.runs[f"federated-fold-{number}", 0].folder for number in (1, 2)]
    tables = (table for run in runs for table in run.glob("run/trainers/*/cases.csv"))
    rows = [row for table in tables for row in rows_of(table) if row["split"] == "test"]
    classes = [name.removeprefix("probability_") for name in rows[0] if name.startswith("probability_")]
    columns = (
        [[float(row[f"{kind}_{name}"]) for name in classes] for row in rows] for kind in ("label", "probability")
    )
    score, released = comparison.scores[0], joined(runs)
    assert (score.value, score.patients) == (pytest.approx(roc_auc_score(*columns)), 60)
    assert released["auc"].value == pytest.approx(score.value, abs=0.01)
    assert released["accuracy"].value == pytest.approx(score.secondary.value)
