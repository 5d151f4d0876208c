"""Decide what the aggregator does next: pure functions of the job's state.

`decide_round` shows the hub's part of a round.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial

from fedward_protocol.healthy_sites import describe_lost_quorum, has_quorum
from fedward_protocol.plan import Rounds, secure_quorum
from fedward_protocol.reasons import Reason
from fedward_server import events, rosters, summed_test
from fedward_server.state import JobState, Masking, Phase, Step

_MIN_REOPENED_S = 1800.0
"""The least time for a test that is made up. Its trainer must first start and read its data again."""
_MAX_VOID_TEST_SUMS = 8
"""After so many void sums the sites send their tests in the clear, so that one faulty site cannot hold up the job."""
_EXCUSED = float("-inf")
"""The time since which an excused site counts as away, so that every grace period for it is over."""
_NOTHING_TO_LEARN = (
    "no mask at any training site has a finding, so there is nothing to learn; add a training site with findings, or "
    "set data.format to unlabelled if the program does not learn from masks"
)
_NOTHING_SCORED = (
    "no site released a score: no case has the model's labels or classes, all patients have trained the model, or "
    "the sites' policies withhold the scores (minCases); check the datasets with `fedward data check`"
)


@dataclass(frozen=True, slots=True)
class Delivery:
    """The input for deciding whether a phase ends: which sites are expected, have sent their result, or are away.

    `arrived` has the Unix time of each site's result, and `away` the time since which a site is disconnected.
    """

    expected: frozenset[str]
    arrived: Mapping[str, float]
    away: Mapping[str, float]
    failed: frozenset[str]
    """Sites that are away and will not come back."""
    healthy: frozenset[str] = frozenset()
    """Sites without findings, which make no quorum by themselves."""


@dataclass(frozen=True, slots=True)
class Proceed:
    """The verdict that the current phase is over and the job continues."""

    why: str = ""


@dataclass(frozen=True, slots=True)
class QuorumLost:
    """The verdict that the job fails, because only `left` sites remain and they make no quorum."""

    left: int


@dataclass(frozen=True, slots=True)
class Wait:
    """The decision to do nothing until the Unix time `until` or the next event. None waits only for an event."""

    until: float | None


@dataclass(frozen=True, slots=True)
class Record:
    """The decision to append an event to the job's journal, and then to decide again."""

    event: events.AnyEvent


@dataclass(frozen=True, slots=True)
class Aggregate:
    """Aggregate the closed round's updates into the next model."""

    closed: events.RoundClosed


Decision = Record | Aggregate | Wait


def decide(
    state: JobState,
    away: Mapping[str, float],
    now: float,
    *,
    waits_for_repair: bool = False,
    advanced: Mapping[str, float] | None = None,
    excused: frozenset[str] = frozenset(),
) -> Decision:
    """Return the aggregator's next action. It depends only on the arguments, so the call can be repeated.

    With `waits_for_repair`, failed sites do not end the job: its round stays open until they join again.
    `advanced` has the time at which each site's preparation or evaluation last advanced. Its deadline counts from then.
    `excused` are the sites whose hospitals do not let the job run. If the others make a quorum, none is awaited.
    """
    if state.is_over:
        return Wait(None)
    if (pause := _decide_upgrade(state, away, now)) is not None:
        return pause
    ends_at = _active_deadline(state)
    if ends_at is not None and now >= ends_at:
        message = f"{state.plan.active_deadline_s:g} s have passed"
        return Record(events.JobFailed(at=now, reason=Reason.DEADLINE_EXCEEDED, message=message))
    if state.can_aggregate:
        return decide_round(state, away, advanced or {}, now)  # no site's failure can undo this round
    if state.latest is None:
        return Wait(ends_at)  # for the initial model

    if spent := _spent_sites(state, waits_for_repair=waits_for_repair):
        return Record(events.BudgetsSpent(at=now, sites=spent))
    has_quorum_without_excused = len(set(state.expected_sites) - excused) >= state.plan.rounds.quorum
    if has_quorum_without_excused:
        away = {site: _EXCUSED if site in excused else since for site, since in away.items()}
    decision = _decide_phase(state, away, advanced or {}, now)
    if waits_for_repair and _is_repairable(decision, state):
        return Wait(ends_at)
    if isinstance(decision, Wait):
        return Wait(min((at for at in (decision.until, ends_at) if at is not None), default=None))
    return decision


