"""A segmentation's answer for each scan, from trainer to report, and what it reveals about one patient."""

from dataclasses import replace

import numpy as np
import pytest
from sklearn.metrics import recall_score, roc_auc_score
from tests.unit.node.scoring import new_job, released, trainers_evaluation

import fedward
from fedward_cli.records.metrics import means
from fedward_cli.records.scan_scores import ScanScores
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_node.gateway.limits import egress
from fedward_node.gateway.scores.evaluations import release
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.reasons import RefusedError
from fedward_protocol.scores.marked_sizes import choose_smallest_sizes
from fedward_protocol.scores.summaries import Summaries

ILL = [110, 130, 240, 260, 410, 700]
REGIONS = {"tumour": ("tumour",)}


def sent(site, ill, healthy, patients=None, smallest=None):
    """Return a trainer's test of scans with these marked sizes."""
    sizes = [*ill, *healthy]
    dice = [0.7 + scan / 997 for scan in range(len(ill))] + [0 if size else np.nan for size in healthy]
    cases = range(len(sizes))
    single = fedward.per_case({"dice": dice}, cases=cases, patients=patients or cases).single
    single = replace(single, drawn={"tumour": [scan < len(ill) for scan in cases]}, sizes={"tumour": sizes})
    thresholds = None if smallest is None else {"tumour": smallest}
    return trainers_evaluation(site, fedward.Scores(single), test=True, thresholds=thresholds)


def through_gateway(site, received, min_cases=1, limits=None):
    leaving = egress.evaluation(received, min_cases)
    release(received, leaving, site.token(min_cases=min_cases, evaluation=limits), site.plan)
    return SiteEvaluation(means(leaving.metrics), Summaries.read(leaving.summaries), may_withhold=min_cases > 1)


def at_the_hub(site, ill, healthy, min_cases=1, limits=None, **options):
    new_job(site, classifies=False, regions=REGIONS)
    return through_gateway(site, sent(site, ill, healthy, **options), min_cases, limits)


def pooled(smallest, **sites):
    scores = ScanScores("test", sites, {"tumour": smallest}).scores()
    return {each.metric: each for each in scores if not each.site}


def cohort(random, scale):
    """Return the sizes of 40 ill and 60 healthy scans, of which some and most have no mark."""
    ill = np.round(random.lognormal(5, 1, 40) * scale) * (random.random(40) > 0.1)
    healthy = np.round(random.lognormal(3, 1, 60) * scale) * (random.random(60) > 0.6)
    return ill.tolist(), healthy.tolist()


@pytest.mark.parametrize(("min_cases", "tolerance"), [(1, 1e-3), (5, 5e-3)])
async def test_the_scores_of_all_sites_are_those_of_scikit_learn(site, min_cases, tolerance):
    random = np.random.default_rng(0)
    cohorts = {"north": cohort(random, 1), "south": cohort(random, 2)}
    sites = {name: at_the_hub(site, *each, min_cases, smallest=50) for name, each in cohorts.items()}
    sizes = np.concatenate([[*ill, *healthy] for ill, healthy in cohorts.values()])
    truth = np.tile(np.arange(100) < 40, 2)

    found = pooled(50, **sites)

    assert found["scan_auc"].value == pytest.approx(roc_auc_score(truth, sizes), abs=tolerance)
    assert found["scan_auc"].low < roc_auc_score(truth, sizes) < found["scan_auc"].high
    assert found["scan_sensitivity"].value == pytest.approx(recall_score(truth, sizes >= 50))
    assert found["scan_specificity"].value == pytest.approx(recall_score(~truth, sizes < 50))


async def test_a_validation_is_counted_again_at_the_size_that_it_has_chosen(site):
    north = at_the_hub(site, [49.9, 50, 80, 300], [0, 0, 7, 49.9, 50])
    found = pooled(50, north=north)
    assert (found["scan_sensitivity"].value, found["scan_specificity"].value) == (3 / 4, 4 / 5)
    assert found["scan_sensitivity"].error_bound is None


async def test_the_curve_has_sizes_as_thresholds(site):
    (curve,) = ScanScores("test", {"north": at_the_hub(site, [20, 500], [0, 0, 0, 100])}, {}).curves()
    assert {(500, 0.5, 1), (100, 0.5, 0.75), (20, 1, 0.75), (0, 1, 0)} <= set(curve.points)


