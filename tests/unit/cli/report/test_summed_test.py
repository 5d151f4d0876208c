"""The total of the summed tests, and figures that lack a hospital, from trainers' scores to result and report."""

from types import SimpleNamespace

import numpy as np
import pytest
from sklearn import metrics
from tests.unit.cli.report.graded_runs import draw, ended, plan_of
from tests.unit.cli.report.scored_runs import MODEL, read_csv, released, texts
from tests.unit.cli.report.scored_runs import ended as ended_program
from tests.unit.protocol.job_tokens import job_token

import fedward
from fedward_cli.records import Score, read_rounds
from fedward_cli.report import charts, wording
from fedward_cli.report.classifier import matrices_of
from fedward_cli.report.comparison import RunComparison
from fedward_cli.report.content import Report
from fedward_cli.runs import Run
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.main_scores import main_scores
from fedward_node.trainer.evaluations import Evaluations
from fedward_protocol.classifier import scored_classes
from fedward_protocol.datasets.patient_counts import PatientCounts
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.scores.estimates.means import summarise
from fedward_protocol.scores.estimates.subgroups import SubgroupSums
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.scores.summed_test import Summand, layout_of_sum
from fedward_protocol.splits import Split
from fedward_protocol.wire import federation_pb2 as pb

CLASSES = ["benign", "malignant", "lymphoma"]
SITES = {"north": (14, 9, 8), "south": (12, 10, 6), "east": (15, 8, 2)}
"""The test patients of each class. East has too few of the last one to release it."""
MIN_CASES = 5


def study(out, sites=SITES, members=tuple(SITES), *, has_total=True):
    """Return the report of a job whose `members` have summed their tests, and each site's labels and probabilities."""
    plan = plan_of(sites, [{"name": "diagnosis", "classes": CLASSES}], sendsCountsAndSizes=True)
    layout = layout_of_sum(plan)
    random = np.random.default_rng(0)
    drawn = {site: draw(random, counts, ()) for site, counts in sites.items()}
    vectors, tests, statuses = [], [], []
    for site, (labels, probabilities) in drawn.items():
        sent = evaluation_of(out / site, plan, labels, probabilities)
        test = released(sent, plan, site, MIN_CASES)
        status = pb.SiteStatus(name=site, traits=[Trait.MAY_WITHHOLD_SCORES])
        if len(labels) < MIN_CASES:
            status.traits.append(Trait.TEST_TOO_SMALL)
        if site in members:
            given = Summaries.read(sent.summaries)
            patients = {
                Split.TRAINING: PatientCounts(patients=100),
                Split.TEST: PatientCounts(patients=len(labels), by_row=dict(enumerate(sites[site]))),
            }
            vectors.append(layout.encode(Summand(layout.numbers_of(given, patients), frozenset())))
            allowance = Allowance.of_token(job_token(site=site, min_cases=MIN_CASES), plan)
            own = main_scores(given, len(labels), pb.TestTerms(), allowance, plan)
            test = pb.Evaluation(model_digest=MODEL.digest, test=True, is_summed=True, main_scores=own)
            status.patients["test"].patients = len(labels)
        statuses.append(status)
        tests.append(pb.Observation(site_test=pb.SiteTest(site=site, evaluation=test)))
    history = [pb.Observation(status=pb.JobStatus(state="Completed", best=MODEL, sites=statuses))]
    history.append(pb.Observation(round_closed=pb.RoundClosed(round=1, sites=sites)))
    if members and has_total:
        total = layout.decode(sum(vectors), {})
        total.MergeFrom(pb.TestTotal(members=sorted(members), model_digest=MODEL.digest))
        history.append(pb.Observation(test_total=total))
    ended(out, plan, [*history, *tests])
    return Report.of(Run.open(out)), drawn


def evaluation_of(folder, plan, labels, probabilities):
    cases = [f"case-{number}" for number in range(len(labels))]
    keys = [each.key for each in scored_classes(plan.data.targets)]
    scores = fedward.classification(probabilities, labels, cases=cases, patients=cases, classes=keys)
    result = SimpleNamespace(metrics=dict(scores), evaluate_s=1, scores=scores.single)
    return Evaluations(folder, plan).summarise(MODEL, result, is_test=True)


def pooled(drawn, sites=None):
    return (np.concatenate(each) for each in zip(*(drawn[site] for site in sites or drawn), strict=True))


def exact_auc(drawn, label, sites=None):
    labels, probabilities = pooled(drawn, sites)
    return metrics.roc_auc_score(labels == CLASSES.index(label), probabilities[:, CLASSES.index(label)])


@pytest.fixture(scope="module")
def summed(tmp_path_factory):
    return study(tmp_path_factory.mktemp("summed"))


