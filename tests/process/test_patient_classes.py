"""A study of tiles, from its folders to the scores and predictions of its patients."""

import csv
from collections import defaultdict

import numpy as np
import pytest
from PIL import Image
from scipy.special import expit, logit
from sklearn.metrics import recall_score, roc_auc_score
from tests.process.in_process import fedward
from tests.unit.imaging.classification.factories import published_backbone

from fedward_cli.records import read_result
from fedward_cli.report.paired.cases import held_out_cases
from fedward_cli.runs import Run

pytestmark = [
    pytest.mark.process,
    pytest.mark.thorough,
    pytest.mark.torch,
    pytest.mark.usefixtures("classification_server"),
]


def write_tiles(root, seed):
    """Write 24 patients. The ill ones have three times as many tiles, of which more are bright."""
    random = np.random.default_rng(seed)
    lines = ["patient,diagnosis,sex"]
    for number in range(24):
        is_ill = number % 2
        (root / f"P{number:02}").mkdir(parents=True)
        lines.append(f"P{number:02},{('benign', 'malignant')[is_ill]},{'FM'[number // 12]}")
        for tile in range((2, 6)[is_ill]):
            pixels = random.normal(165 if random.random() < (0.2, 0.7)[is_ill] else 75, 10, (28, 28))
            Image.fromarray(pixels.astype(np.uint8)).save(root / f"P{number:02}/{tile}.png")
    (root / "labels.csv").write_text("\n".join(lines))
    return root


def read(path):
    return list(csv.DictReader(path.read_text(encoding="utf-8-sig").splitlines()))


def test_scores_and_predictions_are_those_of_the_patients_mean_logits(tmp_path):
    published_backbone()
    north, south, west = (write_tiles(tmp_path / name, seed) for seed, name in enumerate(["north", "south", "west"]))
    out = tmp_path / "run"
    printed = fedward(
        *("run", f"--site=north={north}", f"--site=south={south}", f"--external-site=west={west}", "--out", out),
        *("--target=diagnosis", "--set=data.classLevel=patient", "--effort=quick", "--rounds=20"),
        *("--test-fraction=0.25", "--train-alone", "--set=evaluation.subgroups={sex: [F, M]}"),
        *("--set=training.patch=[28, 28]", "--set=model.network.args.depth=2"),
    )
    fedward("predict", out, west, "--out", tmp_path / "results")

    logits = defaultdict(list)
    for row in read(out / "run/trainers/west/cases.csv"):
        logits[row["patient"]].append(logit(float(row["probability_malignant"])))
    expected = expit([np.mean(logits[patient]) for patient in sorted(logits)])
    labels = np.arange(24) % 2
    result = read_result(out)
    scores = {each.metric: each for each in result.scores if (each.split, each.site) == ("external", "")}
    predictions = read(tmp_path / "results/patient-predictions.csv")
    is_predicted = [row["predicted"] == "malignant" for row in predictions]

    assert result.classification.targets[0].threshold == pytest.approx(0.75, abs=0.05)
    assert scores["auc"].value == pytest.approx(roc_auc_score(labels, expected))
    assert [float(row["probability_malignant"]) for row in predictions] == pytest.approx(expected, abs=1e-4)
    assert scores["sensitivity"].value == pytest.approx(recall_score(labels, is_predicted))
    assert scores["specificity"].value == pytest.approx(recall_score(labels, is_predicted, pos_label=0))
    assert {each.cases for each in result.subgroups if (each.split, each.metric) == ("external", "auc")} == {12}
    assert "pooled over 24 patients" in printed
    # A comparison finds a changed patient by the digest of their tiles.
    assert len({each.content for each in held_out_cases(Run(out, result)).values() if each.site == "west"}) == 24
