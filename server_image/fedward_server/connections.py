"""Which sites are connected, the clock, and notifying tasks of changes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from fedward_protocol.wire import federation_pb2 as pb
from fedward_server.state import JobState, Phase

HEARTBEAT_S = 2.0
"""How often both ends send a heartbeat."""
SILENCE_S = 8.0
"""A site counts as disconnected after this many seconds without a message. That is four missed heartbeats."""
_NEXT_WINDOW_S = 86_400.0
"""The time within which the next window of a hospital's daily schedule opens."""


@dataclass(eq=False)
class Session:
    """One `Attend` stream of a site."""

    site: str
    over: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the stream must end: the site was silent, has left, or has reconnected."""
    issued_at: float = 0.0
    """When the certificate of this stream was issued, in Unix seconds."""


@dataclass
class Connection:
    """A site's connection since this process started. It is not in the journal, so a restart clears it."""

    away_since: float | None
    seen_at: float = 0.0
    progress: pb.Progress | None = None
    session: Session | None = None
    bytes_up: int = 0
    bytes_down: int = 0
    fetched: dict[bytes, int] = field(default_factory=dict)
    """The lengths of the models and patches requested since the last update or evaluation, by digest."""
    refusals: int = 0
    attaches: int = 0
    losses: int = 0
    delivering_at: float | None = None
    """When the site last requested or read a model after the job had completed."""
    is_delivered: bool = False
    """Whether the site has downloaded the completed job's model to its end."""
    advanced_at: float = 0.0
    """When the site last reported that its preparation or evaluation advances, or else when the wait began."""
    has_advanced: bool = False
    """Whether `advanced_at` is the time of such a report."""
    busy_since: float | None = None
    """Since when the site has been waiting for its GPU, whose memory other programs hold."""

    def note_gpu(self, progress: pb.Progress, now: float) -> None:
        """Record whether the site waits for its GPU."""
        if not progress.waits_for_gpu:
            self.busy_since = None
        elif self.busy_since is None:
            self.busy_since = now

    def note_advance(self, now: float) -> None:
        """Record the site's report that its preparation or evaluation advances."""
        self.advanced_at = now
        self.has_advanced = True