@pytest.mark.parametrize("min_cases", [1, 5])
@pytest.mark.parametrize(
    ("ill", "healthy", "expected"),
    [
        (ILL, [0] * 9 + [3, 4, 6, 7, 13], {"tumour": 50}),
        ([each / 1000 for each in ILL], [0] * 9 + [0.003, 0.004, 0.006, 0.007, 0.013], {"tumour": 0.05}),
        (ILL, [0] * 9, {"tumour": 0}),
        ([0] * 6, [0] * 9, {"tumour": 0}),
        (ILL, [], {}),
    ],
)
async def test_validation_chooses_a_size_of_the_grid(site, ill, healthy, expected, min_cases):
    north = at_the_hub(site, ill, healthy, min_cases)
    assert choose_smallest_sizes([north.summaries.marked_sizes]) == expected


async def test_a_site_of_only_healthy_patients_takes_part_under_min_cases(site):
    sites = {
        "north": at_the_hub(site, ILL, [], 5, smallest=50),
        "controls": at_the_hub(site, [], [0] * 6 + [3, 60], 5, smallest=50),
    }
    found = pooled(50, **sites)
    assert (found["scan_auc"].value, found["scan_specificity"].value) == (pytest.approx(1), 7 / 8)


@pytest.mark.parametrize(("ill", "healthy"), [(ILL[:4], [0] * 9), (ILL, [0] * 4)])
async def test_nothing_leaves_if_the_ill_or_the_healthy_are_few(site, ill, healthy):
    south = at_the_hub(site, ill, healthy, 5)
    assert not south.summaries.marked_sizes
    assert pooled(0, north=at_the_hub(site, ILL, [0] * 9), south=south)["scan_auc"].mean_without == ("south",)


async def test_the_slices_of_a_few_patients_do_not_pass_for_a_group(site):
    assert not at_the_hub(site, ILL, [0] * 6, 5, patients=[*"aabbcc", *"defghi"]).summaries.marked_sizes


@pytest.mark.parametrize("marked", [0, 1, 4, 5, 9])
async def test_the_marks_never_decide_whether_a_site_takes_part_and_each_cell_has_min_cases(site, marked):
    healthy = [3.0 * (scan + 1) * (scan < marked) for scan in range(9)]
    histogram = at_the_hub(site, ILL, healthy, 5).summaries.marked_sizes["tumour"].histogram
    assert min(cell.patients for cell in (*histogram.positive.cells, *histogram.negative.cells)) >= 5


@pytest.mark.parametrize(
    ("one", "other"),
    [
        pytest.param([0] * 9 + [0.01], [0] * 9 + [97], id="the only marked patient"),
        pytest.param([0] * 9 + [1, 90], [0] * 9 + [0.4, 0.7], id="two marked patients"),
        pytest.param([0] * 4 + [3] * 5 + [21], [0] * 4 + [3] * 5 + [49], id="one among equal sizes, within a step"),
    ],
)
async def test_min_cases_hides_the_size_of_one_patient(site, one, other):
    def leaving(healthy, min_cases):
        return at_the_hub(site, ILL, healthy, min_cases).summaries.marked_sizes

    assert leaving(one, 5) == leaving(other, 5)
    assert leaving(one, 1) != leaving(other, 1)


@pytest.mark.parametrize("smallest", [None, 5])
@pytest.mark.parametrize("is_ill", [False, True])
async def test_the_size_of_a_sites_only_mark_stays(site, is_ill, smallest):
    def leaving(size):
        groups = ([0] * 9 + [size], [0] * 9) if is_ill else ([], [0] * 9 + [size])
        return at_the_hub(site, *groups, 5, smallest=smallest).summaries.marked_sizes

    assert leaving(7) == leaving(7000) != {}


async def test_a_mark_of_unknown_size_chooses_nothing_and_the_auc_says_what_it_may_lack(site):
    sites = {"north": at_the_hub(site, ILL, [], 5), "controls": at_the_hub(site, [], [0] * 9 + [3], 5)}
    assert choose_smallest_sizes(each.summaries.marked_sizes for each in sites.values()) == {"tumour": 0}
    auc = pooled(0, **sites)["scan_auc"]
    assert (auc.value, auc.binning_error) == pytest.approx((0.9, 0.1))


