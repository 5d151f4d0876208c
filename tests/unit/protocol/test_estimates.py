"""Intervals against simulations with a known truth, and pooled scores against scikit-learn.

With -s the tests print the figures of bench/README.md.
"""

from dataclasses import replace

import numpy as np
import pytest
from bench.scoring import histograms
from scipy import stats
from scipy.special import expit, ndtr, softmax
from sklearn.metrics import auc, recall_score, roc_auc_score

from fedward_protocol.scores.estimates import roc
from fedward_protocol.scores.estimates.histograms import MOST_CELLS, Cell, Group, Histogram, protect
from fedward_protocol.scores.estimates.intervals import Estimate, macro_average
from fedward_protocol.scores.estimates.means import Moments, mean_interval, summarise


@pytest.fixture
def random():
    return np.random.default_rng(0)


def coverage(intervals, truth):
    share = np.mean([each.low is not None and each.low <= truth <= each.high for each in intervals])
    print(f" coverage {share:.3f}", end=" ")  # noqa: T201
    return share


@pytest.mark.parametrize("count", [3, 4, 5, 6, 7, 30, 500])
def test_symmetric_scores_get_students_interval(count):
    values = np.linspace(0.6, 0.9, count)
    found = mean_interval(summarise(values[:2]) + summarise(values[2:]))
    assert (found.low, found.high) == pytest.approx(stats.ttest_1samp(values, 0).confidence_interval(), abs=1e-4)


@pytest.mark.parametrize("right", [0, 7, 12])
def test_right_or_wrong_gets_wilsons_interval(right):
    found = mean_interval(summarise([1] * right + [0] * (12 - right)), (0, 1))
    assert (found.low, found.high) == pytest.approx(stats.binomtest(right, 12).proportion_ci(method="wilson"))


@pytest.mark.parametrize("count", [3, 10, 30])
def test_the_limits_follow_an_outlying_patient_smoothly(random, count):
    others = random.normal(0, 0.05, count - 1)
    found = [mean_interval(summarise([*others, last])) for last in np.arange(-1, 1, 0.01)]
    student = [stats.ttest_1samp([*others, last], 0).confidence_interval().high for last in (0.99, 1)]
    steps = np.diff([(each.low, each.high) for each in found], axis=0)
    assert np.abs(steps).max() < 2.5 * (student[1] - student[0])


def test_a_patient_counts_once():
    moments = summarise([1, 1, 1, 0, np.nan], "aaabc")
    assert (moments.mean, moments.patients, moments.cases) == (0.5, 2, 4)


@pytest.mark.parametrize("values", [[0.5, 0.9], [0.7] * 9])
def test_scores_that_show_no_spread_get_no_interval(values):
    assert mean_interval(summarise(values)).low is None


POPULATIONS = {
    "skewed": (lambda random, shape: random.beta(8, 1.5, shape), 8 / 9.5),
    "distance": (lambda random, shape: random.lognormal(0, 1, shape), np.exp(0.5)),
    "paired": (lambda random, shape: random.beta(18, 2, shape) - random.beta(8, 2, shape), 0.1),
    "failures": (lambda random, shape: random.beta(18, 2, shape) * (random.random(shape) > 0.05), 0.855),
}
LEAST_COVERAGE = {
    "skewed": (0.92, 0.94, 0.94),
    "distance": (0.86, 0.91, 0.93),
    "paired": (0.93, 0.93, 0.93),
    "failures": (0.75, 0.75, 0.94),
}


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize("kind", POPULATIONS)
def test_intervals_cover_the_true_mean(random, kind):
    draw, truth = POPULATIONS[kind]
    for patients, least in zip((5, 20, 100), LEAST_COVERAGE[kind], strict=True):
        samples = draw(random, (1000, patients)).tolist()
        assert least <= coverage((mean_interval(summarise(each)) for each in samples), truth) <= 0.995


@pytest.mark.extended
@pytest.mark.thorough
def test_intervals_cover_unlike_sites_with_several_cases_per_patient(random):
    def site(count, mean):
        patients = np.repeat(np.arange(count), random.integers(1, 7, count))
        own = random.beta(10 * mean, 10 * (1 - mean), count)
        return summarise(own[patients] + random.normal(0, 0.02, len(patients)), patients)

    intervals = (mean_interval(site(20, 0.9) + site(6, 0.85) + site(4, 0.8)) for _ in range(1000))
    assert 0.94 <= coverage(intervals, (18 + 5.1 + 3.2) / 30) <= 0.985


def cases(random, positives, negatives, distance=1.0, each=1):
    """Return logits with the true AUC ndtr(distance / √2), labels and patients."""
    patients = np.repeat(np.arange(positives + negatives), each)
    labels = patients < positives
    noise = 0.8 * random.normal(size=positives + negatives)[patients] + 0.6 * random.normal(size=len(patients))
    return noise + distance * labels, labels, patients


@pytest.mark.extended
@pytest.mark.thorough
@pytest.mark.parametrize(("positives", "distance", "each"), [(8, 1, 1), (50, 1, 1), (30, 3, 1), (15, 1, 6)])
def test_intervals_cover_the_true_auc_and_sensitivity(random, positives, distance, each):
    drawn = (cases(random, positives, 2 * positives, distance, each) for _ in range(300))
    sites = [protect(histograms(expit(logits - distance / 2), *rest)["1"], 5) for logits, *rest in drawn]
    assert 0.93 <= coverage((roc.auc_interval([site]) for site in sites), ndtr(distance / 2**0.5)) < 1
    assert 0.92 <= coverage((roc.share_correct([site.positive]) for site in sites), ndtr(distance / 2)) < 1


