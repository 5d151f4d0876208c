"""A secure sum that loses a member is void. One that may have been opened is only repeated, or the job says why not.

The sites a to d have equally many cases, and add 0.01 to 0.04 to weights of 1. The quorum is three.
"""

import numpy as np
import pytest
from tests.unit.server.masking_sites import Step
from tests.unit.server.simulated_federation import DEADLINE_S, GRACE_S, Federation, masked_plan

from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.messages import instruction_for
from fedward_server.rosters import awaited_members
from fedward_server.state import Phase
from fedward_server.sum_steps import is_asked

WITH_ALL = 1.025
WITHOUT_D = 1.02
BEFORE_OPENING = ["KEYS", "SHARES", "MASK"]
OLD = "fedward 0.13.0"


@pytest.fixture
def job(tmp_path):
    return Federation(tmp_path, masked_plan())


def reach(job, step, owing="d"):
    """Run until only these sites owe their answers to a step."""
    assert job.run(lambda state: state.sum_step == Step.Step.Value(step) and awaited_members(state) == tuple(owing))


def assert_round(job, expected):
    np.testing.assert_allclose(job.finish_round()["w"], expected, rtol=1e-6)


def lose(job, name, how):
    if how == "away":
        job.disconnect(name)
    elif how == "late":
        job.sites[name].busy_until = job.now + 5 * DEADLINE_S
    elif how == "failed":
        job.record(events.SiteFailed(at=job.now, site=name, reason=Reason.TRAINING_FAILED, message=""))
    else:
        job.record(events.SiteDismissed(at=job.now, site=name))


@pytest.mark.parametrize("step", BEFORE_OPENING)
@pytest.mark.parametrize(
    ("how", "waited_s"), [("away", GRACE_S), ("late", DEADLINE_S + GRACE_S), ("failed", 0), ("dismissed", 0)]
)
def test_the_others_sum_again_without_a_lost_member(job, step, how, waited_s):
    reach(job, step)
    lose(job, "d", how)
    lost_at = job.now

    assert_round(job, WITHOUT_D)

    (voided,) = job.recorded(events.SumVoided)
    assert (voided.missing, voided.at - lost_at) == (("d",), waited_s)
    assert job.now - voided.at <= GRACE_S
    assert not job.status.HasField("obstacle")


@pytest.mark.parametrize("step", BEFORE_OPENING)
def test_a_restarted_gateway_voids_the_sum_and_joins_the_next_one(job, step):
    reach(job, step)
    job.lose_volume("d")

    assert_round(job, WITH_ALL)
    assert [event.missing for event in job.recorded(events.SumVoided)] == [("d",)]


@pytest.mark.parametrize("step", [*BEFORE_OPENING, "REVEAL"])
def test_a_restarted_aggregator_goes_on_with_the_same_sum(job, step):
    reach(job, step, "cd")
    job.restart_hub()

    assert_round(job, WITH_ALL)
    assert len(job.recorded(events.SumBegun)) == 1


@pytest.mark.parametrize("how", ["away", "late", "failed", "dismissed"])
def test_a_quorum_opens_a_sum_that_has_all_updates(job, how):
    reach(job, "REVEAL", "abcd")
    lose(job, "a", how)

    assert_round(job, WITH_ALL)


def test_a_member_is_awaited_while_the_others_make_no_quorum(tmp_path):
    job = Federation(tmp_path, masked_plan(quorum=4))
    reach(job, "MASK")
    job.disconnect("d", 5 * DEADLINE_S)

    assert_round(job, WITH_ALL)
    assert not job.recorded(events.SumVoided)


@pytest.mark.parametrize("how", ["away", "late", "failed", "dismissed"])
def test_a_site_that_comes_late_stands_in_for_a_lost_member(job, how):
    job.disconnect("a")
    reach(job, "MASK")
    job.reconnect("a")
    lose(job, "d", how)

    assert_round(job, WITHOUT_D)
    assert job.state.attempt == 1


def test_a_member_that_was_late_is_needed_again_if_the_fourth_site_is_stuck(job):
    job.sites["a"].busy_until = job.now + 100 * DEADLINE_S
    reach(job, "MASK")
    job.sites["d"].busy_until = job.now + 2 * DEADLINE_S

    assert_round(job, 1.03)
    assert [event.late for event in job.recorded(events.SumVoided)] == [("d",)]


def test_a_site_that_comes_after_the_members_are_named_joins_the_next_round(job):
    job.disconnect("d")
    reach(job, "KEYS", "c")
    job.reconnect("d")

    assert_round(job, WITHOUT_D)
    assert_round(job, WITHOUT_D + 0.025)


def test_a_sum_that_is_being_opened_waits_for_its_member_and_names_it(job):
    job.disconnect("a")
    reach(job, "REVEAL")
    job.reconnect("a")
    job.disconnect("d")

    assert not job.run()
    assert job.status.obstacle.reason == Reason.SUM_BLOCKED
    assert "bring back d," in job.status.obstacle.message
    job.restart_gateway("d")
    job.reconnect("d")
    assert_round(job, 1.03)


def test_an_absent_member_is_named_if_another_has_left_the_sum_that_is_being_opened(job):
    reach(job, "REVEAL", "cd")
    job.restart_gateway("c")
    job.disconnect("d")

    assert not job.run()
    assert "bring back d," in job.status.obstacle.message


