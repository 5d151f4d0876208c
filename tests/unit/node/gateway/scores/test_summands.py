"""What the sites add to the sum of the tests, and send beside it, shows no named site's few patients."""

from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import numpy as np
import pytest
from scipy.special import softmax
from sklearn.metrics import roc_auc_score
from tests.unit.node.factories import make_plan
from tests.unit.node.scoring import grouped, trainers_evaluation
from tests.unit.protocol.job_tokens import job_token

import fedward
from fedward_node.gateway.limits import egress
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.evaluations import release
from fedward_node.gateway.scores.main_scores import main_scores
from fedward_node.gateway.scores.subgroups import ExactSubgroups
from fedward_node.gateway.scores.summands import Contribution
from fedward_protocol.datasets.patient_counts import PatientCounts
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.plan import Data, Evaluation, Model, Network, Target
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.scores.summed_test import summaries_of, terms_of_release
from fedward_protocol.splits import Split
from fedward_protocol.wire import federation_pb2 as pb

CLASSES = ("benign", "malignant", "rare")
SEX = {"sex": ("female", "male")}
LARGE = (12, 12, 12)
SMALL = (12, 12, 2)


def plan_for(data, *, subgroups=None, train_alone=None):
    changes = {
        "model": Model(task="classification" if data.targets else None, network=Network()),
        "data": data,
        "evaluation": Evaluation(subgroups=subgroups, train_alone=train_alone),
        "sends_counts_and_sizes": True,
    }
    return make_plan().model_copy(update=changes)


def classifier(classes=CLASSES, **evaluation):
    targets = (Target(name="diagnosis", classes=classes),)
    return plan_for(Data(dataset="skin", test_fraction=0.2, targets=targets), **evaluation)


def segmentation(**evaluation):
    return plan_for(
        Data(dataset="ct", test_fraction=0.2, regions={"liver": ("liver",), "cyst": ("cyst",)}), **evaluation
    )


def diagnosed(counts, skill=2.0):
    """Return the scores of a site with these numbers of patients by class. Women and men alternate."""
    labels = np.repeat(range(len(counts)), counts)
    logits = np.random.default_rng(counts).normal(size=(len(labels), len(counts))) + skill * np.eye(len(counts))[labels]
    cases = range(len(labels))
    classes = CLASSES[: len(counts)]
    scores = fedward.classification(softmax(logits, axis=1), labels, cases=cases, patients=cases, classes=classes)
    return grouped(scores, sex=[SEX["sex"][case % 2] for case in cases])


def outlined(cysts, patients=12, *, draws_liver=True):
    """Return the scores of a site whose first patients have a cyst. With None, the site draws no cysts."""
    liver = [0.8 + case / 101 for case in range(patients)]
    cyst = [0.3 + case / 53 if case < (cysts or 0) else np.nan for case in range(patients)]
    values = {"dice": np.nanmean([liver, cyst], axis=0), "dice_liver": liver, "dice_cyst": cyst}
    if not draws_liver:
        values = {"dice": cyst, "dice_cyst": cyst}
    single = fedward.per_case(values, cases=range(patients), patients=range(patients)).single
    drawn = {"liver": [True] * patients, "cyst": [None if cysts is None else case < cysts for case in range(patients)]}
    if not draws_liver:
        drawn["liver"] = [None] * patients
    return fedward.Scores(replace(single, drawn=drawn))


@pytest.fixture
def site_with(tmp_path_factory):
    def make(plan, scores, *, validation=6, limits=None, gains=None):
        folder = tmp_path_factory.mktemp("site")
        token = job_token(site=plan.sites[0], min_cases=5, required_filters=(), budget=None)
        token = token.model_copy(update={"evaluation": limits or EvaluationLimits(subgroups=("sex",))})
        allowance = Allowance.of_token(token, plan)
        received = trainers_evaluation(SimpleNamespace(folder=folder, plan=plan), scores, test=True)
        received.summaries.MergeFrom(gains or pb.Summaries())
        clear = egress.evaluation(received, token.min_cases)
        release(received, clear, token, plan)
        ExactSubgroups(folder).add(clear, received.summaries.cases, allowance, plan)
        tested = len(scores.single.cases)
        sizes = {Split.TRAINING: 40, Split.VALIDATION: validation, Split.TEST: tested}
        patients = {split: PatientCounts(patients=size) for split, size in sizes.items()}
        return SimpleNamespace(
            contribution=Contribution(received.summaries, clear.summaries, patients, allowance, plan),
            main=partial(main_scores, Summaries.read(received.summaries), tested, allowance=allowance, plan=plan),
        )

    return make


