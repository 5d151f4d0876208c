"""The report of a classifier with several classes, through trainer, gateway and hub, against scikit-learn."""

from types import SimpleNamespace

import numpy as np
import pytest
from scipy.special import softmax
from sklearn import metrics
from tests.unit.cli.report.graded_runs import GRADE, draw, ended, plan_of
from tests.unit.cli.report.scored_runs import MODEL, released

import fedward
from fedward_cli.report.classifier import confusion_matrices, matrices_of
from fedward_cli.report.content import Report
from fedward_cli.report.overview import by_hospital
from fedward_cli.report.scoreboard import scoreboard
from fedward_cli.report.table import UNKNOWN
from fedward_cli.runs import Run
from fedward_cli.terminal import summary
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.trainer.evaluations import Evaluations
from fedward_protocol.classifier import scored_classes
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.scores.estimates.kappa import weighted_kappa
from fedward_protocol.wire import federation_pb2 as pb

SITES = {"north": (60, 30, 40, 25, 12), "south": (20, 9, 14, 8, 6)}
"""The patients of each class."""


def study(out, sites=SITES, *, targets=(GRADE,), min_cases=1, never=(), old=(), blur=0.7, **fields):
    """Validate and test as a job does. Targets after the first are findings, and `old` sites send no cells."""
    plan = plan_of(sites, targets, **fields)
    keys = [each.key for each in scored_classes(plan.data.targets)]
    random = np.random.default_rng(0)
    statuses = [pb.SiteStatus(name=site, training_cases=200) for site in sites]
    history = [pb.Observation(status=pb.JobStatus(state="Completed", best=MODEL, sites=statuses))]
    drawn = {}
    for site, counts in sites.items():
        labels, probabilities = drawn[site] = draw(random, counts, never, blur)
        if len(counts) == 2:
            probabilities = probabilities[:, 1:]
        if len(targets) > 1:
            flags = random.random((len(labels), len(targets) - 1)) < 0.3
            labels = np.column_stack([np.eye(len(counts))[labels][:, -probabilities.shape[1] :], flags])
            probabilities = np.column_stack([probabilities, 0.3 * flags + 0.7 * random.random(flags.shape)])
        cases = [f"case-{number}" for number in range(len(labels))]
        scores = fedward.classification(probabilities, labels, cases=cases, patients=cases, classes=keys)
        result = SimpleNamespace(metrics=dict(scores), evaluate_s=1, scores=scores.single)
        for is_test in (False, True):
            sent = Evaluations(out / "trainers" / site, plan).summarise(MODEL, result, is_test=is_test)
            for histogram in sent.summaries.histograms.values() if site in old else ():
                histogram.ClearField("mistakes")
            left = released(sent, plan, site, min_cases)
            report = pb.UpdateReport(metrics=left.metrics, summaries=left.summaries)
            validated = pb.SiteRound(round=1, site=site, evaluated_round=1, report=report)
            tested = pb.SiteTest(site=site, evaluation=left)
            history.append(pb.Observation(site_test=tested) if is_test else pb.Observation(site_round=validated))
    result = ended(out, plan, history)
    given = np.concatenate([labels for labels, _ in drawn.values()])
    called = np.concatenate([probabilities.argmax(axis=1) for _, probabilities in drawn.values()])
    return SimpleNamespace(result=result, board=scoreboard(result), given=given, called=called, drawn=drawn)


def limits(matrix):
    return np.array([[matrix.limits(given, called) for called in matrix.names] for given in matrix.names])


@pytest.mark.parametrize("others", [[], [{"name": "effusion", "classes": ["0", "1"]}]])
def test_matrix_and_kappa_are_those_of_all_cases(tmp_path, others):
    run = study(tmp_path, targets=[GRADE, *others])
    expected = metrics.confusion_matrix(run.given, run.called)
    kappa = metrics.cohen_kappa_score(run.given, run.called, weights="quadratic")
    for split in run.board:
        (shown,) = confusion_matrices(split, run.result)
        assert [list(map(int, row[1:-1])) for row in shown.table.rows] == expected.tolist()
        found = matrices_of(split, run.result)[0].kappa()
        assert (found.least, found.most, found.estimate.value) == pytest.approx([kappa] * 3)
    for text in ((tmp_path / name).read_text() for name in ("report.html", "model-card.md")):
        assert "predicted 4" in text
        assert f"{kappa:.3f}" in text