def decide_round(  # noqa: C901 - the steps of a round, in their order
    state: JobState, away: Mapping[str, float], advanced: Mapping[str, float], now: float
) -> Decision:
    """Return the aggregator's next action in the current round.

    `Job.run` decides again after each event, so a round passes through this function many times, from the first step
    to the last. A restarted aggregator replays its journal, and thus continues at the same step.

    Args:
        away: the Unix time since which each absent site is disconnected.
        advanced: the Unix time at which each site's preparation or evaluation last advanced.
    """
    rounds = state.plan.rounds
    masking = state.masking

    # 1. The sites train the latest model. With secure aggregation, a gateway only reports that its update is ready.
    if state.sum_step in (Step.NONE, Step.READY) and not state.can_aggregate:
        if (recovery := _recover_sum(state, away, now)) is not None:
            return recovery
        delivery = _trained_updates(state, away)
        verdict = close_round(delivery, rounds, round_counts_from(state, away, advanced), now)
        if isinstance(verdict, Wait):
            return verdict
        if isinstance(verdict, QuorumLost):
            return Record(_quorum_lost(state, verdict.left, now))

        # 2. There are enough updates. A plain round closes, and goes on with step 5. A secure sum gets its members.
        if masking is None:
            counted = {site: state.arrivals[site].digest for site in state.plan.sites if site in delivery.arrived}
            return Record(_round_closed(state, counted, verdict.why, now))
        ready = {site: masking.ready[site] for site in delivery.arrived}
        return _begin_sum(state, masking, ready, None, now)

    members = set(masking.members) if masking else set()
    owing = set(rosters.awaited_members(state))
    lost = rosters.lost_members(state)

    # 3. The members exchange keys and secret shares through the hub (`sum_steps`), and upload their masked updates.
    # The masks cancel only in the sum of all members. If one is lost, the sum is void, and step 1 begins again.
    if masking is not None and state.sum_step in (Step.KEYS, Step.SHARES, Step.MASK):
        if lost & owing or len(members - lost) < rounds.quorum:
            return Record(events.SumVoided(at=now, round=state.round, missing=tuple(sorted(lost))))
        if owing or len(members - lost - away.keys()) < rounds.quorum:
            return _await_members(state, masking, owing or members & away.keys(), away, now)
        counted = dict.fromkeys(masking.members, state.sum_id)
        return Record(_round_closed(state, counted, "every member of the sum has delivered", now))

    # 4. The round has closed, and a quorum of members must reveal the shares that open the sum.
    if not state.can_aggregate:
        # The sum may be open, so the job could only repeat it. Members that are away can still come back.
        if len(members - (lost & owing)) >= rounds.quorum:
            return Wait(None)
        return Record(events.SumVoided(at=now, round=state.round, missing=tuple(sorted(lost & owing))))
    assert state.closed is not None, "only a closed round can be aggregated"
    # Each member that reveals its shares records the sum, and can then refuse another one after a restore.
    grace_ends_at = state.closed.at + rounds.grace_s
    if owing - lost - away.keys() and now < grace_ends_at:
        return Wait(grace_ends_at)

    # 5. `aggregate_round` makes the next model from the updates or their sum. Its event opens the next round.
    return Aggregate(state.closed)


def start_training(delivery: Delivery, rounds: Rounds, opened: float, now: float) -> Proceed | QuorumLost | Wait:
    """Decide whether the first round starts.

    It starts once all sites are connected that have not failed and are not excused. After the deadline, a quorum of
    them is enough.
    """
    left = delivery.expected - delivery.failed
    if len(left) < rounds.quorum:
        return QuorumLost(len(left))
    connected = left - delivery.away.keys()
    are_enough = len(connected) >= rounds.quorum
    awaited = left - connected - _excused(delivery.away)
    if are_enough and not awaited:
        return Proceed()
    deadline = opened + rounds.deadline_s
    if now < deadline:
        return Wait(deadline)
    if are_enough:
        return Proceed()
    return Wait(None)