def aside_of(sites):
    return sum(site.contribution.aside(number, range(len(sites))) for number, site in enumerate(sites))


def total_of(sites):
    """Add the sites' vectors as the masks would, and read the total. The sites' names are their positions."""
    layout = sites[0].contribution.layout
    names = range(len(sites))
    summands = [sites[name].contribution.summand(name, names, aside_of(sites)) for name in names]
    return layout.decode(sum(map(layout.encode, summands)), {})


def main_of(*sites):
    """Return what each site sends beside the sum."""
    total = total_of(sites)
    total.members.extend(map(str, range(len(sites))))
    return [site.main(terms_of_release(total)) for site in sites]


def rare_by_sex(total):
    return [each.positive.patients for each in total.summaries.subgroups if each.name == "rare"]


def partial_subgroups(total):
    return {(each.value, each.sites) for each in total.withheld if each.kind == "subgroups"}


def test_subgroups_are_whole_if_no_site_has_a_small_class(site_with):
    plan = classifier(subgroups=SEX)
    scores = diagnosed(LARGE)
    total = total_of([site_with(plan, scores) for _ in range(3)])

    assert rare_by_sex(total) == [18, 18]
    assert not partial_subgroups(total)
    women = next(each for each in total.summaries.subgroups if (each.name, each.value) == ("rare", "female"))
    probabilities = np.reshape(scores.single.probabilities, (-1, 3))[::2, 2]
    assert women.auc == pytest.approx(roc_auc_score(np.arange(36)[::2] >= 24, probabilities))


def test_asking_for_subgroups_costs_no_other_figure(site_with):
    totals = [
        total_of([site_with(classifier(subgroups=subgroups), diagnosed(counts)) for counts in (LARGE, LARGE, SMALL)])
        for subgroups in (None, SEX)
    ]
    assert any(histogram.mistakes for histogram in totals[0].summaries.histograms.values())
    assert totals[0].summaries == totals[1].summaries


@pytest.mark.parametrize("nsites", [3, 4, 6])
@pytest.mark.parametrize("small", [{0}, {2}, {-1}, {0, -1}, {0, 1, -1}], ids=str)
def test_the_total_minus_the_subgroups_is_of_three_sites_at_least(site_with, nsites, small):
    small = {position % nsites for position in small}
    plan = classifier(subgroups=SEX)
    total = total_of([site_with(plan, diagnosed(SMALL if site in small else LARGE)) for site in range(nsites)])

    rare = summaries_of(total).histograms["rare"].positive.patients
    assert rare == 2 * len(small) + 12 * (nsites - len(small))
    remaining_sites = len(small) + (rare - sum(rare_by_sex(total)) - 2 * len(small)) // 12
    assert remaining_sites >= 3
    assert partial_subgroups(total) == {("female", remaining_sites), ("male", remaining_sites)}
    if nsites == 6 and not {0, 1} <= small:
        assert rare_by_sex(total)


def test_sites_without_a_class_do_not_hide_its_few_patients(site_with):
    plan = classifier(subgroups=SEX)
    total = total_of([site_with(plan, diagnosed((12, 12, rare))) for rare in (0, 0, 2, 12)])
    assert not total.summaries.subgroups


