"""The best model is chosen among scores of the same samples, and then validated on all patients."""

import pytest
from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward_protocol.plan import Evaluation, Model, Network
from fedward_server import events
from fedward_server.decide import decide
from fedward_server.messages import instruction_for, job_status


def trained(*scores):
    job = SimulatedJob()
    changes = {
        "model": Model(network=Network(), local=("head.*",)),
        "evaluation": Evaluation(metric="dice", sample_fraction=0.1),
    }
    job.plan = job.plan.model_copy(update=changes)
    job.restart()
    job.start()
    for dice in scores:
        for site in job.plan.sites:
            assert instruction_for(job.state, site).train.evaluate == (dice is not None)
            job.submit(site, dice and {"dice": (dice, 1)})
        job.close()
    return job


def validate(job, dice, sites=("east", "north")):
    for site in sites:
        job.record(
            events.SiteEvaluated, site=site, round=3, metrics={"dice": events.Mean(sum=dice, count=1)}, seconds=0
        )
    job.now += 1000
    job.take(decide(job.state, {}, job.now).event)
    return job_status(job.state, job.connections, job.now)


@pytest.mark.parametrize(("last", "of_all", "best"), [(0.7, 0.1, 1), (0.7, 0.99, 1), (0.9, 0.1, 3)])
def test_the_score_of_all_patients_is_reported_but_chooses_nothing(last, of_all, best):
    job = trained(None, 0.8, 0.6)
    assert instruction_for(job.state, "east").evaluate.sample
    assert validate(job, last).is_sample
    job.record(events.AttemptStarted, attempt=2, plan=job.plan.digest())
    job.restart()

    asked = instruction_for(job.state, "east").evaluate
    assert (asked.model.round, asked.contributed_round, asked.sample, asked.test) == (best, best, False, False)
    status = validate(job, of_all)
    assert (status.state, status.best.round, status.evaluated_round) == ("Completed", best, best)
    assert (status.best_score, status.metrics["dice"], status.is_sample) == (of_all, of_all, False)
    assert job.state.best_parts == {"east": best, "north": best}


def test_a_sample_does_not_stand_in_for_a_missing_validation():
    job = trained(None, 0.8, 0.6)
    validate(job, 0.7)
    status = validate(job, 0.5, sites=["north"])
    assert [list(site.metrics) for site in status.sites] == [[], ["dice"]]


def test_the_best_model_is_still_validated_on_all_after_budgets_are_spent():
    job = trained(None, 0.8)
    job.record(events.BudgetsSpent, sites=("east",))
    asked = instruction_for(job.state, "north").evaluate
    assert (asked.model.round, asked.sample) == (1, False)
