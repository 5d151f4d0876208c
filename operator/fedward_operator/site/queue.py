"""Share a hospital's slots among the jobs that its policy admits. Nothing here reads or writes anything.

`hub/queue.py` gives each job its turn. Placing pods and sharing GPUs with other work is left to Kubernetes and Kueue.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any

from fedward_operator import conditions, reasons
from fedward_operator.api.turn import Demand, Turn

_PATIENCE = timedelta(minutes=3)
"""How long a trainer that has a problem keeps its slot from other jobs."""
_PATIENCE_STARTING = timedelta(minutes=15)
"""How long a starting trainer without a known problem keeps its slot.

Pulling a large image takes long, and a failing mount looks the same.
"""
_LEVELS = {Demand.FINISHING: 0, Demand.NEEDED: 1, Demand.STANDBY: 2}


@dataclass(frozen=True, slots=True)
class Candidate:
    """A job that the policy admits, and that has not ended.

    Attributes:
        turn: the hub's request to the site's queue; None with a hub of 0.2.
        status: the SiteJob's status for the current attempt.
    """

    name: str
    created: str
    turn: Turn | None
    has_trainer: bool
    status: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Place:
    """A job's place in the hospital's queue.

    Attributes:
        reason: why it has no slot; None if it has one.
        position: 1 for the job that gets the next free slot; None if it does not wait for one.
        holders: the SiteJobs that have the slots.
        behind: for a job that loses its slot because its trainer does not start, the order of the last job.
    """

    reason: str | None = None
    position: int | None = None
    holders: tuple[str, ...] = ()
    behind: str | None = None


def allocate(concurrency: int, candidates: Iterable[Candidate], now: datetime) -> dict[str, Place]:
    """Return each job's place. A job that gets a slot displaces the trainer that had it."""
    places, released = {}, []
    for each in candidates:
        if each.turn is not None and each.turn.demand is Demand.NONE:
            places[each.name] = Place(reasons.WAITING_FOR_RELEASE)
        else:
            released.append(each)
    ranks = {each.name: _rank(each, _demand(each, now)) for each in released}
    released.sort(key=lambda each: ranks[each.name])
    holders = tuple(each.name for each in released[:concurrency])
    places |= dict.fromkeys(holders, Place())
    last = max(map(_order, released), default=None)
    position = 0
    for each in released[concurrency:]:
        is_stuck = _is_stuck(each, now)
        is_requeued = is_stuck or "requeued" in each.status
        if not is_requeued and _rank(each, Demand.NEEDED) < ranks[holders[-1]]:
            places[each.name] = Place(reasons.YIELDED, holders=holders)
            continue
        position += 1
        reason = reasons.REQUEUED if is_requeued else reasons.WAITING_FOR_TURN
        places[each.name] = Place(reason, position, holders, last if is_stuck else None)
    return places


def patience_left_s(status: Mapping[str, Any], now: datetime) -> float | None:
    """Return the seconds until a trainer that does not run gives up its slot; None if there is no such trainer."""
    since = conditions.read_time(status.get("stalledSince"))
    if since is None:
        return None
    patience = _PATIENCE_STARTING if status.get("state") == reasons.STARTING else _PATIENCE
    return (since + patience - now).total_seconds()


def _is_stuck(candidate: Candidate, now: datetime) -> bool:
    is_refused = candidate.status.get("state") in (
        reasons.ADMISSION_REFUSED,
        reasons.NOT_CREATED,
        reasons.JOB_TOKEN_TOO_LONG,
    )
    left_s = patience_left_s(candidate.status, now)
    return (is_refused and not candidate.has_trainer) or (left_s is not None and left_s <= 0)


def _demand(candidate: Candidate, now: datetime) -> Demand:
    if _is_stuck(candidate, now):
        return Demand.STANDBY
    # The hub asks for a trainer again only once it has run, so a requeued job needs its next try in any case.
    if candidate.turn is None or "requeued" in candidate.status:
        return Demand.NEEDED
    return candidate.turn.demand


def _order(candidate: Candidate) -> str:
    return candidate.turn.order if candidate.turn else candidate.created


def _rank(candidate: Candidate, demand: Demand) -> tuple[int, bool, str, str, str]:
    """Return the key by which jobs get slots, the smallest first."""
    # Without the hub's turns nothing shows whether an earlier job could advance, so it displaces no trainer.
    keeps_slot = candidate.has_trainer and (demand is not Demand.NEEDED or candidate.turn is None)
    requeued = candidate.status.get("requeued") or {}
    order = max(_order(candidate), requeued.get("behind", ""))
    return _LEVELS[demand], not keeps_slot, order, requeued.get("time", ""), candidate.name