@pytest.mark.parametrize("nsites", [3, 5])
def test_missing_subgroups_do_not_show_whether_a_site_has_few_patients_or_none(site_with, nsites):
    plan = classifier(subgroups=SEX)
    large = [site_with(plan, diagnosed(LARGE))] * (nsites - 1)
    few, none = (total_of([*large, site_with(plan, diagnosed((12, 12, rare)))]) for rare in (1, 0))
    assert (few.withheld, few.summaries.subgroups) == (none.withheld, none.summaries.subgroups)


def test_a_site_that_does_not_list_the_column_makes_the_subgroups_partial(site_with):
    plan = classifier(subgroups=SEX)
    sites = [site_with(plan, diagnosed(LARGE)) for _ in range(2)]
    total = total_of([*sites, site_with(plan, diagnosed(LARGE), limits=EvaluationLimits())])
    assert rare_by_sex(total) == [12, 12]
    assert partial_subgroups(total) == {("female", 1), ("male", 1)}


@pytest.mark.parametrize(("cysts", "patients"), [((2, 0, 0), 2), ((2, 0, None), None), ((6, 6, None), 12)], ids=str)
def test_few_patients_are_added_only_if_three_sites_draw_their_region(site_with, cysts, patients):
    total = total_of([site_with(segmentation(), outlined(each)) for each in cysts])
    moments = summaries_of(total).moments
    assert (moments["dice_cyst"].patients if "dice_cyst" in moments else None) == patients
    assert moments["dice_liver"].patients == 36


def test_the_vector_has_no_trace_of_a_small_region_that_only_one_site_draws(site_with):
    sites = [site_with(segmentation(), outlined(each)) for each in (2, None, None)]
    summand = sites[0].contribution.summand(0, range(3), aside_of(sites))
    assert {figure.scope for figure in summand.numbers if figure.kind != "patients"} == {"liver"}


def test_the_total_does_not_show_whether_the_only_site_that_draws_a_region_has_few_patients_or_none(site_with):
    few, none = (total_of([site_with(segmentation(), outlined(each)) for each in (own, None, None)]) for own in (2, 0))
    assert (few.withheld, few.summaries) == (none.withheld, none.summaries)


def test_the_region_that_only_one_site_draws_does_not_show_whether_it_has_few_patients_of_another(site_with):
    others = [site_with(segmentation(), outlined(10, 30, draws_liver=False))] * 2
    few, none = (total_of([site_with(segmentation(), outlined(own, 30)), *others]) for own in (2, 0))
    assert few.withheld == none.withheld


@pytest.mark.parametrize(("rare", "is_sent"), [((8, 2, 2), False), ((9, 2, 2), True)], ids=str)
def test_no_auc_leaves_of_a_class_of_which_each_site_could_have_too_few(site_with, rare, is_sent):
    first, *_ = main_of(*(site_with(classifier(), diagnosed((12, 12, each))) for each in rare))
    assert any(score.label == "rare" for score in first) == is_sent


def test_the_region_that_only_one_site_draws_does_not_show_who_lacks_another(site_with):
    def withheld(own, other):
        others = [site_with(segmentation(), outlined(each, 30, draws_liver=False)) for each in (other, 30)]
        return {each.name for each in total_of([site_with(segmentation(), outlined(own, 30)), *others]).withheld}

    assert ("dice_liver" in withheld(29, 30)) == ("dice_liver" in withheld(30, 29))


def test_a_segmentations_subgroups_do_not_show_which_site_has_a_rare_region(site_with):
    plan = segmentation(subgroups=SEX)
    sites = [site_with(plan, grouped(outlined(each, 20), sex=SEX["sex"] * 10)) for each in (20, 20, 20, 20, 2)]
    assert total_of([sites[0]] * 5).summaries.subgroups
    assert not total_of(sites).summaries.subgroups


def test_no_dice_leaves_after_a_lost_sum(site_with):
    assert not site_with(segmentation(), outlined(10, 30)).main(pb.TestTerms())


