"""Results by subgroup, from the sites' single cases through a real gateway to result, report, card and review."""

import re

import numpy as np
import pytest
from scipy import optimize, stats
from scipy.special import expit
from sklearn.metrics import recall_score, roc_auc_score
from tests.unit.cli.privacy.private_plans import changed, head, loss_of
from tests.unit.cli.privacy.review_subjects import subject
from tests.unit.cli.report.scored_runs import MODEL, ended, read_csv, texts
from tests.unit.imaging.datasets import classified_sites
from tests.unit.node.conftest import hub, make_site, model, site
from tests.unit.node.scoring import (
    DIAGNOSIS,
    classified,
    divided_job,
    grouped,
    released,
    segmented,
    trainers_evaluation,
)
from tests.unit.operator.site.conftest import policy

from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.new_job import site_documents
from fedward_cli.jobs.subgroups import subgroup_warnings
from fedward_cli.study.review import review
from fedward_node.trainer.evaluations import Evaluations
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.parsing.yaml_text import dump_all

__all__ = ["hub", "make_site", "model", "site"]

SEX = {"sex": ("female", "male")}
LISTED = EvaluationLimits(subgroups=("sex",))


async def run(site, out, by_site, *, epsilon=None, min_cases=5, unlisted=(), threshold=None):
    """Return the result of a job whose sites have these test scores, and the rows of each site's cases.csv."""
    tests, rows = {}, {}
    for name, scores in by_site.items():
        divided_job(site, SEX, epsilon, classifies=scores.single.labels is not None)
        if threshold:
            targets = (DIAGNOSIS.model_copy(update={"threshold": threshold}),)
            site.plan = site.plan.model_copy(update={"data": site.plan.data.model_copy(update={"targets": targets})})
        sent = trainers_evaluation(site, scores, MODEL, test=True)
        left = await released(site, sent, min_cases=min_cases, evaluation=None if name in unlisted else LISTED)
        tests[name] = {"metrics": dict(left.metrics), "summaries": left.summaries}
        rows[name] = read_csv(Evaluations(site.folder / "trainer", site.plan).write_table(MODEL.digest, {}))
    sections = site.plan.model_dump(include={"model", "data", "evaluation"}, by_alias=True)
    return ended(out, {}, tests, **sections), rows


def score_of(result, subgroup, metric):
    (score,) = (each for each in result.subgroups if (each.subgroup, each.metric) == (subgroup, metric))
    return score


def segmentations(seed, women, men, loss_of_men):
    sex = ["female"] * women + ["male"] * men
    # Symmetric, so that the interval is Student's.
    spread = np.concatenate([np.linspace(-0.1, 0.1, women), np.linspace(-0.1, 0.1, men)])
    dice = 0.8 + spread * (1 - seed / 10) - loss_of_men * (np.array(sex) == "male")
    return grouped(segmented(dice), sex=sex)


def predictions(seed, patients):
    random = np.random.default_rng(seed)
    labels = np.arange(patients) % 2
    is_male = np.arange(patients) % 3 == 0
    probabilities = expit(random.normal(size=patients) + np.where(is_male, 0.5, 2.5) * (labels - 0.5) + seed)
    return grouped(classified(probabilities, labels), sex=np.where(is_male, "male", "female").tolist())


def newcombe_distances(labels, scores):
    """Return how far the limits of method 5 in Newcombe (2006) are below and above the AUC."""
    auc, m, n = roc_auc_score(labels, scores), labels.sum(), (1 - labels).sum()

    def excess(true):
        factor = 1 + ((m + n) / 2 - 1) * ((1 - true) / (2 - true) + true / (1 + true))
        return (true - auc) ** 2 - stats.norm.ppf(0.975) ** 2 * true * (1 - true) * factor / (m * n)

    return auc - optimize.brentq(excess, 0, auc - 1e-9), optimize.brentq(excess, auc, 1) - auc