def close_round(delivery: Delivery, rounds: Rounds, opened: float, now: float) -> Proceed | QuorumLost | Wait:
    """Decide whether a round closes.

    It closes when all sites have delivered; or, with a quorum, when the missing sites have been away for the grace
    period, or deadline and grace period are over.
    """
    arrived = delivery.arrived
    missing = delivery.expected - arrived.keys()
    # A site that has failed after delivering still counts in this round.
    lost = delivery.failed - arrived.keys()
    left = delivery.expected - lost
    if not has_quorum(left, rounds.quorum, delivery.healthy):
        return QuorumLost(len(left))
    if not missing:
        return Proceed("every site has delivered")

    deadline = opened + rounds.deadline_s
    if not has_quorum(arrived, rounds.quorum, delivery.healthy):
        # Without a quorum, the round stays open even after its deadline.
        return Wait(deadline if now < deadline else None)

    # If the quorum is met after the deadline, the other sites still get the whole grace period.
    quorum_at = sorted(arrived.values())[rounds.quorum - 1]
    closes_at = max(deadline, quorum_at) + rounds.grace_s
    why = "the deadline has passed and the quorum is met"
    if missing <= delivery.away.keys():
        gone_at = max(delivery.away[site] for site in missing) + rounds.grace_s
        if gone_at <= closes_at:
            closes_at = gone_at
            why = "the missing sites are gone and the quorum is met"
    return Proceed(why) if now >= closes_at else Wait(closes_at)


def end_evaluation(delivery: Delivery, rounds: Rounds, opened: float, now: float) -> Proceed | Wait:
    """Decide whether the final evaluation is over. Unlike a round it ends at the deadline without a quorum too."""
    missing = delivery.expected - delivery.arrived.keys()
    if missing <= delivery.failed | _excused(delivery.away):
        return Proceed()
    closes_at = opened + rounds.deadline_s + rounds.grace_s
    if len(delivery.arrived) >= rounds.quorum and missing <= delivery.away.keys():
        gone_at = max(delivery.away[site] for site in missing) + rounds.grace_s
        closes_at = min(closes_at, gone_at)
    return Proceed() if now >= closes_at else Wait(closes_at)


def _decide_upgrade(state: JobState, away: Mapping[str, float], now: float) -> Record | Wait | None:
    """Begin, continue or end the wait for outdated sites; return None if the job does not wait for any."""
    awaits_upgrade = rosters.awaits_upgrade(state, away.keys())
    if state.awaits_upgrade_since is None:
        return Record(events.UpgradeAwaited(at=now)) if awaits_upgrade else None
    return Wait(None) if awaits_upgrade else Record(events.UpgradeEnded(at=now))


def _active_deadline(state: JobState) -> float | None:
    """Return the time at which the job fails for having run too long; None if there is none."""
    if state.plan.active_deadline_s is None:
        return None
    if state.is_test_reopened:
        return None  # the job has already completed once
    return state.started_at + state.plan.active_deadline_s


def _excused(away: Mapping[str, float]) -> set[str]:
    return {site for site, since in away.items() if since == _EXCUSED}


def _last_advance(state: JobState, sites: Iterable[str], advanced: Mapping[str, float]) -> float:
    """Return when the phase opened or, if that is later, when the work of one of these sites last advanced."""
    working = set(sites) - state.failed_sites.keys()
    times = [at for site, at in advanced.items() if site in working]
    return max([state.opened_at, *times])


def round_counts_from(state: JobState, away: Mapping[str, float], advanced: Mapping[str, float]) -> float:
    """Return the time from which the open round's deadline counts."""
    if state.masking is not None and state.masking.sum is not None:
        return max(state.opened_at, state.masking.sum.at)
    missing = set(state.expected_sites) - state.delivered.keys()
    if len(state.delivered) >= state.plan.rounds.quorum:
        # A site that joins late, or has restarted, preprocesses its cases while the others go on.
        missing -= away.keys()
    return _last_advance(state, missing, advanced)


def _spent_sites(state: JobState, *, waits_for_repair: bool) -> tuple[str, ...]:
    """Return the sites whose privacy budget is spent, if the open round cannot close without them.

    The result is empty while there is no trained model.
    """
    if state.phase is not Phase.TRAINING or not state.is_trained:
        return ()
    spent = []
    for site in state.expected_sites:
        if site in state.arrivals or state.sites[site].reason_gone is not Reason.BUDGET_SPENT:
            continue
        if waits_for_repair and not _has_sent_in_attempt(state, site):
            continue  # a job that is refused as it resumes may only have lost its reservation to another job
        spent.append(site)
    if state.is_quorum(set(state.expected_sites).difference(spent)):
        return ()
    return tuple(spent)


def _has_sent_in_attempt(state: JobState, site: str) -> bool:
    attempt, _, _ = state.sites[site].receipt or (0, 0, b"")
    return attempt == state.attempt


