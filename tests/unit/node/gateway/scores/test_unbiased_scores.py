"""An overall score is that of all tested patients, whatever the model predicts, or there is none."""

from dataclasses import replace

import numpy as np
import pytest
from scipy import stats
from tests.unit.node.scoring import classified, clinically_scored, new_job, trainers_evaluation

import fedward
from fedward_cli.observation.evaluations import gaps
from fedward_cli.records.combined_evaluation import CombinedEvaluation
from fedward_cli.records.metrics import means
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_node.gateway.limits import egress
from fedward_node.gateway.scores.evaluations import release
from fedward_protocol.scores.clinical import CLINICAL
from fedward_protocol.scores.estimates.means import mean_interval, summarise
from fedward_protocol.scores.summaries import Summaries

HALF_A_DIGIT = 0.000501


def at_the_hub(site, scores, min_cases=5):
    new_job(site, classifies="auc" in scores)
    received = trainers_evaluation(site, scores, test=True)
    leaving = egress.evaluation(received, min_cases)
    release(received, leaving, site.token(min_cases=min_cases), site.plan)
    return SiteEvaluation(means(leaving.metrics), Summaries.read(leaving.summaries), may_withhold=min_cases > 1)


def of_version_0_9(evaluation):
    return replace(evaluation, summaries=replace(evaluation.summaries, rounded={}, lesion_definition=0))


def overall(**sites):
    scores = CombinedEvaluation("test", sites, ["tumour"]).scores()
    return {each.metric: each for each in scores if not (each.site or each.label)}


def draw_scores(random):
    count = random.integers(5, 13)
    shares = {name: random.normal(0.7, 0.5, count).clip(0, 1) for name in CLINICAL}
    return shares | {"false_lesions": random.poisson(0.6, count)}


async def test_every_site_of_labelled_patients_counts_whatever_its_scores_are(site):
    random = np.random.default_rng(0)
    for _ in range(10):
        values = {name: draw_scores(random) for name in ("north", "south", "west")}
        found = overall(**{name: at_the_hub(site, clinically_scored(**own)) for name, own in values.items()})
        for metric in CLINICAL:
            everybody = np.concatenate([own[metric] for own in values.values()])
            assert found[metric].patients == len(everybody)
            assert abs(found[metric].value - everybody.mean()) <= (found[metric].error_bound or 0) + HALF_A_DIGIT


async def test_fewer_digits_keep_the_confidence_interval(site):
    random = np.random.default_rng(0)
    for count in (5, 8, 30):
        values = random.beta(8, 2, count)
        found = overall(north=at_the_hub(site, clinically_scored(sensitivity=values)))["sensitivity"]
        exact = mean_interval(summarise(values), (0.0, 1.0))
        assert (found.low, found.high) == pytest.approx((exact.low, exact.high), abs=0.1 * stats.sem(values) + 0.001)


async def test_a_score_that_a_site_of_0_9_withholds_has_no_overall_figure(site):
    counts = {"north": [0, 0, 0, 1, 0], "south": [0, 2, 0, 1, 3]}
    sites = {
        name: of_version_0_9(at_the_hub(site, clinically_scored(false_lesions=own))) for name, own in counts.items()
    }

    assert set(overall(**sites)) == {"dice", "hd95"}
    found = gaps(site.plan, {"test": sites, "external": {}, "validation": {}}, ["tumour"])
    (explanation,) = [each.detail for each in found if "false_lesions" in each.detail]
    assert "south" in explanation


async def test_a_precision_that_stays_because_of_missed_patients_has_no_overall_figure(site):
    north = at_the_hub(site, clinically_scored(precision=[0.9] * 5))
    south = at_the_hub(site, clinically_scored(precision=[0.2] * 4 + [np.nan]))
    assert "precision" not in overall(north=north, south=south)


async def test_a_site_that_is_too_small_is_only_left_out(site):
    north, south = (at_the_hub(site, clinically_scored(precision=[0.9] * count)) for count in (5, 4))
    assert overall(north=north, south=south)["precision"].mean_without == ("south",)


async def test_without_min_cases_a_site_without_predictions_is_only_left_out(site):
    north = at_the_hub(site, clinically_scored(sensitivity=[0.8] * 3, precision=[0.9] * 3), min_cases=0)
    south = at_the_hub(site, clinically_scored(sensitivity=[0.0] * 3), min_cases=0)
    assert overall(north=north, south=south)["precision"].value == pytest.approx(0.9)


async def test_sites_of_healthy_patients_do_not_count_only_if_they_have_no_false_positives(site):
    def healthy(counts):
        dice = [0 if count else np.nan for count in counts]
        single = clinically_scored(dice=dice, hd95=dice, false_lesions=counts).single
        return at_the_hub(site, fedward.Scores(replace(single, drawn={"tumour": [False] * len(counts)})))

    clean = healthy([0] * 8)
    assert overall(north=clean)["false_lesions"].value == 0
    assert overall(north=clean, south=healthy([1] * 3 + [0] * 5))["false_lesions"].value == 3 / 16
    assert "false_lesions" not in overall(north=of_version_0_9(clean), south=SiteEvaluation({}))


async def test_two_definitions_of_a_lesion_are_never_averaged(site):
    today = at_the_hub(
        site, clinically_scored(sensitivity=[0.8] * 5, lesion_sensitivity=[1] * 5, false_lesions=[1] * 5)
    )
    earlier = of_version_0_9(today)
    assert set(overall(north=today, south=earlier)) == {"dice", "dice_present", "hd95", "hd95_present", "sensitivity"}
    assert overall(north=today, south=today)["false_lesions"].lesion_definition == 1
    assert overall(north=earlier, south=earlier)["false_lesions"].lesion_definition is None


@pytest.mark.parametrize(("positives", "expected"), [(5, {"auc", "accuracy"}), (4, set())])
async def test_only_the_labels_decide_about_a_classifiers_scores(site, positives, expected):
    labels = np.array([1] * positives + [0] * 7)
    one_error = [0.1, *labels[1:]]
    for probabilities in (labels, 1 - labels, 0 * labels, one_error, np.random.default_rng(0).random(len(labels))):
        left = at_the_hub(site, classified(probabilities, labels))
        assert left.scored == expected
        assert left.summaries.histograms["malignant"].positive.cases == (positives if expected else 0)
