"""Each figure of a classifier's report, through trainer, gateway and hub, against the sites' `cases.csv`."""

from types import SimpleNamespace

import numpy as np
import pytest
from scipy import optimize, stats
from scipy.special import expit, logit, softmax
from sklearn import metrics
from sklearn.linear_model import LogisticRegression
from tests.unit.cli import runs
from tests.unit.cli.report.scored_runs import MODEL, read_csv, released, texts

import fedward
from fedward_cli.folders.run import Folder
from fedward_cli.observation.outcome import Ending, write_ended_job
from fedward_cli.records import read_result
from fedward_node.trainer.evaluations import Evaluations
from fedward_protocol.classifier import scored_classes
from fedward_protocol.plan import Plan
from fedward_protocol.scores.estimates.noisy import pooled
from fedward_protocol.scores.estimates.thresholds import choose_thresholds
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

DIAGNOSIS = {"name": "diagnosis", "classes": ["benign", "malignant"]}
KIND = {"name": "kind", "classes": ["a", "b", "c"]}
SIZES = {"east": (14, 40), "north": (25, 45), "south": (12, 30)}
"""Positive and negative patients of each split."""
BINS = {"auc": 5e-4, "calibration_intercept": 5e-4, "calibration_slope": 5e-4}
"""These rest on the bins even without minCases, which must not show in the three decimals of the report."""


def draw(random, positives, negatives, *, skill=1.3, shift=-1.5, cases_each=1):
    labels = np.repeat(np.arange(positives + negatives) < positives, cases_each)
    patients = np.repeat(np.arange(positives + negatives), cases_each)
    logits = random.normal(size=positives + negatives)[patients] + random.normal(0, 0.3, len(labels))
    return labels, expit(logits + skill * labels + shift), patients


def scores_of_site(plan, random, labels, probabilities, patients):
    losses = -np.log(np.where(labels, probabilities, 1 - probabilities))
    if len(plan.data.targets) > 1:
        kinds = np.eye(3)[np.arange(len(labels)) % 3]
        labels = np.column_stack([labels, kinds])
        probabilities = np.column_stack([probabilities, softmax((random.normal(size=kinds.shape) + kinds) / 2, axis=1)])
    keys = [each.key for each in scored_classes(plan.data.targets)]
    cases = [f"case-{number}" for number in range(len(labels))]
    names = [f"patient-{number}" for number in patients]
    return fedward.classification(
        probabilities, labels, cases=cases, patients=names, classes=keys, values={"log_loss": losses}
    )


def study(out, min_cases=1, *, sites=None, targets=(DIAGNOSIS,), are_sites_old=False, seed=0, **fields):
    """Validate, choose thresholds and test as a job does. `sites` has the arguments of `draw` for each."""
    sites = sites or {site: {"positives": sizes[0], "negatives": sizes[1]} for site, sizes in SIZES.items()}
    plan = Plan.model_validate(
        {
            "job": {"name": "study", "namespace": "research", "uid": "00000000-0000-4000-8000-000000000000"},
            "federation": "fedward.test",
            "sites": sorted(sites),
            "rounds": {"count": 1, "quorum": 1, "deadlineS": 60, "graceS": 1},
            "model": {"task": "classification", "network": {"name": "DINOv2"}},
            "data": {"dataset": "scans", "testFraction": 0.2, "targets": targets},
            **fields,
        }
    )
    random = np.random.default_rng(seed)
    # Sites of version 0.3 count as those of a training program do.
    own_plan = (
        plan.model_copy(update={"data": plan.data.model_copy(update={"targets": None})}) if are_sites_old else plan
    )
    trainers = {site: Evaluations(out / "trainers" / site, own_plan) for site in sites}

    def evaluate(site, **options):
        scores = scores_of_site(plan, random, *draw(random, **sites[site]))
        result = SimpleNamespace(metrics=dict(scores), evaluate_s=1, scores=scores.single)
        return released(trainers[site].summarise(MODEL, result, **options), plan, site, min_cases)

    validated = {site: evaluate(site) for site in sites}
    summaries = [Summaries.read(each.summaries) for each in validated.values()]
    thresholds = choose_thresholds(each.histograms for each in summaries)
    thresholds |= pooled(each.noisy for each in summaries).thresholds()
    if given := plan.data.targets[0].threshold:
        thresholds["malignant"] = given
    statuses = [pb.SiteStatus(name=site, training_cases=200, skipped_cases=7 * (site == "north")) for site in sites]
    history = [
        pb.Observation(status=pb.JobStatus(state="Completed", best=MODEL, thresholds=thresholds, sites=statuses))
    ]
    for site, each in validated.items():
        report = pb.UpdateReport(metrics=each.metrics, summaries=each.summaries)
        history.append(pb.Observation(site_round=pb.SiteRound(round=1, site=site, evaluated_round=1, report=report)))
        test = evaluate(site, is_test=True, thresholds=thresholds)
        history.append(pb.Observation(site_test=pb.SiteTest(site=site, evaluation=test)))
    folder = Folder(out)
    folder.make()
    folder.plan.write_bytes(plan.canonical())
    write_ended_job(folder, 1, runs.STARTED, Ending("Completed", runs.STARTED), history, None)
    tables = {site: read_csv(trainer.write_table(MODEL.digest, thresholds)) for site, trainer in trainers.items()}
    return SimpleNamespace(out=out, thresholds=thresholds, tables=tables, history=history)