def _is_repairable(decision: Decision, state: JobState) -> bool:
    """Return whether the decision fails the job for a lost quorum that failed sites could restore by rejoining."""
    if not isinstance(decision, Record) or not isinstance(decision.event, events.JobFailed):
        return False
    if decision.event.reason is not Reason.QUORUM_LOST:
        return False
    if not state.is_quorum(state.expected_sites):
        return False  # too many sites are revoked, which no repair undoes
    # A site that has already sent its test would add nothing.
    tested = state.tested or ()
    return any(site not in tested for site in state.failed_sites)


def _decide_phase(state: JobState, away: Mapping[str, float], advanced: Mapping[str, float], now: float) -> Decision:
    """Decide whether the job's current phase is over."""
    if state.sites_without_findings.issuperset(state.plan.training_sites) and not state.plan.only_tests:
        return Record(events.JobFailed(at=now, reason=Reason.LABEL_CONVENTION, message=_NOTHING_TO_LEARN))
    if state.phase is Phase.WAITING:
        return _decide_start(state, away, advanced, now)
    if state.plan.only_tests:
        return _decide_only_test(state, away, advanced, now)
    if state.tested is not None and state.plan.sums_tests and state.test_sum.step == Step.READY:
        return _decide_test_members(state, away, advanced, now)
    if state.tested is not None and state.plan.sums_tests and state.test_sum.step != Step.RELEASE:
        return _decide_test_sum(state, away, now)
    if state.tested is not None:
        return _decide_test(state, away, advanced, now)
    if state.phase is Phase.TRAINING or state.masking is not None:
        return decide_round(state, away, advanced, now)
    return _decide_evaluation(state, away, advanced, now)


def _decide_start(
    state: JobState, away: Mapping[str, float], advanced: Mapping[str, float], now: float
) -> Record | Wait:
    if not state.plan.aggregation.is_secure:
        # Having joined is enough, because sites whose windows do not overlap are never connected together.
        away = {site: since for site, since in away.items() if state.sites[site].cases is None}
    counts_from = _last_advance(state, away.keys() & state.expected_sites, advanced)
    verdict = start_training(_delivery(state, {}, away), state.plan.rounds, counts_from, now)
    return _act_on(verdict, events.TrainingStarted(at=now), state)


def _trained_updates(state: JobState, away: Mapping[str, float]) -> Delivery:
    """Describe which sites have an update for the open round. For a secure sum, they must also be connected."""
    delivery = _delivery(state, state.delivered, away)
    if state.masking is None:
        return delivery
    ready = rosters.ready_sites(state, delivery.away.keys())
    expected = delivery.expected - rosters.unreliable_sites(state, ready)
    arrived = {site: report.at for site, report in ready.items() if site in expected}
    return replace(delivery, expected=expected, arrived=arrived)


def _recover_sum(state: JobState, away: Mapping[str, float], now: float) -> Record | Wait | None:
    """Void an earlier release's sum, or repeat a sum that may have been opened; return None if there is neither."""
    if state.masking is None:
        return None
    if state.arrivals or state.closed is not None:
        return Record(events.SumVoided(at=now, round=state.round))  # an earlier release has masked these
    ready = rosters.ready_sites(state, away.keys() | state.failed_sites.keys())
    repeated = rosters.roster_to_repeat(state, ready)
    if repeated is None:
        return None
    if failed := set(repeated.members).intersection(state.failed_sites):
        message = f"{rosters.describe_repeat(state, repeated)}, but {', '.join(sorted(failed))} has failed"
        return Record(events.JobFailed(at=now, reason=Reason.QUORUM_LOST, message=message[:1024]))
    if rosters.lacking_for(repeated, ready):
        return Wait(None)
    return _begin_sum(state, state.masking, ready, repeated, now)


def _begin_sum(
    state: JobState, masking: Masking, ready: rosters.Ready, repeated: events.Roster | None, now: float
) -> Record | Wait:
    """Name the members of the next sum, once the pause after void sums is over."""
    if now < (begins_at := rosters.next_sum_at(masking)):
        return Wait(begins_at)
    return Record(rosters.begin_sum(state, ready, repeated, now))