@pytest.mark.extended
@pytest.mark.thorough
def test_the_paired_auc_covers_the_true_difference(random):
    intervals = []
    for _ in range(500):
        logits, labels, patients = cases(random, 15, 25, each=3)
        worse = logits + random.normal(size=len(logits))
        intervals.append(mean_interval(roc.auc_difference(expit(logits), expit(worse), labels, patients)))
    assert intervals[-1].value == pytest.approx(roc_auc_score(labels, logits) - roc_auc_score(labels, worse))
    assert 0.93 <= coverage(intervals, ndtr(0.5**0.5) - ndtr(0.5)) <= 0.985


@pytest.mark.parametrize(
    ("scale", "min_cases", "largest"),
    [(1, 1, 0.001), (1, 5, 0.01), (1, 10, 0.02), (30, 1, 0.001), (30, 5, 0.02), (30, 10, 0.03)],
)
def test_the_pooled_auc_is_close_to_that_of_the_exact_scores(random, scale, min_cases, largest):
    errors = []
    stated = []
    for _ in range(50):
        large, small = cases(random, 20, 60), cases(random, 10, 10)
        scores = expit(scale * np.append(large[0], small[0] - 1)).astype(np.float32)
        labels = np.append(large[1], small[1])
        sites = [protect(histograms(scores[own], labels[own])["1"], min_cases) for own in (np.s_[:80], np.s_[80:])]
        errors.append(abs(roc.auc_interval(sites).value - roc_auc_score(labels, scores)))
        stated.append(roc.binning_error(sites) + 1e-12)
    covered = np.less_equal(errors, stated).mean()
    print(f" error {np.mean(errors):.4f}, at most {max(errors):.4f}, as stated {covered}", end=" ")  # noqa: T201
    assert max(errors) < largest
    assert covered >= 0.85
    assert np.mean(stated) < largest
    assert roc.auc_interval(sites[:1]).value == pytest.approx(roc_auc_score(labels[:80], scores[:80]))


@pytest.mark.parametrize("is_exclusive", [True, False])
def test_several_classes_are_pooled_although_sites_lack_some(random, is_exclusive):
    labels = np.sort(random.integers(0, 4, 300))
    columns = np.eye(4)[labels]
    scores = softmax(random.normal(size=(300, 4)) + columns, axis=1)
    given = labels if is_exclusive else columns
    sites = [histograms(scores[own], given[own]) for own in np.split(np.arange(300), [40, 200])]

    assert roc.pooled_auc(sites) == pytest.approx(roc_auc_score(labels, scores, multi_class="ovr"), abs=1e-4)
    recalls = recall_score(given, scores.argmax(1) if is_exclusive else scores > 0.5, average=None)
    for column, found in enumerate(roc.per_class(sites).values()):
        assert roc.share_correct([site.positive for site in found]).value == pytest.approx(recalls[column])
        curve = roc.roc_curve(found)
        area = auc([1 - point.specificity for point in curve], [point.sensitivity for point in curve])
        assert area == pytest.approx(roc_auc_score(columns[:, column], scores[:, column]), abs=1e-3)
        for point in curve:
            assert point.sensitivity == pytest.approx(np.mean(scores[labels == column, column] >= point.threshold))


def test_many_cases_of_few_patients_are_a_small_group(random):
    logits, labels, patients = cases(random, 6, 23, each=40)
    whole = histograms(expit(logits), labels, patients)["1"]
    released = protect(whole, 5)
    released.check()
    assert len(released.positive.cells) == 1
    assert min(cell.patients for cell in released.negative.cells) >= 5
    assert (released.negative.cases, released.negative.patients) == (920, 23)
    assert protect(whole, 7) == Histogram()


def test_the_size_of_histograms_is_bounded(random):
    found = histograms(random.random((400, 117)), random.integers(0, 2, (400, 117))).values()
    assert sum(len(each.positive.cells) + len(each.negative.cells) for each in found) <= MOST_CELLS


@pytest.mark.parametrize(
    ("scores", "labels", "remedy"),
    [
        ([-1.2, 3], [0, 1], "sigmoid or softmax"),
        ([np.nan, 1], [0, 1], "diverged"),
        ([0.2, 0.4], [1, 2], "from 0 to 1"),
        ([0.2, 0.4], [1], "one for each case"),
        ([0.2, 0.4], ["no", "yes"], "must be numbers"),
        ([0.2, 0.4], [[0, 1], [1, 0]], "shape of the scores"),
    ],
)
def test_bad_predictions_are_refused(scores, labels, remedy):
    with pytest.raises(ValueError, match=remedy):
        histograms(scores, labels)


GROUP = Group((Cell(2, 2, 10, 50),))


@pytest.mark.parametrize(
    "summary",
    [
        Moments(2, 1),
        Moments(2, 2, 4, 1, 1),
        Moments(2, 2, np.nan),
        Group((Cell(2, 2, 10, 49),)),
        replace(GROUP, correct=3),
        replace(GROUP, design_effect=np.nan),
        Histogram(GROUP, GROUP, 1.5),
    ],
)
def test_impossible_summaries_are_refused(summary):
    with pytest.raises(ValueError, match=r"sum|histogram|patients"):
        summary.check()


@pytest.mark.parametrize(
    ("classes", "are_exclusive", "margin"), [(1, True, 0.1), (2, True, 0.1), (8, True, 0.05), (8, False, 0.1)]
)
def test_the_mean_of_exclusive_classes_has_twice_the_variance_of_independent_ones(classes, are_exclusive, margin):
    found = macro_average([Estimate(0.7, 0.6, 0.8)] * classes, are_exclusive=are_exclusive)
    assert (found.low, found.high) == pytest.approx((0.7 - margin, 0.7 + margin))