def column(run, name, split, site=""):
    rows = (row for own, table in run.tables.items() if site in ("", own) for row in table)
    return np.array([row[name] for row in rows if row["split"] == split], str if name == "patient" else float)


def cases(run, split, site="", key="malignant"):
    return column(run, f"label_{key}", split, site) == 1, column(run, f"probability_{key}", split, site)


def expected(run, split, site, metric):
    labels, probabilities = cases(run, split, site)
    called = probabilities >= run.thresholds["malignant"]
    own = [cases(run, split, each) for each in run.tables]
    patients = [(column(run, "patient", split, each), column(run, "log_loss", split, each)) for each in [site] if each]
    patients = patients or [(column(run, "patient", split, s), column(run, "log_loss", split, s)) for s in run.tables]
    logits = logit(probabilities)
    return {
        "auc": lambda: metrics.roc_auc_score(labels, probabilities),
        "auc_within_sites": lambda: np.average(
            [metrics.roc_auc_score(*each) for each in own], weights=[y.sum() * (~y).sum() for y, _ in own]
        ),
        "sensitivity": lambda: metrics.recall_score(labels, called),
        "specificity": lambda: metrics.recall_score(~labels, ~called),
        "accuracy": lambda: metrics.accuracy_score(labels, called),
        "ppv": lambda: metrics.precision_score(labels, called),
        "npv": lambda: metrics.precision_score(~labels, ~called),
        "log_loss": lambda: np.mean(
            [losses[names == name].mean() for names, losses in patients for name in set(names)]
        ),
        "calibration_intercept": lambda: optimize.brentq(lambda shift: (labels - expit(logits + shift)).sum(), -9, 9),
        "calibration_slope": lambda: LogisticRegression(C=1e9, tol=1e-8).fit(logits[:, None], labels).coef_[0, 0],
    }[metric]()


def check_scores(run):
    """Compare each row of `scores.csv`, and return the rows."""
    rows = read_csv(run.out / "tables/scores.csv")
    for row in rows:
        rounding = 1e-9 if row["site"] else BINS.get(row["metric"], 1e-9)
        allowed = float(row["error_bound"] or 0) + float(row["binning_error"] or 0) + rounding
        found = expected(run, row["split"], row["site"], row["metric"])
        assert float(row["value"]) == pytest.approx(found, abs=allowed), row
    return rows


@pytest.mark.parametrize(("min_cases", "cases_each"), [(1, 1), (1, 3), (5, 1), (10, 1), (10, 3)])
def test_each_score_is_exact_or_within_its_stated_error(tmp_path, min_cases, cases_each):
    sites = {site: {"positives": p, "negatives": n, "cases_each": cases_each} for site, (p, n) in SIZES.items()}
    run = study(tmp_path, min_cases, sites=sites)

    rows = check_scores(run)

    for split in ("test", "validation"):
        assert len({row["metric"] for row in rows if (row["split"], row["site"]) == (split, "")}) == 10
    assert {row["split"] for row in rows if row["error_bound"]} == ({"validation"} if min_cases > 1 else set())
    labels, probabilities = cases(run, "test")
    cleared, mistaken, missed, found = metrics.confusion_matrix(
        labels, probabilities >= run.thresholds["malignant"]
    ).flat
    summary, *pages = texts(tmp_path)
    assert [("off by at most" in text) for text in pages] == [min_cases > 1] * 2
    assert f"sensitivity {found / (found + missed):.3f}" in summary
    for text in pages:
        assert f"malignant {found} {missed} benign {mistaken} {cleared}" in text
    for text in (summary, *pages):
        assert ("≈" in text) == (min_cases > 1)
        assert "recognise the hospital instead" not in text
    by_site = [expected(run, "validation", site, "accuracy") for site in sites]
    assert min_cases > 1 or read_result(tmp_path).metrics["accuracy"] == pytest.approx(np.mean(by_site))