def test_the_total_gives_a_rare_class_the_auc_of_all_patients(summed):
    report, drawn = summed

    auc = report.board[0].get("", "auc", "lymphoma")

    assert auc.cases == sum(map(sum, SITES.values()))
    assert abs(auc.value - exact_auc(drawn, "lymphoma")) <= auc.binning_error < 0.05
    assert report.board[0].headline.metric == "auc"
    assert not [each for each in report.result.problems if each.reason == "NotEvaluated"]


def test_a_member_has_only_rounded_scores_without_counts(summed):
    report, drawn = summed

    own = [row for row in read_csv(report.run.folder / "tables/scores.csv") if row["site"]]
    shown = wording.number((score := report.board[0].get("north", "auc", "benign")).value, score)

    assert {(row["metric"], row["patients"], row["cases"], row["digits"]) for row in own} == {("auc", "", "", "2")}
    assert shown == f"{exact_auc(drawn, 'benign', ['north']):.2f}"


def test_the_table_of_patients_has_the_totals_but_no_members_classes(summed):
    report, _ = summed

    rows = read_csv(report.run.folder / "tables/patients.csv")

    overall = {(row["split"], row["value"]): int(row["patients"]) for row in rows if not row["site"]}
    assert (overall["training", ""], overall["test", ""], overall["test", "lymphoma"]) == (300, 84, 16)
    assert {row["kind"] for row in rows if row["site"]} == {"all"}


@pytest.mark.parametrize("others", [{}, {"late": (40, 40, 40)}], ids=["members", "with a late site"])
def test_the_confusion_matrix_counts_every_patient_once(tmp_path, others):
    report, drawn = study(tmp_path, SITES | others)
    labels, probabilities = pooled(drawn)
    expected = metrics.confusion_matrix(labels, probabilities.argmax(axis=1))

    (matrix,) = matrices_of(report.board[0], report.result)

    limits = np.array([[matrix.limits(given, called) for called in CLASSES] for given in CLASSES])
    assert (limits[..., 0] <= expected).all()
    assert (expected <= limits[..., 1]).all()
    assert others or (limits[..., 0] == limits[..., 1]).all()
    assert [matrix.cases(label) for label in CLASSES] == expected.sum(axis=1).tolist()
    assert report.board[0].get("", "auc_within_sites") is None


def test_a_site_that_is_too_small_for_the_sum_leaves_the_headline(tmp_path):
    report, _ = study(tmp_path, SITES | {"west": (1, 1, 1)})

    assert report.board[0].headline.cases == 84
    assert [each.test for each in report.result.problems if "west" in each.detail and each.test] == ["empty"]


def test_a_site_that_is_large_enough_and_withholds_all_scores_takes_the_headline(tmp_path):
    report, _ = study(tmp_path, SITES | {"west": (3, 3, 3)})

    assert report.board[0].headline is None
    assert {score.withheld_by for score in report.result.partial_scores} == {("west",)}


def test_the_report_says_that_a_member_without_own_scores_is_in_the_test(tmp_path):
    report, _ = study(tmp_path, SITES | {"east": (3, 3, 2)})

    assert "east" in report.board[0].missing_own_scores
    assert all(report.board[0].missing_own_scores in text for text in texts(tmp_path))
    (tmp_path / "large").mkdir()
    large, _ = study(tmp_path / "large", SITES | {"east": (15, 8, 6)})
    assert not large.board[0].missing_own_scores


def test_a_members_auc_is_shown_with_the_number_of_its_classes(summed):
    assert summed[0].board[0].missing_own_scores.endswith("of the 3 classes: 2 at east.")


def test_a_class_that_a_late_site_withholds_is_that_of_the_members(tmp_path):
    report, _ = study(tmp_path, SITES | {"late": (30, 20, 2)})

    (auc,) = (each for each in report.result.partial_scores if (each.metric, each.label) == ("auc", "lymphoma"))

    assert (auc.sites, auc.withheld_by) == (("east", "north", "south"), ("late",))
    assert report.board[0].get("", "auc", "lymphoma") is None
    assert report.board[0].get("", "auc", "benign").cases == 136
    assert report.board[0].headline is None


def test_a_lost_sum_leaves_the_members_own_scores_and_no_missing_test(tmp_path):
    report, _ = study(tmp_path, has_total=False)

    assert {score.site for score in report.result.scores} == set(SITES)
    assert report.board[0].headline is None
    assert not report.result.lacks_test


