"""`fedward compare`, and `fedward report A B`, which shares its code."""

import shutil
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree

import numpy as np
import pytest
from PIL import Image
from safetensors.numpy import load_file
from scipy import stats
from sklearn.metrics import roc_auc_score
from tests.process.in_process import fedward
from tests.process.threshold_study import BRIGHTNESS, PROGRAM, cases_of, rows_of, write_hospital
from tests.unit.imaging.classification.factories import published_backbone, write_pictures

from fedward_cli import api
from fedward_cli.records import read_result
from fedward_cli.study.patients import search_run

pytestmark = [pytest.mark.process, pytest.mark.usefixtures("dataset_server")]


@pytest.fixture(scope="module")
def study(tmp_path_factory):
    folder = tmp_path_factory.mktemp("compare")
    sites = [write_hospital(folder / name, brightness) for name, brightness in BRIGHTNESS.items()]
    settings = ("--rounds=2", "--test-fraction=0.3", "--set=evaluation.metric=dice", "--set=training.optimizer.lr=0.6")
    command = ("compare", PROGRAM, *sites, *settings, "--out", folder / "out")
    printed = fedward(*command)
    return SimpleNamespace(folder=folder, runs=folder / "out/runs", command=command, printed=printed)


def dice_of_patients(study, run):
    """Apply a run's threshold to the federation's test pictures."""
    threshold = load_file(study.runs / run / "model.safetensors")["threshold"][0]
    scores = {}
    for site, case in sorted(cases_of(study.runs / "federated-seed-0", "test")):
        found = np.array(Image.open(study.folder / site / f"images/{case}.png")) > threshold
        drawn = np.array(Image.open(study.folder / site / f"masks/{case}.png")) > 0
        scores.setdefault((site, case[:2]), []).append(2 * (found & drawn).sum() / (found.sum() + drawn.sum()))
    return {patient: np.mean(own) for patient, own in scores.items()}


def table_of(study, site=""):
    return {row["variant"]: row for row in rows_of(study.folder / "out/scores.csv") if row["site"] == site}


def test_pooled_and_alone_are_scored_on_the_federations_test_patients(study):
    table = table_of(study)
    assert list(table) == ["federated", "pooled", "alone-north", "alone-south"]
    federated = dice_of_patients(study, "federated-seed-0")
    for name, row in table.items():
        own = dice_of_patients(study, f"{name}-seed-0")
        assert float(row["value"]) == pytest.approx(np.mean(list(own.values())))
        assert int(row["patients"]) == len(own) == 6
        at_north = [dice for (site, _), dice in own.items() if site == "north"]
        assert float(table_of(study, "north")[name]["value"]) == pytest.approx(np.mean(at_north))
    differences = [dice - federated[who] for who, dice in dice_of_patients(study, "alone-north-seed-0").items()]
    student = stats.ttest_1samp(differences, 0).confidence_interval()
    low, difference, high = (float(table["alone-north"][name]) for name in ("low", "difference", "high"))
    assert difference == pytest.approx(np.mean(differences))
    # The interval is Student's, extended towards the longer tail.
    extensions = sorted([student.low - low, high - student.high])
    assert extensions[0] == pytest.approx(0, abs=1e-3)
    assert "Dice on 6 test patients" in study.printed


def test_python_gets_the_commands_scores_and_the_finished_runs(study):
    comparison = api.compare(
        PROGRAM,
        sites={name: study.folder / name for name in BRIGHTNESS},
        rounds=2,
        test_fraction=0.3,
        settings={"evaluation.metric": "dice", "training.optimizer.lr": 0.6},
        out=study.folder / "out",
        quiet=True,
    )

    overall = {score.variant: score.value for score in comparison.scores if not score.site}
    for name in ("federated", "pooled", "alone-north", "alone-south"):
        assert overall[name] == pytest.approx(np.mean(list(dice_of_patients(study, f"{name}-seed-0").values())))
        assert comparison.runs[name, 0].folder == study.runs / f"{name}-seed-0"
    assert "Dice on 6 test patients" in str(comparison)
    assert f">{overall['federated']:.3f}" in comparison._repr_html_()
    assert comparison.report.exists()


def test_pooled_training_has_the_sites_own_splits(study):
    for split in ("validation", "test"):
        assert cases_of(study.runs / "pooled-seed-0", split) == cases_of(study.runs / "federated-seed-0", split)
    pooled, federated = (read_result(study.runs / f"{name}-seed-0") for name in ("pooled", "federated"))
    assert pooled.sites[0].training_cases == sum(site.training_cases for site in federated.sites)


