"""`fedward report` joins the jobs of a cross-validation from what their sites have released, and no other jobs."""

import numpy as np
import pytest
from sklearn.metrics import roc_auc_score
from tests.unit.cli.report.scored_runs import classified, ended, per_case, predictions, read_csv

from fedward_cli.folders.run import Folder
from fedward_cli.report.comparison import RunComparison
from fedward_cli.report.findings.labels import contradicted_cases
from fedward_protocol.files import write_file
from fedward_protocol.label_check.evidence import Evidence
from fedward_protocol.label_check.findings import CaseFinding, Findings, findings_path
from fedward_protocol.scores.estimates.means import mean_interval, summarise
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

DICE = {"north": [[0.9, 0.8, 0.6], [0.2, 0.7]], "south": [[0.5], [0.4, 0.3, 0.9, 0.8]]}


def job(out, number, tests=None, count=2, data=None, **settings):
    tests = tests or {site: per_case(dice=folds[number - 1]) for site, folds in DICE.items()}
    data = {"dataset": "scans", "fold": {"number": number, "count": count}} | (data or {})
    ended(out, {}, tests, data=data, **settings)
    return out


def warnings(comparison):
    return " ".join(note for note in comparison.notes() if note.startswith("warning"))


def test_each_patient_counts_once_whatever_the_sizes_of_the_folds(tmp_path):
    comparison = RunComparison([job(tmp_path / "b", 2, seed=4, data={"splitSeed": 0}), job(tmp_path / "a", 1)])
    page = comparison.write(tmp_path).read_text()

    rows = {row["site"]: row for row in read_csv(tmp_path / "comparison.csv") if row["run"] == "all folds"}
    expected = mean_interval(summarise(np.concatenate(DICE["north"] + DICE["south"])), (0, 1))
    found = [float(rows[""][name]) for name in ("value", "low", "high", "patients")]
    assert found == pytest.approx([0.61, expected.low, expected.high, 10], abs=1e-3)
    assert float(rows["north"]["value"]) == pytest.approx(0.64)
    assert "0.610" in page
    assert not warnings(comparison)


def test_an_auc_that_lacks_a_withheld_fold_is_that_of_the_other_folds_and_no_overall_one(tmp_path):
    drawn = [predictions(20, 30, 0), predictions(25, 25, 0.5), predictions(2, 40, 0)]
    tests = [{"north": classified(*each, min_cases=3)} for each in drawn]
    comparison = RunComparison([job(tmp_path / str(at), at, each, count=3) for at, each in enumerate(tests, 1)])

    (auc,) = (each for each in comparison.folds.partial_scores if each.metric == "auc")
    assert (auc.value, auc.cases) == (pytest.approx(roc_auc_score(*np.hstack(drawn[:2])), abs=0.02), 100)
    assert not comparison.folds.scores
    assert "north in fold 3" in str(comparison.folds.tables()[-1])
    assert "north in fold 3" in warnings(comparison)


@pytest.mark.parametrize(
    ("second", "cause"),
    [
        ({"seed": 1}, "splitSeed"),
        ({"count": 3}, "data.fold.count"),
        ({"data": {"dataset": "other"}}, "data.dataset"),
        ({"data": {"patientPattern": "(.)"}}, "data.patientPattern"),
        ({"tests": {"north": per_case(dice=[0.5])}}, "sites"),
        ({"digest": b"\2" * 32}, "fold 2 of 2"),
    ],
)
def test_the_jobs_of_different_partitions_are_not_joined(tmp_path, second, cause):
    comparison = RunComparison([job(tmp_path / "a", 1), job(tmp_path / "b", 2, **second)])
    assert comparison.folds is None
    assert cause in warnings(comparison)


@pytest.mark.parametrize(("numbers", "count", "cause"), [((1, 2), 3, "fold 3"), ((1, 2, 2), 2, "fold 2")])
def test_every_fold_is_needed_exactly_once(tmp_path, numbers, count, cause):
    comparison = RunComparison([job(tmp_path / str(at), each, count=count) for at, each in enumerate(numbers)])
    assert comparison.folds is None
    assert cause in warnings(comparison)


def test_folds_with_different_methods_get_a_warning(tmp_path):
    comparison = RunComparison([job(tmp_path / "a", 1), job(tmp_path / "b", 2, training={"optimizer": {"lr": 0.5}})])
    assert "training.optimizer.lr" in warnings(comparison)


@pytest.mark.parametrize(("data", "expected"), [({}, []), ({"fold": None, "testFraction": 0.2}, ["training"])])
def test_no_label_that_some_fold_tests_is_proposed_for_correction(tmp_path, data, expected):
    folder = Folder(job(tmp_path / "run", 1, data=data))
    cases = [CaseFinding(case=name, patient=name, split=name, doubt=1, note="missed") for name in ("training", "test")]
    findings = Findings(plan_digest=folder.read_plan().digest().hex(), round=1, evidence=Evidence(), cases=cases)
    write_file(findings_path(folder.trainer("north")), findings.model_dump_json())

    assert contradicted_cases(folder, folder.read_plan(), "north") == expected


def test_the_tables_count_the_cases_of_all_folds_and_list_each_folds_score(tmp_path):
    drawn = [predictions(20, 20, 0), predictions(7, 7, 0.5)]
    one_class = [(np.zeros(3, int), np.full(3, 0.2)), (np.ones(3, int), np.full(3, 0.7))]
    tests = [{"north": classified(*a), "south": classified(*b)} for a, b in zip(drawn, one_class, strict=True)]
    folds = RunComparison([job(tmp_path / str(at), at, each) for at, each in enumerate(tests, 1)]).folds

    assert folds.classes().table.rows == [["negative", "27", "3"], ["positive", "27", "3"]]
    values = {name: float(value.split()[0]) for name, value, _ in folds.table().rows}
    assert values["AUC in fold 2"] == pytest.approx(roc_auc_score(*np.hstack([drawn[1], one_class[1]])), abs=0.01)
    assert "AUC within sites and folds" in values


def test_a_mean_over_patients_has_its_own_table_beside_the_scores_of_cases(tmp_path):
    labels, probabilities = predictions(20, 20, 0)
    losses = summarise(-np.log(np.where(labels, probabilities, 1 - probabilities)), np.arange(40) // 2)
    test = classified(labels, probabilities)
    test["summaries"].MergeFrom(Summaries({"log_loss": losses}).message())
    test["metrics"] = {"log_loss": pb.MeanMetric(sum=losses.sum, count=losses.cases)}
    comparison = RunComparison([job(tmp_path / str(number), number, {"north": test}) for number in (1, 2)])

    of_cases, of_patients = comparison.folds.tables()

    assert not any("patients" in basis for _, _, basis in of_cases.rows)
    assert [(name, basis) for name, _, basis in of_patients.rows] == [("log loss", "mean of 40 patients")]
    assert of_patients.header[0] in comparison.write(tmp_path).read_text()