@pytest.mark.parametrize("seed", range(3))
async def test_the_stand_ins_of_a_few_marks_keep_the_pooled_auc(site, seed):
    random = np.random.default_rng(seed)
    cohorts = [(cohort(random, 1)[0], [0] * 20 + random.lognormal(3.5, 1, marked).tolist()) for marked in (1, 2, 4)]
    sites = {str(number): at_the_hub(site, *each, 5, smallest=50) for number, each in enumerate(cohorts)}
    truth = [is_ill for ill, healthy in cohorts for is_ill in [True] * len(ill) + [False] * len(healthy)]
    sizes = [size for ill, healthy in cohorts for size in (*ill, *healthy)]
    assert pooled(50, **sites)["scan_auc"].value == pytest.approx(roc_auc_score(truth, sizes), abs=5e-3)


async def test_the_counts_show_that_one_unnamed_patient_was_marked_or_missed(site):
    sizes = at_the_hub(site, [0, *ILL], [0] * 9 + [11], 5).summaries.marked_sizes["tumour"]
    assert (sizes.unmarked_positive, sizes.histogram.negative.cases - sizes.unmarked_negative) == (1, 1)


@pytest.mark.parametrize("limit", [{"intervals": False}, {"max_metrics": 0}, {"max_classes": 0}])
async def test_a_policy_can_withhold_the_sizes(site, limit):
    assert not at_the_hub(site, ILL, [0] * 9, limits=EvaluationLimits(**limit)).summaries.marked_sizes


@pytest.mark.parametrize(("epsilon", "token"), [(1.0, {}), (None, {"noisy_scores": True})])
async def test_no_sizes_leave_where_only_noisy_scores_may(site, epsilon, token):
    new_job(site, classifies=False, regions=REGIONS)
    exact = sent(site, ILL, [0] * 9)
    new_job(site, epsilon, classifies=False, regions=REGIONS)

    left = await released(site, exact, **token)

    assert left.test
    assert not left.summaries.marked_sizes


async def test_no_sizes_leave_in_a_job_whose_review_has_not_listed_them(site):
    new_job(site, classifies=False, regions=REGIONS)
    site.plan = site.plan.model_copy(update={"sends_counts_and_sizes": False})
    left = await released(site, sent(site, ILL, [0] * 9))
    assert left.metrics
    assert not left.summaries.marked_sizes


async def test_only_the_jobs_regions_leave_and_are_audited(site):
    new_job(site, classifies=False, regions=REGIONS)
    test = sent(site, ILL, [0] * 9, smallest=20)
    test.summaries.marked_sizes["Erika"].CopyFrom(test.summaries.marked_sizes["tumour"])
    test.summaries.marked_sizes["tumour"].histogram.threshold = 0.123

    left = await released(site, test, min_cases=5)

    assert set(left.summaries.marked_sizes) == {"tumour"}
    assert not left.summaries.marked_sizes["tumour"].histogram.HasField("threshold")
    facts = site.audit.of("evaluation")[0]["marked_sizes"]["tumour"]
    assert (facts["smallest"], facts["unmarked"], facts["auc"]) == (20, [0, 9], 1)


async def test_a_repeated_test_at_another_size_stays_at_the_site(site):
    new_job(site, classifies=False, regions=REGIONS)
    assert (await released(site, sent(site, ILL, [0] * 9, smallest=100))).test
    assert not (await released(site, sent(site, ILL, [0] * 9, smallest=120))).test


@pytest.mark.parametrize("fields", [{"smallest": np.nan}, {"unmarked_negative": 10}, {"unmarked_positive": 1}])
async def test_impossible_sizes_are_refused(site, fields):
    new_job(site, classifies=False, regions=REGIONS)
    test = sent(site, [110] * 6, [0] * 9)
    for name, value in fields.items():
        setattr(test.summaries.marked_sizes["tumour"], name, value)
    with pytest.raises(RefusedError):
        through_gateway(site, test)
