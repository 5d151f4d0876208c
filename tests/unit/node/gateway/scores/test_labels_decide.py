"""With the same labels, a site is either in an overall figure for every model, or is left out of it for every model."""

from collections import defaultdict
from dataclasses import replace

import numpy as np
import pytest
from tests.unit.node.scoring import divided_job, trainers_evaluation

import fedward
from fedward_cli.records.combined_evaluation import CombinedEvaluation
from fedward_cli.records.metrics import means
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_cli.records.subgroups import subgroup_scores
from fedward_node.gateway.limits import egress
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.evaluations import release
from fedward_node.gateway.scores.subgroups import ExactSubgroups
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.plan import Model, Script
from fedward_protocol.scores.brats import is_brats
from fedward_protocol.scores.known_metrics import split_name
from fedward_protocol.scores.summaries import Summaries

MIN_CASES = 3
SEXES = ("female", "male")
CONSORTIA = 12


def predict(random, drawn, sexes, errors):
    """Return the scores of a model that misses or invents the share `errors` of the structures."""
    labels = np.array(list(drawn.values()))
    predicted = labels ^ (random.random(labels.shape) < errors)
    overlap = random.uniform(0.5, 0.9, labels.shape) * (labels & predicted)
    dice = np.where(labels | predicted, overlap, 1 if is_brats(drawn) else np.nan)
    by_region = {
        "dice": dice,
        "hd95": 20 * (1 - dice),
        "sensitivity": np.where(labels, overlap, np.nan),
        "precision": np.where(predicted, overlap, np.nan),
        "lesion_sensitivity": np.where(labels, predicted, np.nan),
        "false_lesions": (predicted & ~labels) * random.choice([1.0, 1.0, 2.0], labels.shape),
    }
    values = {}
    for measure, rows in by_region.items():
        values[measure] = np.ma.masked_invalid(rows).mean(axis=0).filled(np.nan)
        values |= {f"{measure}_{region}": row for region, row in zip(drawn, rows, strict=True)}
    values["false_lesions"] = by_region["false_lesions"].sum(axis=0)
    values["too_large"] = np.where(labels.any(axis=0), 0.0, np.nan)
    values["was_poor"] = np.round(1 - values["dice"])
    values = {name: each for name, each in values.items() if np.isfinite(each).any()}
    single = fedward.per_case(values, cases=range(len(sexes)), patients=range(len(sexes))).single
    return fedward.Scores(replace(single, drawn=drawn, subgroups={"sex": sexes}))


def at_the_hub(site, scores, regions):
    """Return what a gateway releases of a test. Without `regions`, the scores are those of a program."""
    divided_job(site, {"sex": SEXES})
    if regions:
        data = site.plan.data.model_copy(update={"regions": {each: (each,) for each in regions}})
        site.plan = site.plan.model_copy(update={"data": data})
    else:
        site.plan = site.plan.model_copy(update={"model": Model(script=Script(files={"train.py": "pass"}))})
        scores = fedward.Scores(replace(scores.single, drawn=None, subgroups=None))
    token = site.token(min_cases=MIN_CASES, evaluation=EvaluationLimits(subgroups=("sex",)))
    received = trainers_evaluation(site, scores, test=True)
    leaving = egress.evaluation(received, MIN_CASES)
    release(received, leaving, token, site.plan)
    ExactSubgroups(site.folder).add(leaving, received.summaries.cases, Allowance.of_token(token, site.plan), site.plan)
    return SiteEvaluation(means(leaving.metrics), Summaries.read(leaving.summaries), may_withhold=True)


def figures(site, sites, scores, regions):
    """Yield each overall figure for which the site south has scored a case, and whether it includes that site."""
    measured = {split_name(name, regions) for name in scores}
    for each in CombinedEvaluation("test", sites, regions).scores():
        if not each.site and (each.metric, each.label) in measured:
            yield (each.metric, each.label), "south" not in each.mean_without
    for each in subgroup_scores(site.plan, {"test": sites}, {}):
        yield each.subgroup, "south" in each.sites


@pytest.mark.parametrize(
    "regions", [["tumour"], ["cyst", "liver"], ["cyst", "liver", "tumour"], ["et", "tc", "wt"], []]
)
async def test_the_predictions_never_decide_whether_a_figure_includes_a_site(site, regions):
    random = np.random.default_rng(0)
    names = regions or ["tumour"]
    complete = predict(random, {each: [True] * 8 for each in names}, [*SEXES] * 4, errors=0)
    north = at_the_hub(site, complete, regions)
    included = set()
    for _ in range(CONSORTIA):
        count = random.integers(4, 16)
        drawn = {each: (random.random(count) < random.choice([0, 0.2, 0.6, 1])).tolist() for each in names}
        sexes = random.choice([*SEXES, "unknown"], count, p=[0.46, 0.46, 0.08]).tolist()
        outcomes = defaultdict(set)
        for errors in (0, 0.1, 0.3, 0.7):
            scores = predict(random, drawn, sexes, errors)
            sites = {"north": north, "south": at_the_hub(site, scores, regions)}
            for figure, has_south in figures(site, sites, scores, regions):
                outcomes[figure].add(has_south)

        assert [figure for figure, seen in outcomes.items() if len(seen) > 1] == [], (drawn, sexes)
        included |= {figure for figure, seen in outcomes.items() if True in seen}
    assert ("dice", "") in included


@pytest.mark.parametrize("with_tumour", [8, 4])
async def test_a_region_that_a_site_neither_has_nor_predicts_keeps_its_overall_dice(site, with_tumour):
    random = np.random.default_rng(0)
    regions = ["cyst", "liver", "tumour"]
    sites = {}
    for name, has_cysts in (("north", True), ("south", False)):
        drawn = {"cyst": [has_cysts] * 8, "liver": [True] * 8, "tumour": [case < with_tumour for case in range(8)]}
        sites[name] = at_the_hub(site, predict(random, drawn, [*SEXES] * 4, errors=0), regions)

    scores = CombinedEvaluation("test", sites, regions).scores()

    found = {each.label: each.mean_without for each in scores if each.metric == "dice" and not each.site}
    assert found == {"": (), "cyst": ("south",), "liver": (), "tumour": ()}


@pytest.mark.parametrize(("min_cases", "claimed"), [(5, []), (1, ["MayWithholdScores"])])
async def test_only_the_gateway_states_whether_min_cases_applies(site, min_cases, claimed):
    hello = egress.hello(site.hello(traits=claimed).hello, min_cases)
    assert ("MayWithholdScores" in hello.traits) == (min_cases > 1)
