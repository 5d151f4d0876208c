"""The Dice of the cases that have a region, and the false-positive rate of the others, from trainer to report."""

import pytest
from scipy.stats import binomtest
from tests.unit.node.drawn_lines import CLEAR, DICE, ILL, MARKED, scored
from tests.unit.node.scoring import new_job, released, trainers_evaluation

from fedward_cli.observation.evaluations import evaluations_of, gaps
from fedward_cli.observation.observe import History
from fedward_cli.records import SiteResult
from fedward_cli.records.combined_evaluation import CombinedEvaluation
from fedward_cli.records.metrics import means
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_node.gateway.limits import egress
from fedward_node.gateway.scores.evaluations import release
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.scores.presence import BY_PRESENCE
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb


def at_the_hub(site, min_cases=1, patients=None, is_test=True, limits=None, **regions):
    new_job(site, classifies=False, regions={name: (name,) for name in regions})
    scores = scored(patients, is_test, **regions)
    received = trainers_evaluation(site, scores, test=is_test)
    leaving = egress.evaluation(received, min_cases)
    release(received, leaving, site.token(min_cases=min_cases, evaluation=limits), site.plan)
    cases = 0 if is_test else len(scores.single.cases)
    return SiteEvaluation(means(leaving.metrics), Summaries.read(leaving.summaries), False, min_cases > 1, cases)


def figures(regions=("tumour",), at="", label="", **sites):
    scores = CombinedEvaluation("test", sites, regions).scores()
    return {
        each.metric: each for each in scores if each.metric in BY_PRESENCE and (each.site, each.label) == (at, label)
    }


@pytest.mark.parametrize("min_cases", [1, 5])
async def test_both_figures_are_those_of_the_single_cases(site, min_cases):
    north = at_the_hub(site, min_cases, tumour=ILL + [MARKED] * 30 + [CLEAR] * 14)
    south = at_the_hub(site, min_cases, tumour=ILL + [CLEAR] * 6)

    dice, alarms = figures(north=north, south=south).values()

    assert (dice.value, dice.patients) == (pytest.approx(DICE), 12)
    assert dice.low < DICE < dice.high
    assert (alarms.value, alarms.patients) == (pytest.approx(30 / 50), 50)
    assert (alarms.low, alarms.high) == pytest.approx(binomtest(30, 50).proportion_ci(method="wilson"), abs=1e-4)


async def test_a_validation_under_min_cases_counts_its_false_positives_by_case(site):
    north = at_the_hub(site, 5, is_test=False, tumour=ILL + [MARKED] * 10 + [CLEAR] * 9)
    dice, alarms = figures(north=north).values()
    assert dice.value == pytest.approx(DICE)
    assert (alarms.value, alarms.cases, alarms.patients, alarms.low) == (pytest.approx(10 / 19), 19, None, None)


async def test_a_patients_marked_slice_does_not_lower_the_dice_of_the_other_slices(site):
    cohort = {"tumour": ILL + [MARKED] * 6 + [CLEAR] * 12, "patients": list("abcdef") * 4}
    exact = figures(north=at_the_hub(site, **cohort))
    assert [each.value for each in exact.values()] == pytest.approx([DICE, 1 / 3])
    assert list(figures(north=at_the_hub(site, 5, **cohort))) == ["false_alarms"]


async def test_a_false_positive_in_one_region_does_not_lower_the_dice_of_another(site):
    north = at_the_hub(site, liver=ILL, tumour=[MARKED] * 2 + [CLEAR] * 4)
    regions = ("liver", "tumour")
    assert [each.value for each in figures(regions, north=north).values()] == pytest.approx([DICE, 1 / 3])
    assert list(figures(regions, label="tumour", north=north)) == ["false_alarms"]
    assert list(figures(regions, label="liver", north=north)) == ["dice_present"]


async def test_healthy_controls_add_only_to_the_false_positive_rate(site):
    sites = {"north": at_the_hub(site, tumour=ILL), "controls": at_the_hub(site, tumour=[CLEAR] * 8)}
    dice, alarms = figures(**sites).values()
    assert (dice.patients, dice.mean_without) == (6, ())
    assert (alarms.value, alarms.patients) == (0, 8)


@pytest.mark.parametrize("marked", [0, 2])
async def test_healthy_controls_leave_no_gap_in_the_scores(site, marked):
    controls = at_the_hub(site, tumour=[MARKED] * marked + [CLEAR] * 8)
    found = {"validation": {}, "test": {"north": at_the_hub(site, tumour=ILL)}, "external": {}}
    before = list(gaps(site.plan, found, ["tumour"]))
    found["test"]["controls"] = controls
    assert list(gaps(site.plan, found, ["tumour"])) == before


async def test_a_study_in_which_everybody_has_the_region_has_no_false_positive_rate(site):
    assert list(figures(north=at_the_hub(site, tumour=ILL))) == ["dice_present"]


async def test_min_cases_hides_a_single_false_positive_and_leaves_no_biased_mean(site):
    north = at_the_hub(site, 5, tumour=ILL + [MARKED] * 10 + [CLEAR] * 10)
    south = at_the_hub(site, 5, tumour=[*ILL, MARKED] + [CLEAR] * 19)

    assert not north.summaries.presence
    assert not figures(at="south", north=north, south=south)
    assert figures(at="north", north=north, south=south)
    assert not figures(north=north, south=south)


@pytest.mark.parametrize("limits", [EvaluationLimits(intervals=False), EvaluationLimits(max_metrics=0)])
async def test_a_policy_that_allows_no_sums_withholds_these_too(site, limits):
    assert not at_the_hub(site, limits=limits, tumour=[*ILL, MARKED]).summaries.presence


async def test_only_sums_of_the_jobs_regions_leave_and_are_audited(site):
    new_job(site, classifies=False, regions={"tumour": ("tumour",)})
    sent = trainers_evaluation(site, scored(tumour=[*ILL, MARKED]), test=True)
    sent.summaries.presence["false_alarms_Erika"].CopyFrom(sent.summaries.presence["false_alarms"])

    left = await released(site, sent)

    metrics = ("dice_present", "false_alarms", "hd95_present", "surface_dice_present", "precision_present")
    assert set(left.summaries.presence) == {*metrics, *(f"{metric}_tumour" for metric in metrics)}
    assert site.audit.of("evaluation")[0]["presence"].keys() == set(left.summaries.presence)


@pytest.mark.parametrize("min_cases", [1, 5])
async def test_a_validation_sample_gives_no_figure_of_all_patients(site, min_cases, tmp_path):
    sample = at_the_hub(site, min_cases, is_test=False, tumour=ILL + [MARKED] * 10)
    history = History(tmp_path)
    report = pb.UpdateReport(summaries=sample.summaries.message())
    history.take(pb.Observation(site_round=pb.SiteRound(site="north", round=2, evaluated_round=1, report=report)))
    # The site has left before the validation of all its patients.
    north = SiteResult(name="north", validation_cases=100)

    found = evaluations_of(pb.ModelRef(round=1), [north], history, has_samples=True)

    assert not figures(**found["validation"])
