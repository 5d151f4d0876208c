"""A run's scores follow the decision weights, and its balanced accuracy is scikit-learn's."""

from types import SimpleNamespace

import numpy as np
import pytest
from sklearn.metrics import accuracy_score, balanced_accuracy_score
from tests.unit.cli.report.graded_runs import GRADE, draw, ended, plan_of
from tests.unit.cli.report.scored_runs import MODEL, released, texts

import fedward
from fedward_node.trainer.evaluations import Evaluations
from fedward_protocol.wire import federation_pb2 as pb

WEIGHTS = {"0": 1, "1": 1, "2": 3, "3": 6, "4": 9}


def scored_run(out, counts, min_cases, patient_of=str):
    """Return the overall test scores of one site, with its cases' classes and probabilities."""
    data = {"dataset": "scans", "testFraction": 0.2, "targets": [GRADE], "decisionWeights": {"grade": WEIGHTS}}
    plan = plan_of(["north"], [GRADE], data=data)
    grades, probabilities = draw(np.random.default_rng(0), counts, never=())
    names = [f"case-{number}" for number in range(len(grades))]
    patients = [patient_of(number) for number in range(len(grades))]
    losses = {"log_loss": -np.log(probabilities[np.arange(len(grades)), grades])}
    scores = fedward.classification(
        probabilities, grades, cases=names, patients=patients, classes=GRADE["classes"], values=losses
    )
    result = SimpleNamespace(metrics=dict(scores), evaluate_s=1, scores=scores.single)
    test = Evaluations(out / "trainer", plan).summarise(MODEL, result, is_test=True)
    history = [
        pb.Observation(status=pb.JobStatus(state="Completed", best=MODEL, sites=[pb.SiteStatus(name="north")])),
        pb.Observation(site_test=pb.SiteTest(site="north", evaluation=released(test, plan, "north", min_cases))),
    ]
    overall = {each.metric: each.value for each in ended(out, plan, history).scores if not (each.site or each.label)}
    return overall, grades, probabilities


@pytest.mark.filterwarnings("ignore:y_pred contains classes")
@pytest.mark.parametrize("counts", [(60, 40, 20, 8, 6), (60, 40, 20, 8, 0)])
def test_the_accuracies_are_those_of_the_weighted_decision(tmp_path, counts):
    scores, grades, probabilities = scored_run(tmp_path, counts, min_cases=1)

    predicted = (probabilities * list(WEIGHTS.values())).argmax(axis=1)
    assert (predicted != probabilities.argmax(axis=1)).any()
    assert scores["balanced_accuracy"] == pytest.approx(balanced_accuracy_score(grades, predicted))
    assert scores["accuracy"] == pytest.approx(accuracy_score(grades, predicted))
    for text in texts(tmp_path):
        assert "balanced accuracy" in text
        assert "4 × 9" in text
    assert "data.decisionWeights" in texts(tmp_path)[1]


def test_there_is_no_balanced_accuracy_without_the_withheld_rare_class(tmp_path):
    scores, _, _ = scored_run(tmp_path, (60, 40, 20, 8, 2), min_cases=5)

    assert "sensitivity" in scores
    assert "balanced_accuracy" not in scores


def test_no_table_mixes_cases_and_patients(tmp_path):
    def patient_of(number):
        return "many-scans" if number < 50 else str(number)

    scores, grades, probabilities = scored_run(tmp_path, (60, 40, 20, 8, 6), 1, patient_of)

    predicted = (probabilities * list(WEIGHTS.values())).argmax(axis=1)
    assert scores["accuracy"] == pytest.approx(accuracy_score(grades, predicted))
    card = (tmp_path / "model-card.md").read_text()
    tables = [block for block in card[card.index("## Scores") :].split("\n\n") if block.startswith("|")]
    (of_patients,) = (each for each in tables if " patients" in each)
    assert "log loss" in of_patients
    assert " cases" not in of_patients
