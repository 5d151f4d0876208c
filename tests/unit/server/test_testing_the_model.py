"""Selecting a model by AUC, and the test that follows."""

import pytest
from bench.scoring import histograms
from tests.unit.server.metrics.simulated_job import SimulatedJob, update_arrived

from fedward_protocol.label_check.evidence import Estimate, Evidence
from fedward_protocol.plan import Data, Evaluation, Model, Target
from fedward_protocol.reasons import Reason
from fedward_protocol.scores.estimates.means import summarise
from fedward_protocol.scores.marked_sizes import summarise_sizes
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.decide import Wait, decide
from fedward_server.messages import instruction_for

GIVEN = "ab" * 32
"""Weights of `model.initial`, whose score in round 0 counts."""


def test_the_auc_is_that_of_all_cases_together():
    job = SimulatedJob(rounds=0, metric="auc").start()
    for site, scores in (("east", [0.1, 0.2]), ("north", [0.8, 0.9])):
        summaries = Summaries(histograms=histograms(scores, [0, 1])).message().SerializeToString()
        perfect = {"auc": events.Mean(sum=2, count=2)}
        job.record(events.SiteEvaluated, site=site, round=0, metrics=perfect, seconds=0, summaries=summaries)
    job.record(events.JobCompleted, missing=())
    assert (job.state.scores, job.state.best_score) == ({"auc": 0.75}, 0.75)


@pytest.mark.parametrize(
    ("name", "suffix"), [("auc", "_mean_of_sites"), ("valAUROC", "_mean_of_sites"), ("glaucoma", "")]
)
def test_a_mean_of_aucs_keeps_its_name_and_is_marked(name, suffix):
    job = SimulatedJob(metric=name, initial=GIVEN).start()
    job.submit("east", {name: (1, 1)})
    job.submit("north", {name: (0.5, 1)})
    job.close()
    assert job.state.scores == {name: 0.75, name + suffix: 0.75}
    assert job.sample("best_score", metric=name) == job.sample("metric", metric=name) == 0.75


def selected(**changes):
    """Return a job of three rounds whose first was the best."""
    job = SimulatedJob()
    job.plan = job.plan.model_copy(update={"data": Data(dataset="data", test_fraction=0.2), **changes})
    job.restart()
    job.start()
    for dice in (0.1, 0.9, 0.5):
        for site in job.plan.training_sites:
            job.submit(site, {"dice": (dice, 1)})
        job.close()
    job.now += 1000
    job.take(decide(job.state, {}, job.now).event)
    return job


def test_the_best_model_is_tested_with_its_own_local_layers_and_once_over_all_attempts():
    job = selected(model=Model(local=("head.*",)))
    job.record(events.SiteTested, site="east", round=3, evaluation=b"")
    job.record(events.AttemptStarted, attempt=2, plan=job.plan.digest())
    asked = instruction_for(job.state, "north").evaluate
    assert (asked.test, asked.model.round, asked.contributed_round) == (True, 1, 1)
    assert instruction_for(job.state, "east").HasField("wait")


def test_the_test_is_asked_for_at_the_final_models_thresholds():
    target = Target(name="diagnosis", classes=("benign", "malignant"), threshold=0.3)
    job = selected(data=Data(dataset="data", test_fraction=0.2, targets=(target,)))
    assert instruction_for(job.state, "north").evaluate.thresholds == {"malignant": 0.3}


@pytest.mark.parametrize(("given", "expected"), [(None, 20), ({"cyst": 3}, 3)])
def test_a_segmentation_is_tested_at_the_smallest_size_that_its_validation_has_chosen(given, expected):
    data = Data(dataset="data", test_fraction=0.2, regions={"cyst": ("cyst",)}, smallest_sizes=given)
    job = SimulatedJob(rounds=1)
    job.plan = job.plan.model_copy(update={"data": data})
    job.restart()
    job.start()
    job.take(update_arrived("north", {}))
    job.close()
    sizes = summarise_sizes({"cyst": [0, 12, 30]}, {"cyst": [False, False, True]}, "abc", {})
    summaries = Summaries(marked_sizes=sizes).message().SerializeToString()
    metrics = {"dice": events.Mean(sum=0.5, count=1)}
    job.record(events.SiteEvaluated, site="north", round=1, seconds=0, metrics=metrics, summaries=summaries)
    job.record(events.ModelSelected, missing=())
    assert instruction_for(job.state, "north").evaluate.thresholds == {"cyst": expected}


