"""What leaves of per-patient sums, histograms and tests."""

import numpy as np
import pytest
from bench.scoring import histograms
from tests.unit.node.factories import SITE, refusal_of
from tests.unit.node.gateway.scores.evaluation_calls import answer, as_sent, leaving

from fedward_protocol.classifier import scored_classes
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.plan import Data, Evaluation, Target
from fedward_protocol.reasons import Reason
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.estimates.means import Moments, summarise
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

SIX = summarise([0, 1, 0, 1, 0, 1])
BINARY = histograms(np.linspace(0.1, 0.9, 24), np.arange(24) % 2)


@pytest.fixture
async def study(site):
    evaluation = Evaluation(metric="dice", train_alone=True)
    site.plan = site.plan.model_copy(
        update={"data": Data(dataset="brats", test_fraction=0.2), "evaluation": evaluation}
    )
    return site


async def test_sums_need_enough_patients_however_many_cases_they_have(study):
    moments = {"dice": summarise([1, 1, 0, 0, 0, 1], "aabcde"), "hd95": summarise([0.5] * 6, "aaabbb")}
    left = await leaving(study, Summaries(moments, gains=moments), min_cases=5)
    assert set(left.summaries.moments) == set(left.summaries.gains) == set(left.metrics) - {"auc"} == {"dice"}
    assert left.metrics["dice"].sum / 6 == pytest.approx(2 / 5)  # 3 - 2 would be patient a's score
    (record,) = study.audit.of("evaluation")
    assert (record["split"], record["moments"]) == ("test", {"dice": [5, 6, 2, 2, 2]})


async def test_small_cells_of_an_update_are_merged_and_recorded(connected_site, hub, make_update):
    update = make_update()
    update.header.samples = 50
    update.header.report.summaries.CopyFrom(Summaries(histograms=BINARY).message())
    await connected_site.submit(update, min_cases=5)
    assert [cell.patients for cell in hub.headers[0].report.summaries.histograms["1"].positive.cells] == [5, 7]
    (record,) = connected_site.audit.of("update")
    assert [cell[1] for cell in record["histograms"]["1"]["positive"]["cells"]] == [5, 7]


async def test_a_rare_class_does_not_follow_from_the_other_classes(study):
    labels = [0] * 20 + [1] * 8 + [2]
    given = histograms(np.random.default_rng(0).dirichlet([1, 1, 1], len(labels)), labels)
    left = await leaving(study, Summaries(histograms=given), min_cases=5)
    assert [each == Histogram() for each in Summaries.read(left.summaries).histograms.values()] == [False, True, True]
    assert not left.metrics


async def test_a_rare_class_does_not_follow_from_the_other_classes_beside_a_second_target(study):
    targets = (Target(name="type", classes=("a", "b", "c")), Target(name="side", classes=("left", "right")))
    data = study.plan.data.model_copy(update={"targets": targets})
    study.plan = study.plan.model_copy(update={"data": data})
    labels = np.column_stack([np.eye(3)[[0] * 20 + [1] * 8 + [2]], np.arange(29) % 2])
    names = [each.key for each in scored_classes(targets)]
    given = histograms(np.random.default_rng(0).random(labels.shape), labels, classes=names)

    left = Summaries.read((await leaving(study, Summaries(histograms=given), min_cases=5)).summaries)

    assert [left.histograms[name] == Histogram() for name in names] == [False, True, True, False]


@pytest.mark.parametrize(("ill", "names"), [(1, set()), (10, {"accuracy", "log_loss"})])
async def test_the_size_of_a_withheld_class_does_not_leave_as_an_accuracy(connected_site, hub, make_update, ill, names):
    labels = np.arange(30) < ill  # the model calls everybody healthy
    values = {"accuracy": 1.0 - labels, "log_loss": -np.log(np.where(labels, 0.1, 0.9))}
    report = (update := make_update()).header.report
    update.header.samples = 50
    report.ClearField("metrics")
    for name, each in values.items():
        report.metrics[name].CopyFrom(pb.MeanMetric(sum=each.sum(), count=30))
    moments = {name: summarise(each) for name, each in values.items()}
    report.summaries.CopyFrom(as_sent(Summaries(moments, histograms(np.full(30, 0.1), labels))))
    await connected_site.submit(update, min_cases=10)
    left = hub.headers[0].report
    assert set(left.metrics) == set(left.summaries.moments) == names


BRATS = {"dice": 20, "dice_wt": 20, "dice_tc": 20, "dice_et": 20, "hd95": 20, "hd95_wt": 20, "hd95_et": 20}


@pytest.mark.parametrize(
    ("counts", "metric", "names"),
    [
        ({"dice": 20, "dice_a": 20, "dice_b": 9, "dice_c": 2}, "dice", {"dice", "dice_a"}),
        # Two jobs with different metrics would otherwise release both, and their difference is dice_b.
        ({"dice": 20, "dice_a": 20, "dice_b": 2}, "dice", {"dice"}),
        ({"dice": 20, "dice_a": 20, "dice_b": 2}, "dice_a", {"dice"}),
        ({"dice": 20, "dice_a": 20, "dice_b": 9}, "dice", {"dice", "dice_a", "dice_b"}),
        ({"dice": 20, "too_large": 19}, "dice", {"dice"}),
        # A mean of 5 / 18 shows its count, and a half shows that a patient has the rare region too.
        ({"dice": 20, "too_large": 18, "too_many_pieces": 18}, "dice", {"dice"}),
        ({"dice": 20, "dice_a": 20, "dice_b": 2, "too_large": 20}, "dice", {"dice"}),
        ({"dice": 20, "too_large": 10}, "dice", {"dice", "too_large"}),
        (BRATS | {"dice_et_present": 2}, "dice", {"dice", "dice_wt", "hd95"}),
        (BRATS | {"dice_et_present": 19}, "dice", set(BRATS)),
        (BRATS | {"dice_et_present": 10}, "dice", {*BRATS, "dice_et_present"}),
    ],
)
async def test_a_rare_region_does_not_follow_from_the_other_scores(site, counts, metric, names):
    site.plan = site.plan.model_copy(update={"evaluation": Evaluation(metric=metric)})
    means = {name: pb.MeanMetric(sum=count / 2, count=count) for name, count in counts.items()}
    moments = {name: summarise([0.5] * count) for name, count in counts.items()}
    left = await leaving(site, Summaries(moments), asked=False, test=False, means=means, min_cases=5)
    assert set(left.metrics) == set(left.summaries.moments) == names