def restored(job):
    """Complete the first round, and restore the hub to its beginning."""
    assert job.run(lambda state: state.round == 1)
    snapshot = len(job.history)
    job.finish_round()
    job.restart_hub(snapshot)


def test_a_restored_hub_repeats_a_sum_without_the_site_that_it_lacked(job):
    job.disconnect("d")
    restored(job)
    job.reconnect("d")

    assert_round(job, WITHOUT_D)


def test_a_restored_hub_waits_for_a_member_of_the_opened_sum_and_names_it(job):
    restored(job)
    job.disconnect("d")

    assert not job.run()
    assert job.status.obstacle.reason == Reason.SUM_BLOCKED
    assert "bring back d," in job.status.obstacle.message
    job.reconnect("d")
    assert_round(job, WITH_ALL)


def test_a_restored_hub_names_a_stuck_member_of_the_opened_sum_after_the_deadline(job):
    restored(job)
    job.sites["d"].busy_until = job.now + 100 * DEADLINE_S

    assert not job.run(seconds=DEADLINE_S / 2)
    assert not job.status.HasField("obstacle")
    job.now += DEADLINE_S
    assert "bring back d," in job.status.obstacle.message


def test_a_restored_hub_names_the_member_whose_cases_have_changed(job):
    restored(job)
    job.sites["d"].samples += 1

    assert not job.run()
    assert job.status.obstacle.reason == Reason.SUM_BLOCKED
    assert "which d cannot do" in job.status.obstacle.message


def test_restored_reports_give_no_second_sum_with_a_changed_member_that_had_not_revealed_its_shares(job):
    assert job.run(lambda state: len(state.delivered) == 3)
    snapshot = len(job.history)
    reach(job, "REVEAL", "abcd")
    job.disconnect("d")
    job.finish_round()
    job.sites["d"].samples += 1
    job.restart_hub(snapshot)
    job.reconnect("d")

    assert not job.run()
    assert "which d cannot do" in job.status.obstacle.message
    assert sum(bool(seen.revealed) for seen in job.sums.values()) == 1


def test_a_restored_job_fails_if_a_member_of_the_opened_sum_has_failed(job):
    restored(job)
    job.waits_for_repair = False
    lose(job, "d", "failed")

    assert job.run()
    assert job.state.failure.reason is Reason.QUORUM_LOST
    assert "but d has failed" in job.state.failure.message


def test_a_repeated_sum_waits_for_a_slow_upload_that_no_other_sum_could_do_without(job):
    restored(job)
    reach(job, "MASK")
    lose(job, "d", "late")

    assert_round(job, WITH_ALL)
    assert not job.recorded(events.SumVoided)


def void_sums(job, count):
    for number in range(1, count + 1):
        reach(job, "SHARES")
        job.restart_gateway("d")
        assert job.run(lambda state, number=number: len(state.masking.voided) == number)


def test_a_site_that_voids_two_sums_is_left_out_of_that_round(job):
    void_sums(job, 2)

    assert_round(job, WITHOUT_D)
    assert_round(job, WITHOUT_D + 0.025)


def test_a_site_that_keeps_voiding_sums_is_named_and_the_sums_slow_down(tmp_path):
    job = Federation(tmp_path, masked_plan(quorum=4))
    void_sums(job, 5)

    assert job.status.obstacle.reason == Reason.SUM_BLOCKED
    assert job.status.obstacle.message.endswith("at d")
    assert_round(job, WITH_ALL)
    assert list(np.diff([event.at for event in job.recorded(events.SumBegun)])) == [0, 0, 1, 2, 4]
    assert not job.status.HasField("obstacle")


def test_a_member_gets_of_the_others_shares_only_its_own(job):
    reach(job, "SHARES")
    job.record(events.SumPosted(at=job.now, site="d", step=Step.SHARES, data=b"\xff"))
    posted = job.state.masking.posts_of(Step.SHARES)

    shares = {site: pb.Shares.FromString(posted[site]).shares["b"] for site in "abc"}
    assert dict(job.step_for("b").posts) == shares | {"d": b""}


@pytest.mark.parametrize("has_begun", [False, True])
def test_a_job_waits_for_outdated_sites_names_them_and_loses_no_time(tmp_path, has_begun):
    job = Federation(tmp_path, masked_plan(active_deadline_s=DEADLINE_S))
    if has_begun:
        job.finish_round()
    for name in "bd":
        job.sites[name].software = OLD
        job.reconnect(name)

    assert not job.run()
    job.restart_hub()
    assert not job.run()
    assert job.status.obstacle.reason == Reason.UPGRADE_NEEDED
    assert job.status.obstacle.message.endswith("upgrade b, d")
    assert instruction_for(job.state, "b").HasField("wait")
    assert not is_asked(job.state, "b")

    for name in "bd":
        job.sites[name].software = "fedward 0.14.0"
        job.reconnect(name)
    assert job.run()
    assert job.state.phase is Phase.COMPLETED
    np.testing.assert_allclose(job.model(3)["w"], 1.075, rtol=1e-6)


def test_a_quorum_goes_on_without_an_outdated_site_that_is_away(job):
    job.sites["d"].software = OLD
    assert not job.run()
    job.disconnect("d")

    assert_round(job, WITHOUT_D)
    assert not job.status.HasField("obstacle")