@pytest.mark.parametrize("min_cases", [0, 5])
async def test_the_dice_of_a_subgroup_is_that_of_the_sites_cases(site, tmp_path, min_cases):
    out = tmp_path / "out"
    sites = {"north": segmentations(0, 12, 8, 0.3), "south": segmentations(1, 6, 9, 0.3)}
    result, rows = await run(site, out, sites, min_cases=min_cases)

    for sex in SEX["sex"]:
        dice = [float(row["dice"]) for own in rows.values() for row in own if row["subgroup_sex"] == sex]
        score = score_of(result, sex, "dice")
        expected = (np.mean(dice), *stats.ttest_1samp(dice, 0).confidence_interval())
        assert (score.value, score.low, score.high) == pytest.approx(expected, abs=1e-5)
        assert (score.patients, score.sites) == (len(dice), ("north", "south"))
    for text in texts(out)[1:]:
        assert "sex: male 17 2 of 2 0.500" in text
    assert [row["subgroup"] for row in read_csv(out / "tables/subgroups.csv")] == ["female", "male"]


@pytest.mark.parametrize("min_cases", [0, 5])
async def test_a_classifiers_figures_are_those_of_the_sites_cases(site, tmp_path, min_cases):
    sites = {"north": predictions(0, 60), "south": predictions(1, 36)}
    result, rows = await run(site, tmp_path / "out", sites, min_cases=min_cases)

    for sex in SEX["sex"]:
        members = [[row for row in own if row["subgroup_sex"] == sex] for own in rows.values()]
        labels = [np.array([int(row["label_malignant"]) for row in own]) for own in members]
        scores = [np.array([float(row["probability_malignant"]) for row in own]) for own in members]
        pairs = [own.sum() * (1 - own).sum() for own in labels]
        auc = score_of(result, sex, "auc")
        assert auc.value == pytest.approx(np.average(list(map(roc_auc_score, labels, scores)), weights=pairs))
        distances = [newcombe_distances(*each) for each in zip(labels, scores, strict=True)]
        combined = np.linalg.norm(np.transpose(distances) * pairs, axis=1) / sum(pairs)
        assert [auc.value - auc.low, auc.high - auc.value] == pytest.approx(combined)
        truth, called = np.concatenate(labels), np.concatenate(scores) > 0.5
        for metric, label in (("sensitivity", 1), ("specificity", 0)):
            share = score_of(result, sex, metric)
            right = stats.binomtest(int((called == label)[truth == label].sum()), int((truth == label).sum()))
            assert share.value == pytest.approx(recall_score(truth, called, pos_label=label))
            assert (share.low, share.high) == pytest.approx(tuple(right.proportion_ci(method="wilson")))


async def test_a_group_whose_positive_cases_the_threshold_misses_shows_although_its_auc_is_high(site, tmp_path):
    labels = np.arange(80) % 2
    is_male = np.arange(80) < 40
    probabilities = np.where(is_male, 0.1 + 0.1 * labels, 0.1 + 0.4 * labels)
    probabilities[-1] = 0.05
    scores = grouped(classified(probabilities, labels), sex=np.where(is_male, "male", "female").tolist())
    result, _ = await run(site, tmp_path / "out", {"north": scores}, min_cases=5, threshold=0.3)

    assert [score_of(result, sex, "sensitivity").value for sex in SEX["sex"]] == [0.95, 0]
    assert [each.value for each in result.scores if (each.metric, each.site) == ("sensitivity", "")] == [19 / 40]
    for text in texts(tmp_path / "out")[1:]:
        assert re.search(r"sex: male minus female \+0.050 \(.*?\) -0.950 \(-0.991 to -0.7", text)
        assert "are interpolated" not in text


async def test_a_noisy_share_between_two_thresholds_has_a_mark_and_a_bound(site, tmp_path):
    result, _ = await run(site, tmp_path / "out", {"north": predictions(0, 1800)}, epsilon=8, threshold=0.3)

    assert {each.metric for each in result.subgroups if each.error_bound} == {"sensitivity", "specificity"}
    for text in texts(tmp_path / "out")[1:]:
        assert f"≈{score_of(result, 'male', 'sensitivity').value:.3f}" in text
        assert "That adds an error of at most 0." in text


async def test_missing_sites_are_named(site, tmp_path):
    sites = {
        "east": segmentations(0, 9, 9, 0),
        "north": segmentations(0, 8, 8, 0.02),
        "south": segmentations(1, 9, 2, 0),
    }
    result, _ = await run(site, tmp_path / "out", sites, min_cases=5, unlisted=["east"])

    assert {each.sites for each in result.subgroups} == {("north",)}
    for text in texts(tmp_path / "out")[1:]:
        assert "1 of 3" in text
        assert "Some figures leave out sites" in text


