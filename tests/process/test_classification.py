"""`fedward run --target`, from a spreadsheet's table to predictions with each copy of the model."""

import csv
import hashlib
import shutil
from collections import Counter
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
from hack.dicom_files import write_series
from PIL import Image
from safetensors.numpy import load_file
from sklearn.metrics import roc_auc_score
from tests.process.in_process import fedward
from tests.unit.cli.trained_models import predict
from tests.unit.imaging.classification.factories import published_backbone, write_pictures

from fedward_cli.folders.run import Folder
from fedward_cli.jobs.new_job import site_documents
from fedward_cli.observation.outcome import Ending, write_ended_job
from fedward_cli.records import read_result, read_rounds
from fedward_imaging.training.pretrained import VARIABLE
from fedward_protocol.classifier import show_threshold
from fedward_protocol.parsing.yaml_text import dump_all
from fedward_server.export import reading

pytestmark = [
    pytest.mark.process,
    pytest.mark.smoke,
    pytest.mark.torch,
    pytest.mark.usefixtures("classification_server"),
]


def rows_of(table):
    with table.open(encoding="utf-8-sig", newline="") as file:
        return {row["case"].lstrip("'" if table.name == "cases.csv" else ""): row for row in csv.DictReader(file)}


def write_job(folder):
    """Write an automatic job whose sites keep its model, which those of `--site` do not."""
    names = ["north", "south", "west"]
    documents = list(site_documents({name: folder / name for name in names}, "lesions"))
    for policy in documents[1::2]:
        policy["spec"]["keepModels"] = 1
        policy["spec"]["datasets"][0]["share"] = "statistics"
        policy["spec"]["privacy"]["evaluation"] = {"subgroups": ["shape"]}
    spec = {"model": {"auto": {}}, "data": {"dataset": "lesions"}, "sites": {"names": names}}
    spec["data"]["validationFraction"] = 0.25  # north then has the 15 patients that calibrate a limit
    spec["evaluation"] = {"externalSites": ["west"], "subgroups": {"shape": ["flat", "round"]}}
    job = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "classification"}}
    (folder / "job.yaml").write_text(dump_all([job | {"spec": spec}, *documents]))
    return folder / "job.yaml"


@pytest.fixture(scope="module")
def study(tmp_path_factory):
    """Two targets at two sites, of which one lacks a class, and an external site whose pictures are predicted."""
    published_backbone()
    folder = tmp_path_factory.mktemp("classification")
    write_pictures(folder / "north", 0, 60)
    write_pictures(folder / "south", 100, 40, shapes=["flat", "round"])
    truth = write_pictures(folder / "west", 200, 24)
    out = folder / "run"
    printed = fedward(
        *("run", write_job(folder), "--out", out, "--target=diagnosis", "--target=shape", "--effort=quick"),
        *("--test-fraction=0.2", "--train-alone", "--rounds=20", "--set=training.penalties=[1, 0.1]"),
        *("--set=training.patch=[56, 42]", "--set=model.network.args.depth=2"),
    )
    assert predict(out, folder / "west", "--out", folder / "results") == 0
    rows = rows_of(folder / "results/predictions.csv")
    return SimpleNamespace(folder=folder, out=out, printed=printed, truth=truth, rows=rows, result=read_result(out))


def external(study, metric, label):
    (score,) = (
        each
        for each in study.result.scores
        if (each.split, each.site, each.metric, each.label) == ("external", "", metric, label)
    )
    return score


def test_predictions_name_each_file_and_are_mostly_right(study):
    assert study.rows.keys() == study.truth.keys()
    for position, target in enumerate(("diagnosis", "shape")):
        right = [row[f"predicted_{target}"] == study.truth[name][position] for name, row in study.rows.items()]
        assert np.mean(right) > 0.75


def test_the_reported_scores_are_those_of_the_predictions(study):
    is_malignant = np.array([study.truth[name][0] == "malignant" for name in study.rows])
    scores = np.array([float(row["probability_diagnosis_malignant"]) for row in study.rows.values()])
    is_called = np.array([row["predicted_diagnosis"] == "malignant" for row in study.rows.values()])

    assert np.array_equal(is_called, scores >= study.result.classification.targets[0].threshold)
    assert external(study, "auc", "diagnosis.malignant").value == pytest.approx(roc_auc_score(is_malignant, scores))
    assert external(study, "sensitivity", "diagnosis.malignant").value == is_called[is_malignant].mean()
    assert external(study, "specificity", "diagnosis.malignant").value == (~is_called[~is_malignant]).mean()
    evaluated = rows_of(study.out / "run/trainers/west/cases.csv")
    assert [float(evaluated[name]["probability_diagnosis.malignant"]) for name in study.rows] == pytest.approx(
        scores, abs=1e-4
    )


def test_the_scores_of_a_subgroup_are_those_of_its_rows_in_the_table_of_cases(study):
    cases = rows_of(study.out / "run/trainers/west/cases.csv")
    for shape in ("flat", "round"):
        rows = [row for name, row in cases.items() if study.truth[name][1] == shape]
        labels = [int(row["label_diagnosis.malignant"]) for row in rows]
        probabilities = [float(row["probability_diagnosis.malignant"]) for row in rows]
        (auc,) = (
            each
            for each in study.result.subgroups
            if (each.split, each.subgroup, each.metric, each.label) == ("external", shape, "auc", "diagnosis.malignant")
        )
        assert {row["subgroup_shape"] for row in rows} == {shape}
        assert (auc.value, auc.cases) == (pytest.approx(roc_auc_score(labels, probabilities)), len(rows))


