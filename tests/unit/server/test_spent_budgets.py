"""A job whose sites have spent their privacy budgets keeps what it has trained."""

import pytest
from tests.unit.server.journaled_runs import SITES, dice, plan_with, run_of

from fedward_protocol.plan import FedAvg
from fedward_protocol.reasons import Reason
from fedward_server import events
from fedward_server.decide import Record, Wait, decide
from fedward_server.messages import instruction_for
from fedward_server.state import Phase


def trained(scores, *, secure=False):
    """Train a round for each score, which is that of the model before it. Three of four sites are the quorum."""
    plan = plan_with(count=9, quorum=3).model_copy(update={"aggregation": FedAvg(secure=secure)})
    run = run_of([("connect", name) for name in SITES], plan)
    for score in scores:
        for name in SITES:
            run.submit(name, {} if score is None else dice(score))
        run.settle()
    return run


@pytest.mark.parametrize("secure", [False, True])
@pytest.mark.parametrize(
    ("scores", "model_round"),
    [
        pytest.param((0.1, 0.4, 0.3), 1, id="a score of fewer sites does not displace the best model"),
        pytest.param((0.9, None, None), 3, id="only the initial model was validated"),
        pytest.param((None, None, None), 3, id="no model was validated"),
    ],
)
def test_the_job_ends_once_spent_budgets_leave_no_quorum(scores, model_round, secure):
    run = trained(scores, secure=secure)
    run.perform("submit", "c")
    run.perform("spend", "a")
    assert run.state.phase is Phase.TRAINING

    for step in (("spend", "b"), ("restart", None), ("evaluate", "c"), ("evaluate", "d")):
        run.perform(*step)

    assert (run.state.phase, run.state.round, run.state.kept_rounds) == (Phase.COMPLETED, 3, set())
    assert instruction_for(run.state, "c").finish.model.round == model_round
    assert "round 3 of 9: the privacy budget" in run.state.ended_early


@pytest.mark.parametrize(("scores", "second"), [((), "spend"), ((0.1,), "fail")])
def test_the_job_fails_without_a_trained_model_or_if_another_fault_costs_the_quorum(scores, second):
    run = trained(scores)
    run.perform("spend", "a")
    run.perform(second, "b")
    assert run.state.failure.reason is Reason.QUORUM_LOST


@pytest.mark.parametrize("resumes", [False, True])
def test_a_job_waits_for_a_repair_only_if_it_is_refused_as_it_resumes(resumes):
    run = trained((0.1,))
    if resumes:
        run.start_attempt()
    for name in SITES:
        run.record(events.SiteFailed(at=run.now, site=name, reason=Reason.BUDGET_SPENT, message=""))
    expected = Wait(None) if resumes else Record(events.BudgetsSpent(at=run.now, sites=SITES))
    assert decide(run.state, {}, run.now, waits_for_repair=True) == expected