async def test_subgroups_without_any_score_are_reported(site, tmp_path):
    result, _ = await run(site, tmp_path / "out", {"north": segmentations(0, 9, 2, 0)}, min_cases=5)
    assert not result.subgroups
    for text in texts(tmp_path / "out"):
        assert "Some subgroups have no score (sex female, sex male)" in text


async def test_noisy_subgroups_are_close_to_the_exact_ones_and_marked(site, tmp_path):
    """The limits are more than six deviations of the noise."""
    result, _ = await run(site, tmp_path / "dice", {"north": segmentations(0, 300, 300, 0.3)}, epsilon=8)
    assert [each.value for each in result.subgroups] == pytest.approx([0.8, 0.5], abs=0.03)
    assert "about" in texts(tmp_path / "dice")[2].partition("by subgroup")[2]

    result, rows = await run(site, tmp_path / "auc", {"north": predictions(0, 1800)}, epsilon=8)
    for sex in SEX["sex"]:
        members = [row for row in rows["north"] if row["subgroup_sex"] == sex]
        labels, scores = ([float(row[f"{name}_malignant"]) for row in members] for name in ("label", "probability"))
        assert score_of(result, sex, "auc").value == pytest.approx(roc_auc_score(labels, scores), abs=0.04)
    assert all(each.has_noise for each in result.subgroups)


def test_the_review_names_the_listed_columns_and_what_protects_them():
    plan = head(data={"testFraction": 0.2}, evaluation={"subgroups": SEX | {"scanner": ["a"]}})
    rules = policy(privacy={"minCases": 5, "evaluation": {"subgroups": ["sex"]}})

    def rows(found):
        return [(each.what, each.protection) for each in found.leaving if "subgroups" in each.facts]

    exact = review(subject(plan, rules))
    protection = "no noise; only for groups of 5 or more patients, but comparing results can show a smaller group"
    assert rows(exact) == [('Test scores and counts by "sex"', protection)]
    assert "diagnosis and subgroups" in exact.warnings[0]
    assert not rows(review(subject(plan)))

    noisy = review(subject(changed(plan, evaluation={"noise": {"epsilon": 3}}), rules))
    assert rows(noisy)[0][1] == "the same noise and ε cover them"
    assert "takes their number and split as known" in loss_of(noisy)


def test_a_run_warns_of_an_unlisted_column_and_of_other_words_in_a_table(tmp_path):
    folder = classified_sites.site(tmp_path / "north", grade="1212", sex=["female", "w", "male", "male"])
    spec = {
        "model": {"task": "classification", "network": {"name": "DINOv2", "pretrained": "facebook/dinov2-small"}},
        "data": {"dataset": "scans", "modalities": ["image"], "targets": [{"name": "grade", "classes": ["1", "2"]}]},
        "training": {"patch": [112, 112], "penalties": [1.0]},
        "rounds": {"count": 20},
        "sites": {"names": ["north"]},
        "evaluation": {"subgroups": {"sex": ["female", "male"], "scanner": ["a"]}},
    }
    spec["data"]["testFraction"] = 0.2
    job = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "study"}, "spec": spec}
    (tmp_path / "job.yaml").write_text(dump_all([job, *site_documents({"north": folder}, "scans", subgroups=["sex"])]))
    loaded = load_job(tmp_path / "job.yaml")

    unlisted, misspelt = map(str, subgroup_warnings(loaded, loaded.plan()))

    assert unlisted == 'north: there are no results by "scanner"; list it in privacy.evaluation.subgroups'
    assert misspelt.startswith("north: 1 of 4 cases are in no subgroup")


async def test_the_difference_of_two_sensitivities_has_newcombes_interval(site, tmp_path):
    """Example (a) of Newcombe (1998), "Interval estimation for the difference between independent proportions"."""
    found = np.concatenate([np.arange(80) < 48, np.arange(70) < 56, np.zeros(20)])
    sex = ["female"] * 80 + ["male"] * 70 + ["female", "male"] * 10
    scores = grouped(classified(0.1 + 0.8 * found, np.arange(170) < 150), sex=sex)
    await run(site, tmp_path / "out", {"north": scores})

    rows = read_csv(tmp_path / "out/tables/subgroups.csv")
    (row,) = (row for row in rows if (row["metric"], row["reference"]) == ("sensitivity", "female"))
    figures = [float(row[name]) for name in ("difference", "difference_low", "difference_high")]
    assert figures == pytest.approx([0.2, 0.0524, 0.3339], abs=1e-4)