def test_the_table_of_patients_adds_up_to_each_sites_labels(study):
    counted = Counter()
    with (study.out / "tables/patients.csv").open(encoding="utf-8-sig", newline="") as file:
        for row in csv.DictReader(file):
            counted[row["site"], row["kind"], row["value"]] += int(row["patients"])
    for site in ("north", "south", "west"):
        table = pd.read_csv(study.folder / site / "labels.csv", sep=";")
        classes = {**table.Diagnosis.value_counts(), **table.Shape.value_counts()}
        assert counted[site, "all", ""] == table.Patient.nunique()
        assert {name: counted[site, "class", name] for name in classes} == classes


def test_report_and_card_say_which_class_is_positive_and_compare_with_training_alone(study):
    report = (study.out / "report.html").read_text()

    for text in (study.printed, report, (study.out / "model-card.md").read_text()):
        assert "the positive class is malignant, and the negative class is benign" in text
    assert "External: calibration curve" in report
    assert {each.site for each in study.result.scores if each.statistic == "gain"} >= {"north", "south"}


def test_the_report_has_heat_maps_of_the_training_sites_and_its_copy_for_others_has_none(study):
    fedward("report", study.out, "--without-scans")

    assert sorted(each.name for each in (study.out / "examples").iterdir()) == ["north.npz", "south.npz"]
    assert "evidence for" in (study.out / "report.html").read_text()
    assert "<img" not in (study.out / "report-without-scans.html").read_text()


def test_the_backbone_never_travels_and_no_features_stay_behind(study):
    assert 0 < max(record.nbytes_up + record.nbytes_down for record in read_rounds(study.out)) < 1e6
    assert not list(study.out.rglob("features.db"))


def test_only_a_picture_of_another_kind_gets_a_note(study, tmp_path, capsys):
    stripes = np.indices((48, 64)).sum(axis=0) // 4 % 2 * 255
    Image.fromarray(stripes.astype(np.uint8)).save(tmp_path / "stripes.png")

    assert predict(study.out, tmp_path / "stripes.png", "--out", tmp_path / "results") == 0

    assert "unlike the training scans" in rows_of(tmp_path / "results/predictions.csv")["stripes"]["note"]
    assert not any(row["note"] for row in study.rows.values())
    assert "not calibrated" not in capsys.readouterr().out


def test_a_hospitals_copy_predicts_the_same(study, tmp_path):
    printed = fedward(
        "models", "get", "classification", "--from", study.out / "run/gateways/south", "--out", tmp_path / "kept"
    )

    assert predict(tmp_path / "kept", study.folder / "west", "--out", tmp_path / "results") == 0
    assert rows_of(tmp_path / "results/predictions.csv") == study.rows
    assert "on this site's validation cases: auc" in printed


def test_no_copy_has_the_solvers_memory_and_each_digest_is_true(study, tmp_path):
    run, fetched, kept = Folder(study.out), Folder(tmp_path / "fetched"), tmp_path / "kept"
    printed = fedward("models", "get", "classification", "--from", run.gateway("south"), "--out", kept)
    fetched.make()
    shutil.copy(run.plan, fetched.plan)
    with reading(run.aggregator, run.read_plan()) as left:
        write_ended_job(fetched, 1, None, Ending("Completed", study.result.finished_at), left.history, left.model)
        assert load_file(left.model)["solver.gradient"].any(), "further rounds need it"

    model = study.result.model
    for file in (run.model, fetched.model, kept / "model.safetensors"):
        assert not [name for name in load_file(file) if name.startswith("solver.")]
        assert hashlib.sha256(file.read_bytes()).hexdigest() == model.digest
    assert read_result(fetched.out).model == model
    assert any(f'"{model.announced_digest}"' in log.read_text() for log in run.audit("south").glob("*.jsonl"))
    for text in (printed, (run.out / "model-card.md").read_text()):
        assert model.digest in text
        assert model.announced_digest in text


def test_the_bundle_is_whole_and_takes_dicom_and_names_what_fails(study, tmp_path, monkeypatch, capsys):
    shutil.copytree(study.out / "bundle", tmp_path / "bundle")
    monkeypatch.setenv(VARIABLE, str(tmp_path / "nowhere"))
    picture = np.array(Image.open(study.folder / "west/images/00201.png"))
    write_series(tmp_path / "export", picture.T, modality="US")
    next((tmp_path / "export").iterdir()).rename(tmp_path / "export/first.dcm")
    (tmp_path / "broken.png").write_bytes(b"no picture")

    code = predict(tmp_path / "bundle", tmp_path / "export", tmp_path / "broken.png", "--out", tmp_path / "results")

    rows = rows_of(tmp_path / "results/predictions.csv")
    assert (code, rows["broken"]["predicted_shape"], rows["broken"]["note"][:7]) == (1, "", "failed:")
    column = "probability_diagnosis_malignant"
    assert float(rows["first"][column]) == pytest.approx(float(study.rows["00201"][column]), abs=1e-4)
    assert show_threshold(study.result.classification.targets[0].threshold) in capsys.readouterr().out


@pytest.mark.thorough
def test_the_bundle_alone_gets_the_scores_of_the_external_test(study, tmp_path, monkeypatch):
    bundle = shutil.copytree(study.out / "bundle", tmp_path / "bundle")
    monkeypatch.setenv(VARIABLE, str(tmp_path / "nowhere"))

    fedward("evaluate", bundle, study.folder / "west", "--out", tmp_path / "out")

    evaluated = SimpleNamespace(result=read_result(tmp_path / "out"))
    assert evaluated.result.decision_rule.thresholds() == study.result.decision_rule.thresholds()
    for metric in ("auc", "sensitivity", "specificity"):
        assert external(evaluated, metric, "diagnosis.malignant") == external(study, metric, "diagnosis.malignant")
    assert "west, case 1" in (tmp_path / "out/report.html").read_text()