@pytest.mark.parametrize("min_cases", [1, 10])
def test_each_point_of_a_curve_is_exact_or_within_its_bound(tmp_path, min_cases):
    run = study(tmp_path, min_cases)
    points, groups = (read_csv(tmp_path / f"tables/{name}.csv") for name in ("roc", "calibration"))

    assert any(float(row["error_bound"]) for row in points + groups) == (min_cases > 1)
    for split in ("test", "validation"):
        labels, probabilities = cases(run, split)
        for row in (row for row in points if row["split"] == split):
            called = probabilities >= float(row["threshold"])
            drawn = [float(row["sensitivity"]), float(row["specificity"])]
            exact = [called[labels].mean(), 1 - called[~labels].mean()]
            assert drawn == pytest.approx(exact, abs=float(row["error_bound"]) + 1e-8)
        start = 0
        for row in (row for row in groups if row["split"] == split):
            own = labels[(start <= probabilities) & (probabilities < float(row["below"]))]
            start = float(row["below"])
            assert float(row["share_positive"]) == pytest.approx(own.mean(), abs=float(row["error_bound"]) + 1e-8)
            if min_cases == 1:
                interval = stats.binomtest(own.sum(), len(own)).proportion_ci(method="wilson")
                assert [float(row["low"]), float(row["high"])] == pytest.approx(list(interval))


def test_intervals_are_wilsons_and_walds(tmp_path):
    run = study(tmp_path)
    found = {each.metric: each for each in read_result(tmp_path).scores if (each.split, each.site) == ("test", "")}

    for metric in ("sensitivity", "specificity", "accuracy", "ppv", "npv"):
        score = found[metric]
        interval = stats.binomtest(round(score.value * score.cases), score.cases).proportion_ci(method="wilson")
        assert [score.low, score.high] == pytest.approx(list(interval))
    labels, probabilities = cases(run, "test")
    inputs = np.column_stack([np.ones(len(labels)), logit(probabilities)])
    fitted = LogisticRegression(C=1e9, tol=1e-8).fit(inputs[:, 1:], labels).predict_proba(inputs[:, 1:]).prod(axis=1)
    radius = stats.norm.ppf(0.975) * np.sqrt(np.linalg.inv(inputs.T * fitted @ inputs)[1, 1])
    assert found["calibration_slope"].high - found["calibration_slope"].value == pytest.approx(radius, rel=0.01)


def test_a_threshold_of_the_job_makes_the_validation_exact_too(tmp_path):
    rows = check_scores(study(tmp_path, 10, targets=[DIAGNOSIS | {"threshold": 0.3}]))
    assert not any(row["error_bound"] for row in rows)


def test_a_threshold_close_to_one_is_not_written_as_one(tmp_path):
    study(tmp_path, targets=[DIAGNOSIS | {"threshold": 0.9996}])
    assert all("probability is at least 0.9996," in text for text in texts(tmp_path))


def test_the_test_of_sites_that_count_at_one_half_is_estimated_within_a_bound(tmp_path):
    rows = check_scores(study(tmp_path, 10, are_sites_old=True))
    assert {row["split"] for row in rows if row["metric"] == "accuracy" and row["error_bound"]} == {
        "test",
        "validation",
    }