def test_the_results_can_be_passed_on(study):
    out = study.folder / "out"
    for name in ("test.svg", "curves.svg"):
        assert "alone-south" in "".join(ElementTree.parse(out / name).getroot().itertext())
    assert {row["variant"] for row in rows_of(out / "curves.csv")} == set(table_of(study))
    results = "".join(path.read_text() for path in out.glob("*.*"))
    assert [case for _, case in cases_of(study.runs / "federated-seed-0", "test") if case in results] == []


def test_two_runs_of_the_same_patients_are_compared_in_pairs(study):
    printed = fedward("report", study.runs / "federated-seed-0", study.runs / "alone-north-seed-0")
    row = table_of(study)["alone-north"]
    assert (
        "{:+.3f} ({:+.3f} to {:+.3f})".format(*(float(row[name]) for name in ("difference", "low", "high"))) in printed
    )
    assert "different" not in printed


def test_a_patient_is_erased_from_every_run_that_has_scored_them(study, tmp_path):
    out = Path(shutil.copytree(study.folder / "out", tmp_path / "out", symlinks=True))
    case = min(case for site, case in cases_of(out / "runs/federated-seed-0", "test") if site == "south")
    before = cases_of(out / "runs/alone-north-seed-0", "test")
    assert not (out / ".shared-features").exists()
    (out / ".shared-features").mkdir()  # as a stopped comparison of linear heads leaves it
    (out / ".shared-features/south.db").write_bytes(b"features")
    of_one_run = search_run(case[:2], out / "runs/federated-seed-0", only=["south"])
    assert any(f"--from {out}" in obstacle for obstacle in of_one_run.obstacles)

    # A researcher's own program may hold anything, so the erasure is reported as incomplete.
    fedward("audit", "patient", case[:2], "--from", out, "--erase", "--only=south", code=1)

    for run in out.glob("runs/*"):
        assert cases_of(run, "test") == {each for each in before if each[0] != "south" or each[1][:2] != case[:2]}
    assert not (out / ".shared-features").exists()


def test_only_missing_trainings_run_and_a_failure_loses_no_other(study):
    more = ("--seeds=2", "--only=broken,federated", "--variant=broken:training.optimizer.lr=2")

    printed = fedward(*study.command, *more, "--variant=broken:backoffLimit=0", code=1)

    assert "4 training runs, of which 1 completed before" in printed
    assert "error: broken, seed 1:" in printed
    assert read_result(study.runs / "federated-seed-0").attempt == 1
    assert cases_of(study.runs / "federated-seed-1", "test") == cases_of(study.runs / "federated-seed-0", "test")
    seeds = [np.mean(list(dice_of_patients(study, f"federated-seed-{seed}").values())) for seed in (0, 1)]
    (row,) = table_of(study).values()
    assert seeds[0] != pytest.approx(seeds[1])
    assert [float(row[name]) for name in ("seed_0", "seed_1", "value")] == pytest.approx([*seeds, np.mean(seeds)])
    assert "nothing left to run" in fedward(*study.command)
    assert "training 1 of 1: pooled" in fedward(*study.command, "--only=pooled", "--variant=pooled:rounds.count=3")


def test_a_changed_variant_is_refused_and_the_table_stays(study):
    table = (study.folder / "out/scores.csv").read_bytes()

    printed = fedward(*study.command, "--variant=pooled:training.optimizer.lr=0.5", code=2)

    assert "training.optimizer.lr: was 0.6, is 0.5" in printed
    assert (study.folder / "out/scores.csv").read_bytes() == table


@pytest.mark.thorough
@pytest.mark.torch
@pytest.mark.usefixtures("classification_server")
def test_classifiers_are_compared_by_their_auc_from_python(tmp_path):
    published_backbone()
    write_pictures(tmp_path / "all", 0, 60)
    small = {"training.patch": [28, 28], "model.network.args.depth": 1, "training.penalties": [1]}

    comparison = api.compare(
        tmp_path / "all",
        sites=2,
        targets=["shape"],
        only=["federated", "pooled"],
        rounds=3,
        test_fraction=0.4,
        settings=small,
        effort="quick",
        out=tmp_path / "out",
        quiet=True,
    )

    federated, pooled = (score for score in comparison.scores if not score.site)
    for score in (federated, pooled):
        tables = comparison.runs[score.variant, 0].folder.glob("run/trainers/*/cases.csv")
        rows = [row for table in tables for row in rows_of(table) if row["split"] == "test"]
        classes = [name.removeprefix("probability_") for name in rows[0] if name.startswith("probability_")]
        columns = (
            [[float(row[f"{kind}_{name}"]) for name in classes] for row in rows] for kind in ("label", "probability")
        )
        assert score.value == pytest.approx(roc_auc_score(*columns))
    assert pooled.difference == pytest.approx(pooled.value - federated.value)
    assert "AUC on 24 test patients" in str(comparison)
    assert f">{comparison.scores[0].value:.3f}" in comparison._repr_html_()
