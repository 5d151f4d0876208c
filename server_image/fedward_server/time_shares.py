"""Divide a round's time at each site into training, transfer and idle time.

Only the journal is used, so a restarted aggregator finds the same, and nothing more leaves a hospital for it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from fedward_server import events
from fedward_server.state import JobState, Step

SITE_STAGES = ("fetch", "evaluate", "train", "filter", "submit")

_CLOCK_TOLERANCE = 1.01
"""A site's clock may run this much faster than the hub's."""


@dataclass(frozen=True, slots=True)
class RoundTimes:
    """A round that has ended.

    Attributes:
        seconds: from its opening to its model.
        shares: by site, the shares of `training`, `transfer`, `idle` and `unaccounted`, which add up to 1. An activity
            whose time is not known is absent.
        arrived: the sites whose updates it has received.
    """

    seconds: float
    shares: Mapping[str, Mapping[str, float]]
    arrived: frozenset[str]


def stages_of(update: events.UpdateArrived, opened_at: float) -> dict[str, float]:
    """Return the seconds that a site spent fetching, evaluating, training, filtering and submitting in a round.

    Most are reported by the site. A duration that is not positive, or longer than the time since `opened_at`, is left
    out, because it would distort the cumulative metrics for good.
    """
    report, release = update.report, update.release
    reported = (
        report.fetch_seconds,
        report.evaluate_seconds,
        report.train_seconds,
        release.filter_seconds if release is not None else 0.0,
        update.submit_seconds,
    )
    stages = zip(SITE_STAGES, reported, strict=True)
    return {stage: seconds for stage, seconds in stages if 0 < seconds <= update.at - opened_at}


class RoundTimer:
    """Times each round. A site is idle while the hub has all that it needs from it, by the hub's clock.

    Attributes:
        last: the last round that has ended. It is replaced as a whole, so another thread may read it.
    """

    def __init__(self) -> None:
        self.last: RoundTimes | None = None
        self._idle_since: dict[str, float] = {}
        self._idle_spans: dict[str, list[tuple[float, float]]] = {}

    def take(self, before: JobState, event: events.AnyEvent) -> None:
        """Follow a new or replayed event; `before` is the state in which it happened."""
        match event:
            case events.UpdateReady() | events.UpdateArrived():
                self._idle_since.setdefault(event.site, event.at)
            case events.SumBegun():
                self._end_idling(event.roster.members, event.at)
            case events.SumPosted() if before.masking is not None and event.step in (Step.KEYS, Step.SHARES):
                self._idle_since.setdefault(event.site, event.at)
                if len(before.masking.posts_of(event.step)) + 1 == len(before.masking.members):
                    self._end_idling(before.masking.members, event.at)  # the next step opens
            case events.UpdatesRefused():
                self._end_idling(event.measures, event.at)
            case events.SumVoided() | events.AttemptStarted():
                self._end_idling(before.sites, event.at)
            case events.ModelMade():
                self._end_idling(before.sites, event.at)
                if before.closed is not None:
                    self.last = self._time_round(before, max(0.0, event.at - before.opened_at))
                self._idle_spans = {}

    def _end_idling(self, sites: Iterable[str], now: float) -> None:
        for site in sites:
            if site in self._idle_since:
                self._idle_spans.setdefault(site, []).append((self._idle_since.pop(site), now))

    def _time_round(self, state: JobState, round_s: float) -> RoundTimes:
        shares = {}
        for site in state.expected_sites if round_s else ():
            seconds = self._seconds_of(site, state, round_s)
            total_s = max(round_s, sum(seconds.values()))
            seconds["unaccounted"] = total_s - sum(seconds.values())
            shares[site] = {activity: each / total_s for activity, each in seconds.items()}
        return RoundTimes(round_s, shares, frozenset(state.arrivals))

    def _seconds_of(self, site: str, state: JobState, round_s: float) -> dict[str, float]:
        """Return the seconds of the activities that are known."""
        # A round that was opened again counts from then.
        spans = [(max(start, state.opened_at), end) for start, end in self._idle_spans.get(site, ())]
        idle_s = sum(end - start for start, end in spans if end > start)
        update = state.arrivals.get(site)
        if update is None:
            return {"idle": idle_s} if idle_s else {}

        stages = stages_of(update, state.opened_at)
        seconds = {"idle": idle_s}
        if sum(stages.values()) > _CLOCK_TOLERANCE * (round_s - idle_s):
            # The report is false, or of work that was done before the round opened again.
            return seconds
        if "train" in stages:  # a gateway withholds it if only noisy scores may leave
            seconds["training"] = stages["train"] + stages.get("evaluate", 0.0)
        seconds["transfer"] = sum(stages.get(stage, 0.0) for stage in ("fetch", "filter", "submit"))
        return seconds