@pytest.mark.parametrize("are_sites_old", [False, True])
def test_several_targets_are_scored_by_their_own_rules_or_not_at_all(tmp_path, are_sites_old):
    run = study(tmp_path, 5, targets=[DIAGNOSIS, KIND], are_sites_old=are_sites_old)
    scores = read_result(tmp_path).scores
    found = {(each.split, each.metric, each.label): each.value for each in scores if not each.site}

    kinds, of_kinds = np.argmax([cases(run, "test", key=f"kind.{name}") for name in "abc"], axis=0)
    labels, probabilities = cases(run, "test", key="diagnosis.malignant")
    right = np.mean([kinds == of_kinds, labels == (probabilities >= run.thresholds["diagnosis.malignant"])])
    wanted = {
        ("test", "sensitivity", "kind.b"): metrics.recall_score(kinds, of_kinds, average=None)[1],
        ("test", "ppv", "kind.b"): metrics.precision_score(kinds, of_kinds, average=None)[1],
        ("test", "accuracy", ""): right,
    }
    assert {key: found[key] for key in wanted if key in found} == pytest.approx({} if are_sites_old else wanted)
    assert ("validation", "accuracy", "") not in found
    assert "validation) is unknown: sites withheld it, or used a different decision rule" in texts(tmp_path)[1]


@pytest.mark.parametrize(
    ("sizes", "expected_text"),
    [
        (((80, 20), (20, 80)), "among cases of the same hospital"),
        (((50, 0), (0, 50)), "no hospital has enough cases of both classes"),
    ],
)
def test_scores_that_only_recognise_the_hospital_get_a_warning(tmp_path, sizes, expected_text):
    sites = {
        site: {"positives": positives, "negatives": negatives, "skill": 0, "shift": shift}
        for site, (positives, negatives), shift in zip(("north", "south"), sizes, (3, -3), strict=True)
    }
    run = study(tmp_path, sites=sites)

    labels, probabilities = cases(run, "test")
    of_hospital = metrics.roc_auc_score(labels, np.arange(len(labels)) < sum(sizes[0]))
    assert metrics.roc_auc_score(labels, probabilities) > 0.75
    for text in texts(tmp_path):
        assert expected_text in text
        assert f"the hospital alone gives an AUC of {of_hospital:.2f}" in text


@pytest.mark.parametrize(("patients", "is_warned"), [(2, False), (3, True)])
def test_a_hospital_is_not_recognised_by_two_patients_however_many_scans_they_have(tmp_path, patients, is_warned):
    north = {"positives": patients, "negatives": 10, "skill": 0, "shift": 3, "cases_each": 2}
    study(tmp_path, sites={"north": north, "south": {"positives": 0, "negatives": 90, "shift": -3}})
    assert ("HospitalRecognised" in [each.code for each in read_result(tmp_path).findings]) == is_warned


def test_a_good_model_gets_no_warning_although_the_hospitals_have_other_patients(tmp_path):
    study(tmp_path, sites={"north": {"positives": 80, "negatives": 20}, "south": {"positives": 20, "negatives": 80}})
    assert not any("recognise the hospital instead" in text for text in texts(tmp_path))


def test_the_flow_of_patients_and_the_statement_show_what_is_unknown(tmp_path):
    sites = {"north": {"positives": 12, "negatives": 20, "cases_each": 2}, "south": {"positives": 2, "negatives": 30}}
    study(tmp_path, 5, sites=sites, study={"title": "Breast lesions", "ethics": "EK 12/26"})

    north = "64 cases of 32 patients (24 positive cases)"
    for text in texts(tmp_path)[1:]:
        assert f"north 7 cases 200 cases {north} {north} south none reported 200 cases unknown unknown" in text
        assert f"all sites 7 cases 400 cases at least {north} at least {north}" in text
        assert "purpose not stated" in text.lower().replace(":", "")
        assert "EK 12/26" in text
        assert "The reference standard" in text
        assert "The ethics approval" not in text


def test_with_noise_every_figure_is_marked_and_an_interpolated_one_has_a_bound(tmp_path):
    study(tmp_path, targets=[DIAGNOSIS | {"threshold": 0.3}], evaluation={"metric": "auc", "noise": {"epsilon": 8}})

    scores = read_result(tmp_path).scores
    assert all(each.has_noise and each.low <= each.value <= each.high for each in scores)
    assert {each.metric for each in scores} == {"auc", "auc_within_sites", "sensitivity", "specificity"}
    assert {each.metric for each in scores if each.error_bound} == {"sensitivity", "specificity"}
    assert "(patients) predicted malignant predicted benign malignant about" in texts(tmp_path)[1]