def _await_members(
    state: JobState, masking: Masking, awaited: set[str], away: Mapping[str, float], now: float
) -> Record | Wait:
    """Wait for members of the open sum. One is given up only if the other sites can make a sum without it."""
    assert masking.sum is not None, "the members have been named"
    rounds = state.plan.rounds
    if rosters.roster_to_repeat(state, masking.ready) is not None:
        awaited = awaited & away.keys()  # the next sum would need a slow member just as well
    deadline = max(state.opened_at, masking.sum.at) + rounds.deadline_s + rounds.grace_s
    given_up_at = {site: min(away.get(site, deadline) + rounds.grace_s, deadline) for site in awaited}
    given_up = {site for site, at in given_up_at.items() if at <= now}
    others = set(state.expected_sites) - given_up - away.keys() - state.failed_sites.keys()
    if given_up and state.is_quorum(others):
        late = tuple(sorted(given_up - away.keys()))
        return Record(events.SumVoided(at=now, round=state.round, missing=tuple(sorted(given_up)), late=late))
    return Wait(min((at for at in given_up_at.values() if at > now), default=None))


def _round_closed(state: JobState, counted: dict[str, bytes], why: str, now: float) -> events.RoundClosed:
    """Return the event that closes the open round. `counted` has the digest of each site's update."""
    missing = tuple(site for site in state.expected_sites if site not in counted)
    refused = state.masking.sum.refused if state.masking and state.masking.sum else {}
    return events.RoundClosed(at=now, round=state.round, counted=counted, missing=missing, why=why, refused=refused)


def _decide_evaluation(
    state: JobState, away: Mapping[str, float], advanced: Mapping[str, float], now: float
) -> Record | Wait:
    """Decide whether the validation after the last round is over, and what follows it."""
    rounds = state.plan.rounds
    arrived = {site: evaluation.at for site, evaluation in state.evaluations.items()}
    # Without training the evaluations are the result, and need the quorum that updates need.
    rule = end_evaluation if rounds.count else close_round
    missing = tuple(site for site in state.expected_sites if site not in arrived)
    verdict = rule(_delivery(state, arrived, away), rounds, _last_advance(state, missing, advanced), now)
    if state.awaits_samples:
        return _act_on(verdict, events.SamplesCompared(at=now, missing=missing), state)
    if state.plan.test_sites:
        return _act_on(verdict, events.ModelSelected(at=now, missing=missing), state)
    return _act_on(verdict, events.JobCompleted(at=now, missing=missing), state)


def _decide_test_members(
    state: JobState, away: Mapping[str, float], advanced: Mapping[str, float], now: float
) -> Record | Wait:
    """Wait for the training sites' tests as long as for clear ones, and then name the members of their sum."""
    summing = state.test_sum
    quorum = secure_quorum(len(state.plan.training_sites))
    untested = set(state.plan.training_sites).intersection(state.untested_sites)
    able = untested - state.failed_sites.keys() - _excused(away)
    ready = able.intersection(summing.ready) - away.keys()
    # A sum that may have been opened can only be repeated.
    earlier = set(max((summing.ready[site].earlier for site in able.intersection(summing.ready)), default=()))
    wanted = earlier or able

    ended = partial(events.TestSumEnded, at=now, released=tuple(sorted(ready)))
    if summing.voided >= _MAX_VOID_TEST_SUMS:
        return Record(ended(why=f"{summing.voided} sums in a row were void"))
    if wanted <= able and len(wanted) >= quorum:
        closes_at = max((_test_deadline(state, site, away, advanced) for site in wanted - ready), default=now)
        if now < closes_at:
            return Wait(closes_at)
    if lacking := earlier - ready:
        return Record(ended(why=f"the sum must be repeated, and lacks {', '.join(sorted(lacking))}"))
    if len(wanted & ready) < quorum:
        return Record(ended(why=f"fewer than {quorum} sites can add their tests"))
    return Record(events.TestSumBegun(at=now, members=tuple(sorted(wanted & ready))))


def _decide_test_sum(state: JobState, away: Mapping[str, float], now: float) -> Record | Wait:
    """Open the sum of the tests once all members have revealed their shares, or void it if one cannot."""
    summing = state.test_sum
    assert summing.begun is not None, "the members have been named"
    owing = set(summing.members) - summing.posts_of(Step.REVEAL).keys()
    if not owing:
        return Record(summed_test.open_sum(state, now))
    # A member's secrets end with its session.
    present = set(state.untested_sites) - state.failed_sites.keys() - away.keys() - summing.out
    lost = owing - present
    deadline = summing.begun.at + state.plan.rounds.deadline_s + state.plan.rounds.grace_s
    if not lost and now < deadline:
        return Wait(deadline)
    missing = lost or owing - summing.posts_of(summing.step).keys()
    return Record(events.TestSumVoided(at=now, missing=tuple(sorted(missing))))


