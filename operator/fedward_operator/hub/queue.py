"""Decide when a job may start at its sites, and which of its trainers must run. This module does no I/O.

A job is released, which allows its trainers to start, once a quorum of sites has admitted it. All sites serve jobs in
the order of their release (`site/queue.py`). A slot is a site's room for one running trainer. A job keeps it only while
a quorum is training or the aggregator awaits that site's work. So a job that holds a slot advances, and the job that
was released first gets every slot that it can use.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from fedward_operator import conditions, reasons, waiting
from fedward_operator.api.job import quorum_of
from fedward_operator.api.turn import Demand, Turn
from fedward_operator.hub.observed import Observed
from fedward_operator.hub.upgrades import find_outdated_sites
from fedward_operator.pods import Problem
from fedward_protocol.plan.evaluation import quorum_sites
from fedward_protocol.reasons import Reason

PATIENCE = timedelta(minutes=2)
"""How long a job that cannot advance keeps its trainers running although other jobs wait for their sites.

This keeps the restart of a pod from costing the job a round's work.
"""

_ENDING = ("Evaluating", "Completed")


@dataclass(frozen=True, slots=True)
class Standing:
    """The priority that a job requests in its sites' queues, and what the job is waiting for.

    Attributes:
        turns: the job's priority in each site's queue, by the site's name.
        stalled_since: since when a job that was allowed to start has had too few trainers to advance.
        waits_for: what keeps the job from advancing, if that is admission, room at a site, a repair or an upgrade.
        position: its worst position in any site's queue, if it waits for room there.
        again_s: the seconds after which the priorities change even if nothing else does.
    """

    turns: Mapping[str, Turn] = field(default_factory=dict)
    stalled_since: datetime | None = None
    waits_for: Problem | None = None
    position: int | None = None
    again_s: float | None = None

    @property
    def released_at(self) -> datetime | None:
        """When the job's trainers were allowed to start; None while too few sites have admitted it."""
        return next((conditions.read_time(turn.order) for turn in self.turns.values() if turn.order), None)


def standing_of(seen: Observed) -> Standing:
    """Compute the priority that a running job requests in each site's queue, and what the job is waiting for."""
    sites = seen.sites or ()
    if outdated := find_outdated_sites(seen):
        # That can take weeks, so no trainer keeps its GPU. Each one starts again with its site's new image.
        return Standing(dict.fromkeys(sites, Turn()), waits_for=outdated)

    counted = quorum_sites(sites, seen.spec.evaluation)
    quorum = quorum_of(seen.spec.rounds, len(counted))
    admitting = [site for site in counted if _has_admitted(seen, site)]
    order = _order(seen)
    if order is None and len(admitting) < quorum:
        return Standing(dict.fromkeys(sites, Turn()), waits_for=_waits_for(seen, counted, admitting, quorum))

    stalled_since = _stalled_since(seen, admitting, quorum)
    left_s = (stalled_since + _patience(seen, admitting, quorum) - seen.now).total_seconds() if stalled_since else None
    gives_way = left_s is not None and left_s <= 0
    waits_for = seen.obstacle
    if stalled_since and not _is_sum_blocked(seen):
        waits_for = _waits_for(seen, counted, admitting, quorum) or waits_for
    if gives_way and len(admitting) < quorum and not _is_ending(seen):
        return Standing(dict.fromkeys(sites, Turn()), waits_for=waits_for)

    order = order or seen.now.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    awaited = {site.name for site in seen.progress.sites if site.awaited} if seen.progress and _serves(seen) else set()
    wanted = Demand.FINISHING if _is_ending(seen) else Demand.NEEDED
    turns = {}
    for site in sites:
        if site in seen.skewed:
            turns[site] = Turn()  # it has a SiteJob if it got the job before the hub knew its version
            continue
        takes_part = site in counted or _is_ending(seen)
        is_needed = site in awaited or (takes_part and not gives_way)
        demand = wanted if is_needed else Demand.STANDBY
        turns[site] = Turn(demand=demand, order=order, disconnected=_is_replaceable(seen, site))
    positions = (part.position for part in seen.site_jobs.values() if part.position is not None)
    position = max(positions, default=None) if stalled_since else None
    return Standing(turns, stalled_since, waits_for, position, None if gives_way else left_s)


def skew_problem(seen: Observed, sites: Sequence[str]) -> Problem:
    """Return the problem of a job that cannot reach its quorum without `sites`, whose releases do not fit the hub."""
    return Problem(reasons.VERSION_SKEW, ". ".join(seen.skewed[site] for site in sites)[:2048])


def _patience(seen: Observed, admitting: Sequence[str], quorum: int) -> timedelta:
    """Return how long a stalled job keeps its slots.

    Secure aggregation needs a quorum of trainers at the same time, so it waits for those that are on their way.
    """
    states = [seen.site_jobs[site].state for site in admitting if seen.connected.get(site)]
    expected = sum(state == reasons.TRAINING or state in waiting.ON_ITS_WAY for state in states)
    return waiting.PATIENCE if seen.is_masked and _serves(seen) and expected >= quorum else PATIENCE