@pytest.mark.parametrize("options", [{"min_cases": 5}, {"old": ["south"]}, {"old": list(SITES)}])
def test_a_count_that_a_site_keeps_is_shown_as_a_range_around_the_truth(tmp_path, options):
    run = study(tmp_path, **options)
    expected = metrics.confusion_matrix(run.given, run.called)
    kappa = metrics.cohen_kappa_score(run.given, run.called, weights="quadratic")
    for split in run.board:
        (matrix,) = matrices_of(split, run.result)
        least, most = np.moveaxis(limits(matrix), 2, 0)
        assert ((least <= expected) & (expected <= most)).all()
        assert np.array_equal(np.diag(least), np.diag(most))
        assert (least < most).any()
        assert matrix.kappa().least <= kappa <= matrix.kappa().most
        assert matrix.kappa().estimate is None
        cells = np.array([row[1:-1] for row in confusion_matrices(split, run.result)[0].table.rows])
        assert not expected[cells == "0"].any()


def test_a_withheld_class_is_not_shown_as_empty(tmp_path):
    run = study(tmp_path, {"north": (30, 20, 20, 20, 0), "south": (20, 20, 20, 8, 2)}, min_cases=5)
    (matrix,) = matrices_of(run.board[0], run.result)
    assert [matrix.without(label) for label in matrix.names] == [[], [], [], ["south"], ["south"]]
    assert set(confusion_matrices(run.board[0], run.result)[0].table.rows[4][1:]) == {UNKNOWN}
    assert matrix.kappa().without == ("south",)
    least, most = np.moveaxis(limits(matrix)[:3], 2, 0)
    expected = metrics.confusion_matrix(run.given, run.called)[:3]
    assert ((least <= expected) & (expected <= most)).all()


def test_noisy_scores_give_no_matrix(tmp_path):
    run = study(tmp_path, evaluation={"noise": {"epsilon": 8}})
    assert not run.result.mistakes
    assert not any(matrices_of(split, run.result) for split in run.board)


@pytest.mark.parametrize(
    ("classes", "order"),
    [
        (["10", "2", "1"], [2, 1, 0]),
        (["Grade 1", "Grade 2", "Grade 3"], [0, 1, 2]),
        (["-1", "0", "1"], None),
        (list("abc"), None),
    ],
)
def test_only_numbers_are_grades_and_they_are_ordered_by_value(tmp_path, classes, order):
    run = study(tmp_path, {"north": (20, 20, 20)}, targets=[{"name": "grade", "classes": classes}])
    kappa = matrices_of(run.board[0], run.result)[0].kappa()
    expected = order and metrics.cohen_kappa_score(run.given, run.called, labels=order, weights="quadratic")
    assert (kappa and kappa.least) == (expected and pytest.approx(expected))


@pytest.mark.parametrize("patients", [30, 200])
def test_the_interval_of_kappa_covers_the_true_value(patients):
    grades = np.arange(5)
    shares = np.array([0.35, 0.2, 0.25, 0.15, 0.05])[:, None] * softmax(-abs(grades[:, None] - grades), axis=1)
    truth = metrics.cohen_kappa_score(
        *np.indices((5, 5)).reshape(2, -1), weights="quadratic", sample_weight=shares.ravel()
    )
    samples = np.random.default_rng(0).multinomial(patients, shares.ravel(), 1000).reshape(-1, 5, 5)
    found = [weighted_kappa(each, patients) for each in samples]
    coverage = np.mean([each.low <= truth <= each.high for each in found])
    assert 0.92 < coverage < 0.98


@pytest.mark.parametrize(
    ("sites", "classes", "never", "named"),
    [
        (SITES, GRADE["classes"], [1], "grade 1 (0 of 39 cases)"),
        (SITES, GRADE["classes"], [], None),
        ({"north": (30, 10)}, ["benign", "malignant"], [1], "malignant (0 of 10 cases)"),
        ({"north": (30, 3)}, ["benign", "malignant"], [1], "malignant (0 of 3 cases)"),
        ({"north": (30, 2)}, ["benign", "malignant"], [1], None),
        ({"north": (30, 10)}, ["benign", "malignant"], [0], "benign (0 of 30 cases)"),
    ],
)
def test_a_class_that_is_never_found_is_a_finding(tmp_path, sites, classes, never, named):
    run = study(tmp_path, sites, targets=[{"name": "grade", "classes": classes}], never=never)
    found = [each.message for each in run.result.findings if each.code == "LabelNotLearnt"]
    assert [named in each for each in found] == ([True] if named else [])


