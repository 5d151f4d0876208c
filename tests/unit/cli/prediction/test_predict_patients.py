"""`fedward predict` and a bundle give each patient the class of the mean of their scans' logits."""

import csv
import json

import numpy as np
import pytest
from hack.dicom_files import write_series
from scipy.special import expit, logit, softmax
from tests.unit.cli.models.classifier_bundles import exported_classifier, untrained_bundle
from tests.unit.imaging.datasets.classified_sites import pictures, table

from fedward_cli import api
from fedward_cli.errors import InputError

pytestmark = pytest.mark.torch

TILES = {"A": ["A/0.png", "A/1.png", "A/2.png"], "B": ["B/0.png", "B/1.png"]}
FILES = [*TILES["A"], *TILES["B"]]


@pytest.fixture(scope="module")
def bundle(tmp_path_factory):
    return untrained_bundle(("image",), [28, 28], 1, tmp_path_factory.mktemp("model"), class_level="patient")


def declared(root):
    (pictures(root, FILES) / "dataset.json").write_text(json.dumps({"patientFolder": 1}))
    return root


def read(path):
    return list(csv.DictReader(path.read_text(encoding="utf-8-sig").splitlines()))


def test_each_patient_gets_the_mean_logits_of_their_scans(bundle, tmp_path, monkeypatch):
    root = declared(tmp_path / "new")

    found = api.predict(bundle, root, out=tmp_path / "out", quiet=True)

    scans = read(tmp_path / "out/predictions.csv")
    rows = read(tmp_path / "out/patient-predictions.csv")
    assert [(row["patient"], row["scans"]) for row in rows] == [("A", "3"), ("B", "2")]
    exported = exported_classifier(bundle, monkeypatch)
    for row, result in zip(rows, found.patients, strict=True):
        own = [scan for scan in scans if scan["patient"] == row["patient"]]
        malignant = expit(np.mean([logit(float(scan["probability_diagnosis_malignant"])) for scan in own]))
        shapes = [[float(scan[f"probability_shape_{name}"]) for name in ("flat", "round", "tall")] for scan in own]
        alone = exported.predict_patient(exported.pictures(root / name) for name in TILES[row["patient"]])
        assert float(row["probability_diagnosis_malignant"]) == pytest.approx(malignant, abs=1e-9)
        assert list(result.classes["shape"].probabilities.values()) == pytest.approx(softmax(np.log(shapes).mean(0)))
        assert alone["diagnosis"]["probabilities"]["malignant"] == pytest.approx(malignant, abs=1e-5)
        assert row["predicted_diagnosis"] == alone["diagnosis"]["predicted"]


def test_a_table_names_the_patients_and_a_failed_scan_is_noted(bundle, tmp_path):
    root = table(pictures(tmp_path / "new", FILES), "patient,diagnosis\nA,\nB,\n")
    (root / "A/1.png").write_bytes((root / "A/1.png").read_bytes()[:60])

    with pytest.raises(api.PredictionFailedError):
        api.predict(bundle, root, out=tmp_path / "out", quiet=True)

    first, _ = read(tmp_path / "out/patient-predictions.csv")
    assert (first["patient"], first["scans"]) == ("A", "2")
    assert "1 of 3" in first["note"]


def test_the_table_of_patients_is_not_called_unused(bundle, tmp_path):
    root = table(pictures(tmp_path / "new", FILES), "patient,diagnosis\nA,\nB,\n")
    (root / "costs.csv").write_text("item,price\nstain,3\n")

    (unused,) = api.predict(bundle, root, out=tmp_path / "out", quiet=True).warnings[:1]

    assert "costs.csv" in unused
    assert "labels.csv" not in unused


def test_dicom_headers_name_the_patients(bundle, tmp_path):
    for number, patient in enumerate(["a1", "a1", "b2"]):
        values = np.random.default_rng(number).integers(0, 255, (20, 20))
        write_series(tmp_path / f"new/{number}", values, modality="MR", PatientID=patient, PatientName=patient)

    found = api.predict(bundle, tmp_path / "new", out=tmp_path / "out", quiet=True)

    assert [(each.patient, each.scans) for each in found.patients] == [("a1", 2), ("b2", 1)]


def test_no_patient_is_guessed(bundle, tmp_path):
    loose = pictures(tmp_path / "loose", ["first.png", "second.png"])

    with pytest.raises(InputError, match="no patient is declared"):
        api.predict(bundle, loose, out=tmp_path / "out", quiet=True)
    with pytest.raises(InputError, match="occurs in both"):
        api.predict(bundle, [declared(tmp_path / "north"), declared(tmp_path / "south")], out=tmp_path / "out")
    assert not (tmp_path / "out").exists()