class Connections:
    """The connections of the plan's sites. A site that has not connected yet is away since the process started.

    Attributes:
        excused: the sites whose hospitals do not let the job run at present. The hub sends them again after a restart.
        scheduled: the sites that have been outside the hours of their schedule since this process started.
    """

    def __init__(self, sites: Iterable[str], now: float, *, has_firm_deadline: bool = False) -> None:
        self._has_firm_deadline = has_firm_deadline
        self._connections = {site: Connection(away_since=now, advanced_at=now) for site in sites}
        self._is_any_started = False
        self.excused: frozenset[str] = frozenset()
        self.scheduled: frozenset[str] = frozenset()

    def note_trainer(self, now: float) -> None:
        """Record that a trainer runs before the first round.

        The wait for the others begins with the first one, because approvals and queues can take days before that.
        """
        if self._is_any_started:
            return
        self._is_any_started = True
        for connection in self._connections.values():
            connection.advanced_at = now

    def of(self, site: str) -> Connection:
        """Return a site's connection; KeyError when it is not in the plan."""
        return self._connections[site]

    def connect(self, site: str, now: float) -> Session:
        """Begin a session, and end the site's previous one if it is still open."""
        connection = self._connections[site]
        if connection.session is not None:
            connection.session.over.set()
        connection.session = Session(site)
        connection.away_since, connection.seen_at, connection.progress = None, now, None
        connection.busy_since = None
        connection.attaches += 1
        return connection.session

    def seen(self, site: str, now: float) -> None:
        """Record that the site has sent or read something."""
        self._connections[site].seen_at = now

    def take_progress(self, site: str, progress: pb.Progress, now: float) -> None:
        """Store a site's latest progress report."""
        connection = self._connections[site]
        connection.progress = progress
        connection.note_gpu(progress, now)
        if progress.advances:
            connection.note_advance(now)

    def advanced(self) -> dict[str, float]:
        """Return when each site's preparation or evaluation was last known to advance."""
        return {site: each.advanced_at for site, each in self._connections.items()}

    def extensions(self, state: JobState) -> dict[str, float]:
        """Return the times of `advanced` from which the deadline of the job's open phase counts."""
        # The deadline that has cut a test off would cut it off again.
        if self._has_firm_deadline and not state.is_test_reopened:
            return {}
        if state.phase is Phase.TRAINING:
            # A restart of this process does not extend a round, which a site can miss without lasting loss.
            return {site: each.advanced_at for site, each in self._connections.items() if each.has_advanced}
        times = self.advanced()
        if state.phase is Phase.EVALUATING:
            # The last scores cannot be made up later, and the end of a window can interrupt them.
            for site in self.scheduled.intersection(times):
                times[site] = max(times[site], state.opened_at + _NEXT_WINDOW_S)
        return times

    def disconnect(self, session: Session, now: float) -> None:
        """End a session; the site is away unless it has reconnected."""
        session.over.set()
        connection = self._connections[session.site]
        if connection.session is session:
            connection.session, connection.away_since, connection.progress = None, now, None
            connection.busy_since = None

    def expire(self, now: float) -> list[str]:
        """End the sessions of sites that were silent for too long, and return those sites."""
        silent = [
            each.session
            for each in self._connections.values()
            if each.session is not None and now >= each.seen_at + SILENCE_S
        ]
        for session in silent:
            self.disconnect(session, now)
        return [session.site for session in silent]

    def next_expiry(self) -> float | None:
        """Return when the next session expires unless something is received."""
        connected = (each for each in self._connections.values() if each.session is not None)
        return min((each.seen_at + SILENCE_S for each in connected), default=None)

    def away(self) -> dict[str, float]:
        """Return which sites are not connected, and since when."""
        return {site: each.away_since for site, each in self._connections.items() if each.away_since is not None}

    def unavailable(self, state: JobState) -> dict[str, float]:
        """Return the sites of `away` and, in a round, those that wait for their GPU, each with since when.

        A quorum then goes on after the grace period, instead of waiting for each round's deadline.
        """
        if state.phase is not Phase.TRAINING or state.tested is not None:
            return self.away()  # the last scores cannot be made up later
        busy = {site: each.busy_since for site, each in self._connections.items() if each.busy_since is not None}
        return busy | self.away()


class ChangeNotifier:
    """Wakes subscribers; notifications that a busy subscriber missed count as one.

    If each site's update woke the streams of all sites, a round's work would grow with the square of their number.
    """

    def __init__(self) -> None:
        self._subscribers: dict[asyncio.Event, str | None] = {}

    def notify(self, site: str | None = None) -> None:
        """Wake all subscribers or, if `site` is given, all except those that subscribed for another site."""
        for subscriber, interest in self._subscribers.items():
            if site is None or interest in (None, site):
                subscriber.set()

    @contextmanager
    def subscribe(self, site: str | None = None) -> Iterator[asyncio.Event]:
        """Provide, for a `with` block, an `asyncio.Event` that `notify` sets.

        With `site`, notifications about other sites do not set it. Clear the event before reading the job's state, so
        that no change is missed.
        """
        subscriber = asyncio.Event()
        self._subscribers[subscriber] = site
        try:
            yield subscriber
        finally:
            del self._subscribers[subscriber]


class Clock:
    """Wall time read once, then advanced by the monotonic clock: setting the wall clock moves no deadline.

    `not_before` is the time of the last event in the journal: events stay in order even if the wall clock was set back
    while the process was down.
    """

    def __init__(self, not_before: float) -> None:
        self._offset = max(time.time(), not_before) - time.monotonic()

    def now(self) -> float:
        """Return the time in Unix seconds."""
        return self._offset + time.monotonic()

    def call_at(self, when: float, callback: Callable[[], object]) -> asyncio.TimerHandle:
        """Call `callback` on the event loop at `when`."""
        return asyncio.get_running_loop().call_later(max(0.0, when - self.now()), callback)


async def wait_for_change(clock: Clock, changed: asyncio.Event, until: float | None) -> None:
    """Wait for a notification, at most until `until`."""
    if until is None:
        await changed.wait()
        return
    alarm = clock.call_at(until, changed.set)
    try:
        await changed.wait()
    finally:
        alarm.cancel()