def test_hospitals_are_compared_on_the_classes_that_they_share(tmp_path):
    run = study(tmp_path, {"north": (60, 30, 40, 25, 2), "south": (20, 0, 14, 8, 0)})
    aucs = [
        np.mean([metrics.roc_auc_score(labels == grade, probabilities[:, grade]) for grade in (0, 2, 3)])
        for labels, probabilities in run.drawn.values()
    ]
    test = run.board[0]
    for table in (by_hospital(test), test.by_site()):
        assert [row[2][:5] for row in table.rows] == [f"{auc:.3f}" for auc in aucs]
    assert all(f"{auc:.3f}" in "\n".join(summary.scores(Report.of(Run(tmp_path, run.result)))) for auc in aucs)
    assert [each.sites for each in run.result.findings if each.code == "LabelsNotShared"] == [("south",)]


def test_a_class_that_is_too_rare_for_an_interval_is_named_beside_the_auc(tmp_path):
    run = study(tmp_path, {"north": (9, 9, 2)}, targets=[{"name": "cell", "classes": ["red", "white", "platelet"]}])
    test = run.board[0]
    assert (test.headline.low, test.headline.high) == (None, None)
    cause = test.why_no_interval(test.headline)
    assert [name in cause for name in ("white", "platelet")] == [False, True]
    assert cause in "\n".join(summary.scores(Report.of(Run(tmp_path, run.result))))
    assert cause in (tmp_path / "report.html").read_text("utf-8")


def test_the_mean_auc_is_more_certain_than_that_of_any_class(tmp_path):
    test = study(tmp_path, {"north": (6,) * 5}, blur=0.01).board[0]
    assert test.headline.value == 1
    assert test.headline.low > max(test.get("", "auc", grade).low for grade in "01234") + 0.05


@pytest.mark.parametrize(("classes", "has_bars"), [("abc", True), ("abcde", False)])
def test_calibration_names_its_classes_and_promises_only_bars_that_it_has(tmp_path, classes, has_bars):
    study(tmp_path, {"north": (20,) * len(classes)}, targets=[{"name": "kind", "classes": list(classes)}])
    page = (tmp_path / "report.html").read_text("utf-8")
    section = page.partition("<h3>Calibration</h3>")[2].partition("</section>")[0]
    assert ("Bars are" in section, "line interval" in section) == (has_bars, has_bars)
    assert all(f">{name}</span>" in section for name in classes)


def test_findings_are_named_without_their_class(tmp_path):
    targets = [{"name": name, "classes": ["0", "1"]} for name in ("effusion", "mass")]
    run = study(tmp_path, {"north": (30, 10)}, targets=targets)
    assert [row[0] for row in run.board[0].by_label().rows] == ["effusion", "mass"]
    assert not confusion_matrices(run.board[0], run.result)


@pytest.mark.parametrize(
    ("min_cases", "columns", "splits"), [(1, ("sex",), [False, True]), (5, (), [True]), (5, ("sex",), [])]
)
def test_with_a_smallest_group_cells_leave_only_in_a_test_without_subgroups(min_cases, columns, splits):
    plan = plan_of(["north"], [GRADE], evaluation={"subgroups": {"sex": ["F", "M"]}})
    limits = EvaluationLimits(subgroups=columns)
    allowance = Allowance.of(plan, "north", min_cases=min_cases, required_filters=(), limits=limits, exports=())
    assert [is_test for is_test in (False, True) if allowance.has_mistakes(is_test=is_test)] == splits


@pytest.mark.parametrize(("min_cases", "row"), [(1, "| 12 | 6 |"), (7, f"| 12 | {UNKNOWN} |")])
def test_a_clusters_report_tabulates_the_classes_that_the_sites_have_released(tmp_path, min_cases, row):
    study(tmp_path, min_cases=min_cases)
    section = (tmp_path / "model-card.md").read_text("utf-8").split("## Classes at each hospital")[1].split("##")[0]
    assert row in section
    assert "counts validation cases only" in (tmp_path / "report.html").read_text("utf-8")