def _order(seen: Observed) -> str | None:
    """Return when the job's trainers were first allowed to start, which orders the sites' queues; None if not yet."""
    parts = (part for part in seen.site_jobs.values() if not part.suspend)
    return min(filter(None, (part.turn.order for part in parts if part.turn)), default=None)


def _has_admitted(seen: Observed, site: str) -> bool:
    part = seen.site_jobs.get(site)
    return part is not None and part.admitted and not _has_failed(seen, site) and site not in seen.skewed


def _has_failed(seen: Observed, site: str) -> bool:
    part = seen.site_jobs.get(site)
    return site in seen.revoked or (part is not None and part.ended and part.state == reasons.FAILED)


def _is_replaceable(seen: Observed, site: str) -> bool:
    """Return whether a site reports its trainer's node as unreachable, and that trainer is not connected."""
    part = seen.site_jobs.get(site)
    if part is None or part.state != reasons.NODE_UNREACHABLE or seen.progress is None:
        return False
    return any(each.name == site and each.state in ("Lost", "Absent") for each in seen.progress.sites)


def _serves(seen: Observed) -> bool:
    """Return whether a pod of the aggregator is ready."""
    return any(pod.ready for pod in seen.pods)


def _is_sum_blocked(seen: Observed) -> bool:
    """Return whether a sum waits for a person, and not just for trainers that have made room for other jobs."""
    if seen.obstacle is None or seen.obstacle.reason != Reason.SUM_BLOCKED:
        return False
    has_yielded = False
    for site in quorum_sites(seen.sites or (), seen.spec.evaluation):
        part = seen.site_jobs.get(site)
        if part is None or not seen.connected.get(site):
            return True
        if part.reason == reasons.YIELDED:
            has_yielded = True
        elif part.state != reasons.TRAINING:
            return True
    return not has_yielded


def _is_ending(seen: Observed) -> bool:
    # A job without rounds waits for its quorum's evaluations without a deadline, like any round.
    return seen.progress is not None and seen.progress.state in _ENDING and seen.rounds > 0


def _stalled_since(seen: Observed, admitting: Sequence[str], quorum: int) -> datetime | None:
    """Return since when the job has had too few ready trainers to advance; None if it is not stalled.

    A site counts as ready if it has merely paused this job's trainer in favour of another job.
    """
    before = conditions.read_time(seen.status.get("stalledSince"))
    if not _serves(seen) or _is_sum_blocked(seen):
        return before or seen.now
    if seen.progress is not None and seen.progress.state == "Aggregating" and not seen.is_masked:
        return None
    # A site's operator and its trainer connect separately, and either one shows that the site is there.
    attending = {site.name for site in seen.progress.sites if site.state == "Training"} if seen.progress else set()
    parts = [seen.site_jobs[site] for site in admitting if seen.connected.get(site) or site in attending]
    ready = sum(part.state in (reasons.TRAINING, reasons.COMPLETED) or part.reason == reasons.YIELDED for part in parts)
    starting = sum(part.state == reasons.STARTING or part.reason == reasons.WAITING_FOR_RELEASE for part in parts)
    if ready >= quorum:
        return None
    # A trainer that starts may never run, so it neither begins nor ends a stall.
    return before if ready + starting >= quorum else before or seen.now


def _waits_for(seen: Observed, counted: Sequence[str], admitting: Sequence[str], quorum: int) -> Problem | None:
    failed = [site for site in counted if _has_failed(seen, site)]
    if len(counted) - len(failed) < quorum:
        if _is_ending(seen):  # the final evaluation needs no quorum
            return None
        return Problem(
            reasons.WAITING_FOR_REPAIR, f"the quorum is {quorum}, and these sites have failed: {', '.join(failed)}"
        )
    skewed = [site for site in counted if site in seen.skewed]
    if len(counted) - len({*failed, *skewed}) < quorum:
        return None if _is_ending(seen) else skew_problem(seen, skewed)
    answered = {
        site: part for site, part in seen.site_jobs.items() if site in counted and part.state != reasons.PENDING
    }
    against = [f"{site} ({part.reason})" for site, part in answered.items() if site not in (*admitting, *skewed)]
    if len(admitting) < quorum and against:
        count = f"{len(admitting)} of {len(counted)} sites have admitted the job and the quorum is {quorum}"
        declined = [site for site, part in answered.items() if part.reason == reasons.DECLINED]
        if declined and len(counted) - len({*declined, *failed}) < quorum:
            text = f"the job cannot reach its quorum of {quorum}, because it was declined by {', '.join(declined)}"
            return Problem(reasons.WAITING_FOR_ADMISSION, text)
        against += [f"{site} (no answer yet)" for site in counted if site not in answered and site not in skewed]
        return Problem(reasons.WAITING_FOR_ADMISSION, f"{count}; waiting for {', '.join(against)}")
    places = [f"position {part.position} in the queue at {site}" for site, part in answered.items() if part.position]
    return Problem(reasons.WAITING_FOR_TURN, "; ".join(places)) if places else None