@pytest.mark.parametrize("metric", ["dice", "dice_a", "hd95"])
async def test_the_jobs_metric_does_not_decide_which_score_hides_a_count(site, metric):
    site.plan = site.plan.model_copy(update={"evaluation": Evaluation(metric=metric)})
    counts = {"dice": 20, "dice_a": 20, "dice_b": 19, "hd95": 20, "hd95_a": 20, "hd95_b": 19}
    means = {name: pb.MeanMetric(sum=count / 2, count=count) for name, count in counts.items()}
    moments = {name: summarise([0.5] * count) for name, count in counts.items()}
    left = await leaving(site, Summaries(moments), asked=False, test=False, means=means, min_cases=5)
    assert counts.keys() - left.metrics.keys() == {"dice_a", "hd95"}


async def test_a_policy_caps_metrics_and_withholds_summaries(study):
    limits = EvaluationLimits(max_metrics=1, max_classes=0, intervals=False, train_alone=False)
    left = await leaving(study, Summaries({"dice": SIX}, BINARY, {"dice": SIX}), evaluation=limits)
    assert (list(left.metrics), left.HasField("summaries")) == (["dice"], False)


@pytest.mark.parametrize(
    "summaries",
    [
        Summaries({"other": SIX}),
        Summaries({"dice": Moments(6, 6, float("nan"))}),
        Summaries(histograms={"Ann Smith": BINARY["1"]}),
        Summaries(histograms={str(number): Histogram() for number in range(257)}),
    ],
)
async def test_invalid_summaries_are_not_sent(study, hub, summaries):
    assert await refusal_of((await answer(study, summaries)).read()) is Reason.BAD_METRICS
    assert hub.received.empty()


async def test_only_one_model_is_tested_even_after_a_restart(study):
    assert await leaving(study, Summaries())
    await study.restart()
    assert await leaving(study, Summaries(), digest=bytes(range(32))) is None
    assert await leaving(study, Summaries())


@pytest.mark.parametrize("asked", [True, False])
async def test_an_answer_of_the_other_split_is_dropped(study, asked):
    assert await leaving(study, Summaries(), asked=asked, test=not asked) is None


async def test_an_external_site_releases_neither_validation_nor_updates(site, hub, make_update):
    site.plan = site.plan.model_copy(update={"evaluation": Evaluation(external_sites=(SITE,))})
    assert await leaving(site, Summaries(), asked=False, test=False) is None
    assert (await site.submit(make_update())).refusal.reason == Reason.PLAN_MISMATCH
    assert hub.headers == []


@pytest.mark.parametrize("test", [True, False])
async def test_no_mean_of_one_patient_leaves_however_many_cases_it_has(study, test):
    moments = {"dice": summarise([1, 1, 0, 0, 0, 1], "aaaaaa")}
    left = await leaving(study, Summaries(moments), asked=test, test=test, min_cases=5)
    assert (dict(left.metrics), left.HasField("summaries")) == ({}, False)


@pytest.mark.parametrize(("present", "count", "has_sums"), [(19, 20, False), (16, 20, False), (15, 15, True)])
async def test_a_count_does_not_reveal_the_few_patients_who_lack_a_label(
    connected_site, hub, make_update, present, count, has_sums
):
    report = (update := make_update()).header.report
    report.metrics["dice"].CopyFrom(pb.MeanMetric(sum=10, count=20))
    report.metrics["dice_tumour"].CopyFrom(pb.MeanMetric(sum=0.75 * present, count=present))
    moments = {"dice": summarise([0.5] * 20), "dice_tumour": summarise([0.75] * present)}
    report.summaries.CopyFrom(as_sent(Summaries(moments)))
    await connected_site.submit(update, min_cases=5)
    left = hub.headers[0].report
    assert left.metrics["dice_tumour"] == pb.MeanMetric(sum=0.75 * count, count=count)
    assert ("dice_tumour" in left.summaries.moments) == has_sums


async def test_a_padded_count_does_not_follow_from_the_mean_of_all_regions(site):
    site.plan = site.plan.model_copy(update={"evaluation": Evaluation(metric="dice")})
    patients = [0, 0, 0, *range(1, 20)]
    values = dict.fromkeys(("dice", "dice_organ", "hd95", "hd95_organ"), [1.0] * 22)
    values |= dict.fromkeys(("dice_tumour", "hd95_tumour"), [1.0] * 3 + [0.0] * 17)
    means = {name: pb.MeanMetric(sum=sum(each), count=len(each)) for name, each in values.items()}
    moments = {name: summarise(each, patients[: len(each)]) for name, each in values.items()}
    left = await leaving(site, Summaries(moments), asked=False, test=False, means=means, min_cases=5)
    assert set(left.metrics) == {"dice", "dice_tumour", "hd95_organ", "hd95_tumour"}
    assert left.metrics["dice_tumour"].sum / 22 == pytest.approx(1 / 18)  # by patient, and not 3 of 20 cases