def _decide_test(
    state: JobState, away: Mapping[str, float], advanced: Mapping[str, float], now: float
) -> Record | Wait:
    """Complete the job once each site has sent its test, has failed, is excused, or has missed its deadline.

    A quorum does not end the wait, because no other site can score a site's test patients.
    """
    awaited = set(state.untested_sites) - state.failed_sites.keys() - _excused(away)
    closes_at = max((_test_deadline(state, site, away, advanced) for site in awaited), default=now)
    if now < closes_at:
        return Wait(closes_at)
    return Record(events.JobCompleted(at=now, missing=state.untested_sites))


def _test_deadline(state: JobState, site: str, away: Mapping[str, float], advanced: Mapping[str, float]) -> float:
    """Return the time until which the job waits for a site's test."""
    plan = state.plan
    allowed_s = plan.rounds.deadline_s + plan.rounds.grace_s
    if state.is_test_reopened:
        allowed_s = max(allowed_s, _MIN_REOPENED_S)

    deadline = state.opened_at + allowed_s
    if plan.evaluation.train_alone and not plan.is_external(site):
        # Training alone takes all rounds again, and two more evaluations.
        deadline = state.opened_at + (plan.rounds.count + 3) * allowed_s
        if site in away:
            # A disconnected site gets only the usual time to come back.
            deadline = min(deadline, max(away[site], state.opened_at) + allowed_s)
    # A test that still advances is not cut off, and neither is one that has waited for the other sites.
    counts_from = max(advanced.get(site, state.opened_at), state.test_sum.asked_at.get(site, state.opened_at))
    return max(deadline, counts_from + allowed_s)


def _decide_only_test(
    state: JobState, away: Mapping[str, float], advanced: Mapping[str, float], now: float
) -> Record | Wait:
    """Decide for a job whose sites are all external. Its tests are its whole result, so they need a quorum."""
    if state.tested is None:
        return Record(events.ModelSelected(at=now, missing=()))
    quorum = state.plan.rounds.quorum
    left = len(state.tested) + len(set(state.untested_sites) - state.failed_sites.keys())
    if left < quorum:
        return Record(_quorum_lost(state, left, now))
    if len(state.tested) < quorum:
        return Wait(None)
    decision = _decide_test(state, away, advanced, now)
    if isinstance(decision, Record) and not state.has_test_scores:
        return Record(events.JobFailed(at=now, reason=Reason.QUORUM_LOST, message=_NOTHING_SCORED))
    return decision


def _act_on(verdict: Proceed | QuorumLost | Wait, ending: events.AnyEvent, state: JobState) -> Record | Wait:
    """Turn the verdict on whether the current phase is over into the aggregator's next action.

    If the job proceeds, the event `ending` is recorded. If the quorum is lost, the job's failure is recorded.
    """
    match verdict:
        case Proceed():
            return Record(ending)
        case QuorumLost(left):
            return Record(_quorum_lost(state, left, ending.at))
        case Wait():
            return verdict


def _delivery(state: JobState, arrived: Mapping[str, float], away: Mapping[str, float]) -> Delivery:
    """Describe the open phase. A failed site counts as away since its failure, even if it is still connected."""
    away_since = dict(away)
    for site, failed_at in state.failed_sites.items():
        away_since[site] = min(away.get(site, failed_at), failed_at)
    healthy = state.sites_without_findings
    if state.closed is not None or not healthy.issuperset(state.arrivals):
        healthy = frozenset()  # the round has an update with findings, so any sites can finish it
    return Delivery(frozenset(state.expected_sites), arrived, away_since, frozenset(state.failed_sites), healthy)


def _quorum_lost(state: JobState, left: int, now: float) -> events.JobFailed:
    """Return the job's failure, with the reason why each site is gone."""
    gone = []
    for name, site in state.sites.items():
        if site.crash:
            gone.append(f"{name} ({site.reason_gone}: {site.crash})")
        elif site.failure is not None and site.is_rejected and not site.is_dismissed:
            gone.append(f"{name} ({site.reason_gone}: {site.failure.message})")
        elif site.reason_gone:
            gone.append(f"{name} ({site.reason_gone})")
    message = f"{describe_lost_quorum(left, state.plan)}: {', '.join(gone)}"
    return events.JobFailed(at=now, reason=Reason.QUORUM_LOST, message=message[:1024])
