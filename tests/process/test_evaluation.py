"""One study with secure aggregation, a test split, an external site and training alone, against scikit-learn."""

import csv
import json

import numpy as np
import pytest
from sklearn.metrics import roc_auc_score
from tests.process import study_program
from tests.process.in_process import fedward

from fedward_cli.folders.run import Folder
from fedward_cli.records import read_result
from fedward_server.export import reading

pytestmark = [pytest.mark.process, pytest.mark.usefixtures("dataset_server")]

TRAINING = ("north", "south", "west")


def run_study(root):
    command = ["run", study_program.__file__, "--rounds=2", "--out", root / "out"]
    command += ["--test-fraction=0.4", "--train-alone", "--set=evaluation.metric=auc", "--set=aggregation.secure=true"]
    for site in study_program.SITES:
        (root / site).mkdir()
        command += ["--site" if site in TRAINING else "--external-site", f"{site}={root / site}"]
    fedward(*command)
    return Folder(root / "out")


def table(folder, site):
    return list(csv.DictReader((folder.trainer(site) / "cases.csv").read_text("utf-8-sig").splitlines()))


def auc(folder, sites, split, weights=(1, 1, 1)):
    scores = []
    truth = []
    for site in sites:
        features, labels = study_program.data(site)
        cases = [int(row["case"].removeprefix("secret-")) for row in table(folder, site) if row["split"] == split]
        scores += list(features[cases] @ weights)
        truth += list(labels[cases])
    return roc_auc_score(truth, scores)


def test_a_study_reports_the_final_model_and_keeps_single_cases_at_the_sites(tmp_path):
    folder = run_study(tmp_path)
    result = read_result(folder.out)
    found = {(each.split, each.site, each.statistic == "gain"): each for each in result.scores if each.metric == "auc"}
    assert result.model.round == 1
    assert found["test", "", False].value == pytest.approx(auc(folder, TRAINING, "test"), abs=1e-3)
    assert found["validation", "", False].value == pytest.approx(auc(folder, TRAINING, "validation"), abs=1e-3)
    assert found["external", "", False].value == pytest.approx(auc(folder, ["east"], "test"), abs=1e-3)
    assert (found["test", "", False].cases, found["external", "", False].cases) == (144, 120)
    for site, alone in zip(TRAINING, np.eye(3), strict=True):
        expected = auc(folder, [site], "test") - auc(folder, [site], "test", alone)
        assert found["test", site, True].value == pytest.approx(expected)

    with reading(folder.aggregator, folder.read_plan()) as exported:
        status, *history = exported.history
    last_model = auc(folder, TRAINING, "validation", (-1, -1, -1))
    assert status.status.metrics["auc"] == pytest.approx(last_model, abs=1e-3)
    assert sorted(each.site_test.site for each in history if each.HasField("site_test")) == ["east", *TRAINING]

    errors = [float(row["label_error"]) for row in table(folder, "north")]
    assert errors == sorted(errors, reverse=True)
    records = [json.loads(line) for file in folder.audit("east").iterdir() for line in file.read_text().splitlines()]
    assert [each["facts"]["split"] for each in records if each["event"] in ("evaluation", "update")] == ["test"]
    for path in folder.out.rglob("*"):
        if path.is_file() and not any(path.is_relative_to(folder.trainer(site)) for site in study_program.SITES):
            assert b"secret-1" not in path.read_bytes(), path
