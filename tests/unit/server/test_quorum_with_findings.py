"""Sites without findings make no quorum by themselves. Three of the five sites are the quorum."""

import pytest
from tests.unit.server.journaled_runs import Run, plan_with

from fedward_protocol.plan import FedAvg
from fedward_protocol.reasons import Reason
from fedward_server import events

HEALTHY_SUBMIT = [("submit", site) for site in "abe"]


@pytest.fixture(params=[False, True], ids=["plain", "masked"])
def run(request):
    """A job in its first round, in which only c and d have findings."""
    run = Run(
        plan_with(quorum=3).model_copy(update={"sites": tuple("abcde"), "aggregation": FedAvg(secure=request.param)})
    )
    for site in "abe":
        cases = events.Cases(training=5, validation=2, skipped=0, traits=("NoFindings",))
        run.record(events.SiteJoined(at=run.now, site=site, cases=cases, software="test"))
    return perform(run, *(("connect", site) for site in "abcde"))


def perform(run, *actions):
    for step, what in actions:
        run.perform(step, what)
    return run


def test_a_round_waits_for_a_site_with_findings(run):
    perform(run, ("disconnect", "c"), ("disconnect", "d"), *HEALTHY_SUBMIT, ("pass", 1000))
    assert (run.state.latest.round, run.state.is_over) == (0, False)
    perform(run, ("connect", "c"), ("submit", "c"), ("pass", 1000))
    assert run.state.latest.round == 1


def test_they_finish_a_round_whose_update_with_findings_has_arrived(run):
    perform(run, ("submit", "c"), ("disconnect", "c"), ("disconnect", "d"), *HEALTHY_SUBMIT, ("pass", 1000))
    if run.plan.aggregation.is_secure:  # the update leaves only while its site is connected
        assert run.state.latest.round == 0
        perform(run, ("connect", "c"))
    assert run.state.latest.round == 1


@pytest.mark.parametrize("step", ["fail", "dismiss"])
def test_the_job_fails_once_no_site_with_findings_is_left(run, step):
    perform(run, (step, "c"))
    assert not run.state.is_over
    perform(run, (step, "d"))
    assert run.state.failure.reason is Reason.QUORUM_LOST
    assert "none of them has a finding" in run.state.failure.message


def test_the_training_ends_once_the_sites_with_findings_have_spent_their_budgets(run):
    perform(run, *(("submit", site) for site in "abcde"), ("spend", "c"), ("spend", "d"))
    assert (run.state.spent_sites, run.state.last_round) == (("c", "d"), 1)
