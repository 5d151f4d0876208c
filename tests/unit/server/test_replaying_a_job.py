"""Random jobs in the state machine: invariants of every history and of a restart at any event."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.server.journaled_runs import PLAN, SITES, dice, model, plan_with, run_of

from fedward_protocol.plan import FedAvg
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.decide import Aggregate, Record, Wait, decide
from fedward_server.messages import instruction_for, model_ref
from fedward_server.state import Phase
from fedward_server.sum_steps import is_asked
from fedward_server.transitions import apply, replay

SECURE = plan_with(quorum=3, patience=2).model_copy(update={"aggregation": FedAvg(secure=True)})
plans = st.sampled_from([PLAN, plan_with(count=5, patience=2, direction="minimize"), plan_with(count=0), SECURE])

ACTIONS = ("connect", "connect", "disconnect", "submit", "submit", "submit", "evaluate", "fail", "spend", "dismiss")
of_a_site = st.tuples(st.sampled_from(ACTIONS), st.sampled_from(SITES))
of_the_job = st.tuples(st.sampled_from(["attempt", "restart"]), st.none())
passing = st.tuples(st.just("pass"), st.floats(0.1, 60))
steps = st.lists(st.one_of(of_a_site, of_a_site, of_a_site, of_a_site, of_the_job, passing), max_size=80)


@given(steps, plans)
def test_replaying_any_prefix_and_continuing_gives_the_same_state(actions, plan):
    run = run_of(actions, plan)
    assert replay(plan, run.history) == run.state
    for cut in range(0, len(run.history), 5):
        state = replay(plan, [events.from_json(events.to_json(event)) for event in run.history[:cut]])
        for event in run.history[cut:]:
            state = apply(state, event)
        assert state == run.state


@given(steps)
def test_rounds_close_once_with_a_quorum_and_one_update_per_site(actions):
    run = run_of(actions)
    closed = [event for event in run.history if isinstance(event, events.RoundClosed)]
    assert [event.round for event in closed] == list(range(1, len(closed) + 1))
    for event in closed:
        before = run.history[: run.history.index(event)]
        dismissed = {past.site for past in before if isinstance(past, events.SiteDismissed)}
        assert len(event.counted) >= PLAN.rounds.quorum
        assert set(event.counted) | set(event.missing) == set(SITES) - dismissed
        assert not set(event.counted) & set(event.missing)
        attempt = max(past.attempt for past in before if isinstance(past, events.AttemptStarted))
        for name, digest in event.counted.items():
            sent = [
                past.digest
                for past in before
                if isinstance(past, events.UpdateArrived)
                and (past.site, past.round) == (name, event.round)
                and past.attempt == attempt
            ]
            assert sent == [digest]


@given(steps, plans)
def test_a_job_completes_only_after_its_last_round_and_every_site_receives_the_outcome(actions, plan):
    run = run_of(actions, plan)
    made = [event.model.round for event in run.history if isinstance(event, events.ModelMade)]
    assert made == list(range(len(made)))
    if run.state.phase is Phase.COMPLETED:
        assert made[-1] == run.state.last_round
        assert made[-1] == plan.rounds.count or run.state.ended_early
        assert run.state.best in [model(number) for number in made]
        assert all(instruction_for(run.state, name).HasField("finish") for name in run.state.expected_sites)
    if run.state.phase is Phase.FAILED:
        assert all(instruction_for(run.state, name).HasField("abort") for name in SITES)
    for name in run.state.dismissed_sites:
        assert instruction_for(run.state, name).abort.reason == Reason.SITE_REVOKED


@given(steps, plans)
def test_a_job_with_responding_sites_always_completes(actions, plan):
    run = run_of([(step, what) for step, what in actions if step not in ("fail", "spend", "dismiss")], plan)
    for _ in range(plan.rounds.count + 2):
        for name in SITES:
            for step in ("connect", "submit", "evaluate"):
                run.perform(step, name)
        run.perform("pass", 60.0)
    assert run.state.phase is Phase.COMPLETED


def test_the_next_attempt_of_a_failed_job_continues_from_its_last_model():
    run = run_of([("connect", name) for name in SITES] + [("submit", name) for name in SITES])
    assert (run.state.round, run.state.latest) == (2, model(1))
    for name in SITES[:3]:
        run.perform("fail", name)
    assert run.state.phase is Phase.FAILED
    run.perform("attempt", None)
    assert (run.state.phase, run.state.round, run.state.latest) == (Phase.TRAINING, 2, model(1))
    train = pb.Train(round=2, model=model_ref(model(1)), evaluate=True, contributed_round=1)
    assert all(instruction_for(run.state, name).train == train for name in SITES)


def closed_round():
    """Return a job whose first round is closed and not aggregated yet."""
    run = run_of([("connect", name) for name in SITES])
    for name in SITES:
        run.record(run.update(name))
    closing = decide(run.state, {}, run.now)
    assert isinstance(closing, Record)
    run.record(closing.event)
    return run


def test_a_closed_round_is_aggregated_from_its_own_attempt_after_a_new_one_started():
    run = closed_round()
    run.record(events.AttemptStarted(at=run.now, attempt=2, plan=PLAN.digest()))
    assert isinstance(decide(run.state, {}, run.now), Aggregate)
    assert run.state.kept_rounds == {(1, 1)}
    run.settle()
    assert (run.state.round, run.state.arrivals, run.state.kept_rounds) == (2, {}, {(2, 2)})


def submit_and_unmask(run, names, until):
    """Submit updates, and go on until the state is as it should be."""
    for name in names:
        run.submit(name, dice(0.5))
    while not until(run.state):
        decision = decide(run.state, run.away, run.now)
        if isinstance(decision, Record):
            run.record(decision.event)
        else:
            assert run.answer()


def test_a_round_with_wrong_shares_is_repeated_by_the_next_attempt_and_scored_once():
    run = run_of([("connect", name) for name in SITES], SECURE)
    submit_and_unmask(run, SITES, lambda state: state.can_aggregate)
    resumed = apply(run.state, events.AttemptStarted(at=run.now, attempt=2, plan=SECURE.digest()))
    assert isinstance(decide(resumed, {}, run.now), Aggregate)
    assert not is_asked(resumed, "a")
    run.record(events.JobFailed(at=run.now, reason=Reason.SECURE_AGGREGATION_FAILED, message=""))
    run.perform("attempt", None)
    assert (run.state.phase, run.state.round, run.state.arrivals) == (Phase.TRAINING, 1, {})
    for name in SITES:
        run.submit(name, dice(0.5))
    run.settle()
    assert (run.state.round, run.state.selection.without_gain) == (2, 0)


def test_a_dismissed_site_is_left_out_of_the_open_round_and_of_later_attempts():
    run = run_of([*(("connect", name) for name in SITES), ("submit", "a"), ("submit", "b"), ("dismiss", "b")])
    assert (run.state.round, set(run.state.arrivals)) == (1, {"a"})
    run.perform("attempt", None)
    assert run.state.sites["b"].reason_gone is Reason.SITE_REVOKED
    for name in "acd":
        run.perform("submit", name)
    (closed,) = [event for event in run.history if isinstance(event, events.RoundClosed)]
    assert (set(closed.counted), closed.missing) == ({"a", "c", "d"}, ())


def test_a_closed_round_keeps_the_update_of_a_site_dismissed_afterwards():
    run = closed_round()
    run.record(events.SiteDismissed(at=run.now, site="b"))
    assert set(run.state.arrivals) == set(SITES)
    run.settle()
    assert (run.state.round, run.state.expected_sites) == (2, ("a", "c", "d"))


def test_a_job_fails_when_dismissals_leave_no_quorum():
    run = run_of([*(("connect", name) for name in SITES), ("submit", "a")])
    for name in "bcd":
        run.perform("dismiss", name)
    assert run.state.failure.reason is Reason.QUORUM_LOST
    assert run.state.failure.message == (
        "1 of 4 sites are left, the quorum is 2: b (SiteRevoked), c (SiteRevoked), d (SiteRevoked)"
    )
    assert not any(isinstance(event, events.RoundClosed) for event in run.history)
    run.perform("attempt", None)
    assert run.state.failure.reason is Reason.QUORUM_LOST


def test_metrics_of_a_dismissed_site_are_removed():
    run = run_of([("connect", name) for name in SITES])
    for _ in range(PLAN.rounds.count):
        for name in SITES:
            run.perform("submit", name)
    run.perform("evaluate", "a")
    run.perform("dismiss", "a")
    assert (run.state.evaluations, run.state.sites["a"].metrics) == ({}, {})
    for name in "bcd":
        run.perform("evaluate", name)
    assert run.state.phase is Phase.COMPLETED


def test_a_job_that_exceeds_its_deadline_fails():
    run = run_of([("connect", name) for name in SITES])
    run.state = replace(run.state, plan=PLAN.model_copy(update={"active_deadline_s": 30.0}))
    waiting = decide(run.state, {}, run.now + 29.9)
    assert waiting == Wait(1030.0)
    over = decide(run.state, {}, run.now + 30)
    assert isinstance(over, Record)
    assert over.event.reason is Reason.DEADLINE_EXCEEDED


@pytest.mark.parametrize(
    ("direction", "patience", "scores", "rounds", "best"),
    [
        pytest.param("maximize", None, (0.2, 0.5, 0.1, 0.3, 0.4), 4, 1, id="the highest score is the best"),
        pytest.param("minimize", None, (0.2, 0.5, 0.1, 0.3, 0.4), 4, 2, id="the lowest score is the best"),
        pytest.param("maximize", 1, (0.2, 0.5, 0.1, 0.3), 3, 1, id="training ends when patience has run out"),
        pytest.param("maximize", 1, (0.1, 0.2, 0.1, 0.6), 3, 3, id="the last model may still be the best"),
        pytest.param("minimize", 2, (0.5, 0.6, 0.4, 0.5, 0.3), 4, 4, id="a better model renews the patience"),
        pytest.param("maximize", 1, (0.5,) * 4, 3, 3, id="an equal score is no gain, but the later model is kept"),
        pytest.param("maximize", 1, (None,) * 5, 4, 4, id="without the metric the last model is selected"),
    ],
)
def test_the_best_model_and_the_end_of_training_follow_the_scores(direction, patience, scores, rounds, best):
    run = run_of([("connect", name) for name in SITES], plan_with(direction, count=4, patience=patience))
    for score in scores:
        metrics = {} if score is None else dice(score)
        for name in SITES:
            if run.state.phase is Phase.TRAINING:
                run.record(run.update(name, metrics))
            else:
                run.record(events.SiteEvaluated(at=run.now, site=name, round=rounds, metrics=metrics, seconds=1))
        run.settle()
    assert (run.state.phase, run.state.latest, run.state.best) == (Phase.COMPLETED, model(rounds), model(best))
    assert run.state.evaluated_round == (None if None in scores else rounds)
    early = f"training ended after round {rounds} of 4: dice did not improve in the last "
    assert run.state.ended_early.startswith(early) == (rounds < 4)


def test_a_job_without_rounds_completes_with_the_first_models_metrics():
    run = run_of([("connect", name) for name in SITES], plan_with(count=0))
    assert all(instruction_for(run.state, name).evaluate.model == model_ref(model(0)) for name in SITES)
    run = run_of([*(("connect", name) for name in SITES), *(("evaluate", name) for name in SITES)], plan_with(count=0))
    assert (run.state.phase, run.state.best, run.state.scores) == (Phase.COMPLETED, model(0), {"dice": 0.5})


def test_a_job_without_rounds_needs_a_quorum_of_evaluations():
    connect = [("connect", name) for name in SITES]
    waiting = run_of([*connect, ("evaluate", "a"), ("pass", 60.0)], plan_with(count=0))
    assert waiting.state.phase is Phase.EVALUATING
    waiting.perform("evaluate", "b")
    waiting.perform("pass", PLAN.rounds.grace_s)
    assert waiting.state.phase is Phase.COMPLETED
    failed = run_of([*connect, ("evaluate", "a"), *(("fail", name) for name in "bcd")], plan_with(count=0))
    assert failed.state.failure.reason is Reason.QUORUM_LOST