@pytest.mark.parametrize("fallback", [None, 1])
def test_a_target_gets_its_threshold_although_another_one_withholds_the_jobs_metric(fallback):
    target = Target(name="diagnosis", classes=("benign", "malignant"))
    job = SimulatedJob(sites=("north",), rounds=2, metric="log_loss")
    job.plan = job.plan.model_copy(update={"data": Data(dataset="data", test_fraction=0.2, targets=(target,))})
    job.restart()
    job.start()
    first, last = (
        Summaries(histograms=histograms(scores, [0, 1])).message().SerializeToString()
        for scores in ([0.1, 0.2], [0.3, 0.4])
    )
    job.submit("north")
    job.close(is_fallback=fallback == 1)
    arrived = update_arrived("north", round=2)
    job.take(arrived.model_copy(update={"report": arrived.report.model_copy(update={"summaries": first})}))
    job.close()
    job.record(events.SiteEvaluated, site="north", round=2, seconds=0, metrics={}, summaries=last)
    job.record(events.ModelSelected, missing=())

    (threshold,) = instruction_for(job.state, "north").evaluate.thresholds.values()
    assert threshold == pytest.approx(0.15 if fallback else 0.35, abs=0.05)


def test_an_absent_external_site_delays_the_end_only_until_the_deadline():
    job = selected(evaluation=Evaluation(metric="dice", external_sites=("east",), train_alone=True))
    opened = job.now
    assert decide(job.state, {"east": 0}, opened + 300) == Wait(opened + 6 * 110)
    job.record(events.SiteTested, site="north", round=3, evaluation=b"")
    assert decide(job.state, {"east": 0}, job.now) == Wait(opened + 110)
    assert decide(job.state, {"east": 0}, opened + 110).event == events.JobCompleted(at=opened + 110, missing=("east",))


def scored(dice, agreement):
    """Return the summaries of 20 held-out patients, with a check of the labels of all patients."""
    checked = Evidence(is_complete=True, agreement=Estimate(agreement, 0.01))
    return Summaries({"dice": summarise([dice - 0.05, dice + 0.05] * 10)}, label_check=checked).message()


@pytest.mark.parametrize(("validation", "code"), [(0.55, "NoCommonFault"), (0.85, "DisagreementUnexplained")])
def test_an_external_site_is_judged_by_the_validation_of_the_final_model(validation, code):
    job = SimulatedJob(rounds=1, external=("east",), initial=GIVEN).start()
    update = update_arrived("north", {"dice": events.Mean(sum=validation, count=1)})
    report = update.report.model_copy(update={"summaries": scored(validation, 0.9).SerializeToString()})
    job.take(update.model_copy(update={"report": report}))
    job.close()
    worse = {"metrics": {"dice": events.Mean(sum=0.1, count=1)}, "summaries": scored(0.1, 0.9).SerializeToString()}
    job.record(events.SiteEvaluated, site="north", round=1, seconds=0, **worse)
    job.record(events.ModelSelected, missing=())
    test = pb.Evaluation(test=True, summaries=scored(0.52, 0.49))
    job.record(events.SiteTested, site="east", round=1, evaluation=test.SerializeToString())
    verdict = job.state.label_verdicts["east"]
    assert verdict.code == code
    assert "Dice 0.52" in verdict.statement
    assert "0.90" not in verdict.statement


def test_scores_with_and_without_a_site_that_has_lost_a_patient_are_not_compared():
    job = SimulatedJob().start()
    for east, north in (({"dice": (1, 1)}, 0.4), ({WITHHELD: (0, 0)}, 0.6), ({WITHHELD: (0, 0)}, 0.5)):
        job.submit("east", east)
        job.submit("north", {"dice": (north, 1)})
        job.close()
    assert (job.state.best.round, job.state.best_score) == (1, 0.6)


