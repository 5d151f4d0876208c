"""Both tasks compare their rounds on a sample, and report the final model on all validation patients."""

import csv
from statistics import fmean

import numpy as np
import pytest
from bench.speed.made_up_studies import write_pictures, write_volumes
from tests.process.in_process import fedward
from tests.unit.imaging.classification.factories import published_backbone

from fedward_cli.folders.run import Folder
from fedward_cli.records import read_result, read_rounds
from fedward_protocol.datasets.validation_sample import sampled_patients
from fedward_protocol.label_check.findings import findings_path, read_findings

pytestmark = [pytest.mark.process, pytest.mark.torch]


def run_with_samples(folder, metric, *options):
    """Run a job on 24 cases, and compare its figures with the hospital's own table of single cases."""
    out = folder / "out"
    printed = fedward(
        *("run", f"--site=north={folder / 'north'}", "--out", out, "--effort=quick", *options),
        *("--set=data.validationFraction=0.5", "--set=evaluation.every=1"),
        *("--set=evaluation.sampleFraction=0.4", "--set=evaluation.labelCheckCases=8"),
    )
    result = read_result(out)
    plan = Folder(out).read_plan()
    state = Folder(out).trainer("north")
    with (state / "cases.csv").open(encoding="utf-8-sig", newline="") as file:
        scores = {row["patient"]: float(row[metric]) for row in csv.DictReader(file) if row["split"] == "validation"}
    sample = sampled_patients(dict.fromkeys(scores, ()), 0.4, plan.split_seed)
    curve = {each.evaluated_round: each.metrics[metric].value for each in read_rounds(out) if each.metrics}

    assert (len(scores), len(sample)) == (12, 5)
    assert curve[result.model.round] == pytest.approx(fmean(scores[each] for each in sample), abs=1e-4)
    assert result.score == pytest.approx(fmean(scores.values()), abs=1e-4)
    assert {each.patients for each in result.scores if (each.split, each.metric) == ("validation", metric)} == {12}
    assert len(read_findings(findings_path(state), plan).cases) == 8
    assert "a sample of them" in printed
    assert "a fixed sample of about 40 %" in (out / "report.html").read_text()
    return result, curve


@pytest.mark.usefixtures("segmentation_server")
def test_a_segmentation_validates_an_earlier_model_again(tmp_path):
    write_volumes(tmp_path / "north", 24, np.random.default_rng(0))
    # The worst model is an early one.
    options = ("--rounds=3", "--set=training.localSteps=4", "--set=evaluation.direction=minimize")
    result, curve = run_with_samples(tmp_path, "dice", *options)
    assert result.model.round == min(curve, key=curve.get) < 3
    assert result.sites[0].label_check.is_of_sample


@pytest.mark.thorough
@pytest.mark.usefixtures("classification_server")
def test_a_classifier_gets_its_roc_curve_from_all_patients(tmp_path):
    published_backbone()
    write_pictures(tmp_path / "north", 24, np.random.default_rng(0))
    small = ("--set=training.patch=[28, 28]", "--set=model.network.args.depth=2")
    short = ("--rounds=8", "--set=training.penalties=[30]")
    result, _ = run_with_samples(tmp_path, "log_loss", "--target=lesion", *short, *small)
    assert [each.split for each in result.roc] == ["validation"]
    assert {each.cases for each in result.scores if each.metric == "auc"} == {12}
