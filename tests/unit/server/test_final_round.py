"""A plan can keep its last model whatever the scores are, and no job ends with an untrained one."""

import pytest
from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward_protocol.plan import Training
from fedward_server import events
from fedward_server.transitions import replay


def journal_of(scores):
    """Return a finished job whose site has given these scores to the models from round 0 on; None is no score."""
    job = SimulatedJob(sites=("east",), rounds=len(scores) - 1, metric="auc").start()
    metrics = [{} if score is None else {"auc": events.Mean(sum=score, count=1)} for score in scores]
    for means in metrics[:-1]:
        job.submit("east", {name: (mean.sum, 1) for name, mean in means.items()})
        job.close()
    job.record(events.SiteEvaluated, site="east", round=job.state.round, metrics=metrics[-1], seconds=0)
    job.record(events.JobCompleted, missing=())
    return job


def final_round(job, history=None, **changes):
    plan = job.plan.model_copy(update=changes)
    first, *others = history or job.history
    return replay(plan, [first.model_copy(update={"plan": plan.digest()}), *others]).best.round


@pytest.mark.parametrize("last", [0.6, None])
def test_the_plan_decides_between_the_best_and_the_last_model(last):
    job = journal_of([0.5, 0.9, 0.7, last])
    assert final_round(job) == 1
    assert final_round(job, keeps_last_model=True) == 3


def test_the_last_model_is_also_final_after_budgets_are_spent():
    job = SimulatedJob(sites=("east",), rounds=9, metric="auc").start()
    for score in (0.5, 0.9, 0.7):
        job.submit("east", {"auc": (score, 1)})
        job.close()
    job.record(events.BudgetsSpent, sites=("east",))
    assert final_round(job) == 1
    assert final_round(job, keeps_last_model=True) == 3


@pytest.mark.parametrize(
    ("scores", "final", "continued"), [([0.9, 0.5, 0.7, 0.6], 2, 0), ([0.9, None, None, None], 3, 3)]
)
def test_only_given_weights_can_remain_final_and_only_by_a_comparison(scores, final, continued):
    job = journal_of(scores)
    assert final_round(job) == final
    assert final_round(job, model=job.plan.model.model_copy(update={"initial": "ab" * 32})) == continued


def test_a_linear_head_is_untrained_before_its_first_step():
    job = journal_of([0.9, 0.9, 0.9, 0.7, 0.6])
    assert final_round(job, training=Training(penalties=(1,))) == 3


def test_a_continued_linear_head_is_untrained_between_its_initial_model_and_its_first_step():
    job = journal_of([0.4, 0.5, 0.5, 0.45, 0.3])
    head = {"training": Training(penalties=(1,)), "model": job.plan.model.model_copy(update={"initial": "ab" * 32})}
    earlier = {"rules": events.SelectionRules.TRAINED}
    history = [each.model_copy(update=earlier) if isinstance(each, events.ModelMade) else each for each in job.history]

    assert final_round(job, **head) == 3
    assert final_round(job, history, **head) == 2


def test_a_journal_of_earlier_rules_keeps_its_untrained_model():
    job = journal_of([0.9, 0.5, 0.7, 0.6])
    earlier = {"rules": events.SelectionRules.BOUNDED_AGE}
    history = [each.model_copy(update=earlier) if isinstance(each, events.ModelMade) else each for each in job.history]
    assert final_round(job, history) == 0