def test_gains_are_added_by_all_sites_or_by_none(site_with):
    plan = segmentation(train_alone=True)
    gains = pb.Summaries(
        gains={"dice_liver": pb.Moments(patients=12, cases=12, sum=-1.5, squares=1)},
        small_gains={"dice_cyst": pb.Moments(patients=2, cases=2, sum=0.25, squares=1)},
    )
    sites = [site_with(plan, outlined(2), gains=gains) for _ in range(3)]
    assert {name: each.sum for name, each in total_of(sites).summaries.gains.items()} == {
        "dice_liver": -4.5,
        "dice_cyst": 0.75,
    }
    sites[0] = site_with(plan, outlined(2), gains=gains, limits=EvaluationLimits(train_alone=False))
    assert not total_of(sites).summaries.gains


@pytest.mark.parametrize(
    ("validation", "expected"),
    [(0, {"training": 120, "validation": 12, "test": 108}), (3, {"test": 108})],
)
def test_the_splits_have_totals_unless_they_would_show_a_small_validation(site_with, validation, expected):
    total = total_of([site_with(classifier(), diagnosed(LARGE), validation=size) for size in (6, 6, validation)])
    assert {split: counts.patients for split, counts in total.patients.items()} == expected


def test_a_main_score_is_the_rounded_auc(site_with):
    scores = diagnosed(SMALL)
    probabilities = np.reshape(scores.single.probabilities, (-1, 3))
    labels = np.repeat(range(3), SMALL)
    expected = {CLASSES[each]: round(roc_auc_score(labels == each, probabilities[:, each]), 2) for each in (0, 1)}
    assert {score.label: score.value for score in main_of(site_with(classifier(), scores))[0]} == expected


@pytest.mark.parametrize("patients", [12, 15, 20, 31])
def test_main_scores_leave_five_counts_of_a_class_possible(site_with, patients):
    """A perfect model is the worst case, because its interval follows from the counts alone."""
    plan = classifier(CLASSES[:2])
    counts_by_message = {}
    for ill in range(patients + 1):
        main = main_of(site_with(plan, diagnosed((patients - ill, ill), skill=20)))
        counts_by_message.setdefault(str(main), []).append(ill)
    assert min(map(len, counts_by_message.values())) >= 5


@pytest.mark.parametrize("cysts", [1, 4])
def test_main_scores_do_not_show_whether_a_region_has_few_patients_or_none(site_with, cysts):
    few, none = (main_of(*[site_with(segmentation(), outlined(each))] * 3)[0] for each in (cysts, 0))
    assert [(score.label, score.value) for score in few] == [("liver", 0.85)]
    assert few == none


def test_each_rounded_auc_of_a_small_test_is_possible_with_five_positive_patients(site_with):
    plan = classifier(CLASSES[:2])
    sites = [site_with(plan, diagnosed((8, 7), skill)) for skill in np.linspace(0, 2, 8)]
    ordered_pairs = np.array([main[0].value * 5 * 10 for main in main_of(*sites)])
    assert len(set(ordered_pairs)) > 3
    assert ordered_pairs == pytest.approx(ordered_pairs.round())


@pytest.mark.parametrize(
    ("cysts_and_patients", "sending"),
    [
        ([(5, 5), (5, 5), (6, 6)], [True, True, True]),
        ([(5, 5), (5, 5), (3, 5)], [False, False, False]),
        ([(20, 20), (20, 20), (3, 15)], [True, True, False]),
        ([(14, 20), (14, 20), (15, 15)], [True, True, False]),
        ([(19, 20), (20, 20), (5, 15), (None, 20)], [True, True, False, False]),
        ([(8, 15), (2, 15), (2, 15)], [False, False, False]),
        ([(5, 5), (20, 20), (5, 7)], [False, True, True]),
        ([(5, 5), (8, 20), (2, 20)], [False, True, False]),
    ],
    ids=str,
)
def test_own_dice_scores_do_not_show_where_the_totals_few_patients_are(site_with, cysts_and_patients, sending):
    sent = main_of(*(site_with(segmentation(), outlined(*each)) for each in cysts_and_patients))
    assert [any(score.label == "cyst" for score in own) for own in sent] == sending