def test_without_a_sum_a_figure_that_lacks_a_hospital_is_overall_nowhere(tmp_path, summed):
    report, drawn = study(tmp_path, members=())
    result = report.result

    (auc,) = (each for each in result.partial_scores if (each.metric, each.label) == ("auc", "lymphoma"))
    compared = RunComparison([summed[0].run.folder, tmp_path]).scores()

    assert (auc.sites, auc.withheld_by) == (("north", "south"), ("east",))
    assert auc.value == pytest.approx(exact_auc(drawn, "lymphoma", auc.sites), abs=0.03)
    assert {score.label for score in result.scores if not score.site} == {"benign"}
    assert [curve.label for curve in result.roc] == ["benign"]
    assert {row[-1] for row in compared.rows} == {"–"}
    for text in texts(tmp_path):
        assert report.board[0].why_no_headline in text
        assert "north, south" in text.replace(" and ", ", ")


@pytest.mark.parametrize(("traits", "is_overall"), [([Trait.MAY_WITHHOLD_SCORES], False), ([], True)])
def test_a_programs_metric_that_a_site_may_have_withheld_is_not_overall(tmp_path, traits, is_overall):
    accuracy = {"accuracy": pb.MeanMetric(sum=7, count=10)}
    tests = {
        "north": {"metrics": accuracy | {"precision": pb.MeanMetric(sum=8, count=8)}},
        "south": {"metrics": accuracy},
    }

    result = ended_program(tmp_path, {}, tests, statuses=[pb.SiteStatus(name=site, traits=traits) for site in tests])

    assert {score.site for score in result.scores if score.metric == "precision"} == {"north", *[""] * is_overall}


@pytest.mark.parametrize(("traits", "is_overall"), [([Trait.MAY_WITHHOLD_SCORES], False), ([], True)])
def test_a_learning_curve_that_lacks_a_withholding_site_is_not_called_overall(tmp_path, traits, is_overall):
    reports = {
        "north": {"metrics": {"dice": pb.MeanMetric(sum=7, count=10)}},
        "south": {"metrics": {"loss": {"count": 9}}},
    }
    statuses = [pb.SiteStatus(name=site, traits=traits) for site in reports]
    result = ended_program(tmp_path, reports, statuses=statuses)
    records = tuple(each.model_copy(update={"evaluated_round": n}) for each in read_rounds(tmp_path) for n in (1, 2))

    assert (charts.plot("Dice", records, "dice", result).mean.name == "overall") == is_overall


@pytest.mark.parametrize(("bound", "shown"), [(0.0004, "≈0.983"), (0.005, "≈0.98"), (0.017, "≈1.0")])
def test_a_mean_of_rounded_sums_shows_only_the_digits_that_it_has(bound, shown):
    score = Score(split="test", metric="lesion_sensitivity", value=0.983, error_bound=bound)

    assert wording.figure(score) == shown


def test_a_summed_segmentation_has_its_gain_and_marks_a_partial_subgroup(tmp_path):
    random = np.random.default_rng(0)
    dice = {site: random.uniform(0.5, 0.9, 8) for site in SITES}
    everyone = np.concatenate(list(dice.values()))
    sums, gains = summarise(everyone), summarise(everyone / 10)
    women = SubgroupSums("sex", "female", "dice", summarise(everyone[:6]))
    presence = {"dice_present": sums, "gain_dice_present": gains}
    summaries = Summaries({"dice": sums}, gains={"dice": gains}, presence=presence, subgroups=(women,))
    total = pb.TestTotal(members=sorted(SITES), model_digest=MODEL.digest, summaries=summaries.message())
    total.withheld.add(kind="subgroups", name="dice", column="sex", value="female", sites=1)
    history = [pb.Observation(status=pb.JobStatus(state="Completed", best=MODEL)), pb.Observation(test_total=total)]
    for site, own in dice.items():
        test = pb.Evaluation(model_digest=MODEL.digest, is_summed=True)
        test.main_scores.add(metric="dice_present", value=round(own.mean(), 2))
        test.main_scores.add(metric="dice", is_gain=True, value=round(own.mean() / 10, 2))
        history.append(pb.Observation(site_test=pb.SiteTest(site=site, evaluation=test)))
    sections = {
        "model": {"network": {"name": "SegResNet"}},
        "data": {"dataset": "scans", "testFraction": 0.2, "regions": {"tumour": ["tumour"]}},
        "evaluation": {"trainAlone": True, "subgroups": {"sex": ["female"]}},
    }

    ended(tmp_path, plan_of(SITES, None, **sections), history)

    report = Report.of(Run.open(tmp_path))
    (test,) = report.board
    assert (test.headline.metric, test.headline.value) == ("dice", pytest.approx(everyone.mean()))
    assert [(gain.site, gain.metric) for gain in test.gains()] == [(site, "dice") for site in ("", *sorted(SITES))]
    assert test.gains()[0].value == pytest.approx(everyone.mean() / 10)
    assert {(len(score.sites), score.absent_sites) for score in report.result.subgroups} == {(3, 1)}
    assert "2 of 3" in report.subgroups[0].table.rows[0]
