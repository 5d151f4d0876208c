"""The best model's main figures, for what the dashboards' tests do not cover."""

import math

import pytest
from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward_protocol.scores.estimates.means import summarise
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events

WITHHELD = {"": math.nan}


def clear_test(*dice, has_moments=True):
    summaries = Summaries(moments={"dice": summarise(dice)} if has_moments else {})
    return pb.Evaluation(metrics={"dice": pb.MeanMetric(sum=sum(dice), count=len(dice))}, summaries=summaries.message())


def completed(total=None, too_small=(), **tests):
    job = SimulatedJob(sites=("east", "north", "south", "west"), external=("west",))
    job.plan = job.plan.model_copy(update={"data": job.plan.data.model_copy(update={"test_fraction": 0.2})})
    job.restart()
    for site in too_small:
        cases = events.Cases(training=0, validation=0, skipped=0, traits=("TestTooSmall",))
        job.record(events.SiteJoined, site=site, cases=cases, software="")
    job.record(events.ModelSelected, missing=())
    if total:
        job.record(events.TestSumEnded, released=(), total=total.SerializeToString())
    for site, test in tests.items():
        job.record(events.SiteTested, site=site, round=0, evaluation=test.SerializeToString())
    job.record(events.JobCompleted, missing=())
    job.restart()
    return job


def shown(job, split):
    samples = job.families()["fedward_aggregator_headline"].samples
    return {sample.labels["name"]: sample.value for sample in samples if sample.labels["split"] == split}


@pytest.mark.parametrize(
    ("south", "expected"),
    [
        ({"south": clear_test(0.3)}, {"Dice": 0.6}),
        ({"south": clear_test(0.3, has_moments=False)}, {"Dice, mean of sites": 0.5}),
        ({}, {"Dice at 2 of 3 sites": 0.7}),
        ({"south": pb.Evaluation()}, WITHHELD),
        ({"south": pb.Evaluation(is_summed=True)}, WITHHELD),
    ],
    ids=["all", "no moments", "absent", "withheld", "summed without a total"],
)
def test_the_pooled_test_names_what_it_covers_and_leaves_out_no_site_that_withholds(south, expected):
    job = completed(east=clear_test(0.8, 1.0), north=clear_test(0.3), west=clear_test(0.1), **south)
    assert shown(job, "test") == pytest.approx(expected, nan_ok=True)
    assert shown(job, "external") == {"Dice": pytest.approx(0.1)}


def test_a_late_site_is_added_to_the_total_of_the_others():
    total = pb.TestTotal(members=["east", "north"], summaries=clear_test(0.8, 1.0, 0.3).summaries)
    job = completed(total, east=pb.Evaluation(is_summed=True), south=clear_test(0.3))
    assert shown(job, "test") == {"Dice": pytest.approx(0.6)}


@pytest.mark.parametrize(("too_small", "expected"), [(["south"], {"Dice at 2 of 3 sites": 0.7}), ([], WITHHELD)])
def test_a_total_stays_beside_an_empty_test_only_if_that_is_too_small(too_small, expected):
    total = pb.TestTotal(members=["east", "north"], summaries=clear_test(0.8, 1.0, 0.3).summaries)
    job = completed(total, too_small, east=pb.Evaluation(is_summed=True), south=pb.Evaluation())
    assert shown(job, "test") == pytest.approx(expected, nan_ok=True)


def test_the_best_score_names_the_share_of_the_sites_that_released_it():
    job = SimulatedJob(metric="log_loss").start()
    for _ in range(2):
        job.submit("east", {"log_loss": (4.0, 10)})
        job.submit("north")
        job.close()
    assert shown(job, "validation") == {"log loss at 1 of 2 sites": 0.4}