@pytest.mark.parametrize(
    ("revisions", "best"), [((0, 0, 0), 0), ((1, 1, 1), 0), ((0, 1, 1), 1), ((0, 1, 2), 2), ((1, 1, 0), 2)]
)
def test_scores_of_changed_validation_cases_are_not_compared(revisions, best):
    job = SimulatedJob(initial=GIVEN).start()
    for revision, dice in zip(revisions, (0.9, 0.6, 0.5), strict=True):
        update = update_arrived("north", {"dice": events.Mean(sum=dice, count=1)}, round=job.state.round)
        summaries = Summaries(validation_revision=revision).message().SerializeToString()
        job.take(update.model_copy(update={"report": update.report.model_copy(update={"summaries": summaries})}))
        job.submit("east", {"dice": (dice, 1)})
        job.close()
    assert job.state.best.round == best


def test_a_sites_deadline_for_the_test_counts_from_its_last_progress():
    job = selected()
    late = job.now + 5000
    job.record(events.SiteTested, site="north", round=3, evaluation=b"")
    advanced = {"east": late, "north": late + 100}
    assert decide(job.state, {}, late, advanced=advanced) == Wait(late + 110)
    assert decide(job.state, {}, late + 110, advanced=advanced).event.missing == ("east",)


@pytest.mark.parametrize("rounds", [0, 1])
def test_the_final_evaluation_waits_for_a_site_that_advances(rounds):
    job = SimulatedJob(rounds=rounds).start()
    if rounds:
        job.submit("north", {"dice": (0.5, 1)})
        job.close()
    job.record(events.SiteEvaluated, site="north", round=rounds, metrics={}, seconds=0)
    late = job.now + 5000
    advanced = {"east": late, "north": late + 100}
    assert decide(job.state, {}, late, advanced=advanced) == Wait(late + 110)
    assert decide(job.state, {}, late + 110, advanced=advanced).event.missing == ("east",)


def test_only_a_reopened_job_asks_for_its_missing_test_and_even_after_its_time_limit():
    job = selected(active_deadline_s=5000)
    job.record(events.SiteTested, site="north", round=3, evaluation=b"")
    job.record(events.JobCompleted, missing=("east",))
    job.now += 10_000
    job.record(events.AttemptStarted, attempt=2, plan=job.plan.digest())
    final = instruction_for(job.state, "east").finish.model
    job.record(events.TestReopened)
    assert instruction_for(job.state, "east").evaluate.model == final
    assert (final.round, job.state.untested_sites) == (1, ("east",))
    assert decide(job.state, {}, job.now) == Wait(job.now + 1800)


def only_testing():
    """Return a job with two external sites and a quorum of one, which has asked for their tests."""
    job = SimulatedJob(rounds=0, external=("east", "north"))
    assert job.state.awaits("east")
    job.start()
    job.take(decide(job.state, {}, job.now).event)
    assert instruction_for(job.state, "east").evaluate.test
    return job


@pytest.mark.parametrize("waits_for_repair", [False, True])
@pytest.mark.parametrize(("cases", "ending"), [(5, events.JobCompleted), (0, events.JobFailed)])
def test_a_job_with_only_external_sites_completes_only_with_a_score(cases, ending, waits_for_repair):
    job = only_testing()
    test = pb.Evaluation(test=True, metrics={"dice": pb.MeanMetric(sum=0, count=cases)})
    job.record(events.SiteTested, site="east", round=0, evaluation=test.SerializeToString())
    assert isinstance(decide(job.state, {}, job.now), Wait)
    job.record(events.SiteTested, site="north", round=0, evaluation=b"")
    assert isinstance(decide(job.state, {}, job.now, waits_for_repair=waits_for_repair).event, ending)


def test_a_job_with_only_external_sites_needs_a_quorum_of_tests():
    job = only_testing()
    assert decide(job.state, {}, job.now + 10_000) == Wait(None)
    for site in job.plan.sites:
        job.record(events.SiteFailed, site=site, reason=Reason.MODALITY_MISSING, message="")
    assert decide(job.state, {}, job.now).event.reason is Reason.QUORUM_LOST
    assert decide(job.state, {}, job.now, waits_for_repair=True) == Wait(None)
