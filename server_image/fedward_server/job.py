"""The main loop of an aggregator's job, which records events and carries out the job's next step.

The function `decide` chooses that step, such as opening or aggregating a round, from the job's state.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from fedward_protocol.classifier import fallback_round
from fedward_protocol.normalisation import norm_of
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import Layout, TensorFile
from fedward_server import events
from fedward_server.aggregation import Aggregated, aggregate_round, check_enough
from fedward_server.connections import ChangeNotifier, Clock, Connections, wait_for_change
from fedward_server.decide import Aggregate, Decision, Record, Wait, decide
from fedward_server.journal import Journal
from fedward_server.messages import model_ref
from fedward_server.metrics import Metrics
from fedward_server.models import Models
from fedward_server.screening import trained_tensors
from fedward_server.state import JobState, Step
from fedward_server.transitions import apply
from fedward_server.unmasking import Encoding, propose_encoding
from fedward_server.uploads import Uploads

STORAGE_RETRY_S = 2.0
"""How soon a write that found no space is tried again."""
INITIAL_MODEL_RETRY_S = 0.1
"""How often the file of the initial model is looked for."""

_AT_ONCE = float("-inf")
_OF_ONE_SITE = (events.SiteJoined, events.UpdateArrived, events.UpdateReady, events.TestReady, events.SumPosted)
"""The events that concern only the site that caused them, so that the other sites' streams need not wake up."""

log = logging.getLogger(__name__)


class Job:
    """A running job: its state, its storage, and the loop that advances it.

    The state changes only in `record`, after the event is durable, so everything in `state` survives a crash.
    """

    def __init__(
        self,
        state: JobState,
        journal: Journal,
        models: Models,
        uploads: Uploads,
        clock: Clock,
        metrics: Metrics,
        *,
        waits_for_repair: bool = False,
        has_firm_deadline: bool = False,
    ) -> None:
        self.waits_for_repair = waits_for_repair
        self.state = state
        self.journal = journal
        self.models = models
        self.uploads = uploads
        self.clock = clock
        self.metrics = metrics
        self.changes = ChangeNotifier()
        self.connections = Connections(state.plan.sites, clock.now(), has_firm_deadline=has_firm_deadline)
        self._recording = asyncio.Lock()
        self._layout: Layout | None = None
        self._proposals: dict[int, asyncio.Future[Encoding]] = {}

    @property
    def plan(self) -> Plan:
        """The job's plan."""
        return self.state.plan

    @property
    def layout(self) -> Layout:
        """The layout of the global model, the same in every round.

        Raises:
            RefusedError: MODEL_UNKNOWN, there is no model yet.
        """
        if self._layout is None:
            if self.state.latest is None:
                raise RefusedError(Reason.MODEL_UNKNOWN, "the initial model is not there yet")
            self._layout = Layout.read(self.models.path(self.state.latest.round))
        return self._layout

    async def proposed_encoding(self, state: JobState) -> Encoding:
        """Return the encoding that the sites receive in the open round of secure aggregation."""
        if state.round not in self._proposals:
            model = TensorFile(self.models.path(state.round - 1))
            self._proposals = {state.round: asyncio.ensure_future(asyncio.to_thread(propose_encoding, state, model))}
        return await asyncio.shield(self._proposals[state.round])

    async def record(self, make_event: Callable[[JobState, float], events.AnyEvent | None]) -> None:
        """Record an event durably, then apply it to the state.

        Args:
            make_event: returns the event for the current state and time, or None; no other event comes in between.

        Raises:
            RefusedError: STORAGE_FULL, or whatever `make_event` raises; the state is as before.
        """
        # Shielded: a caller that is cancelled half-way must not leave an event in the journal and not in the state.
        await asyncio.shield(asyncio.ensure_future(self._record(make_event)))

    async def _record(self, make_event: Callable[[JobState, float], events.AnyEvent | None]) -> None:
        async with self._recording:
            event = make_event(self.state, self.clock.now())
            if event is None:
                return
            if isinstance(event, (events.UpdateArrived, events.SiteEvaluated)):
                event = event.model_copy(update={"nbytes_down": self._take_fetched(event.site)})
            await self.journal.append(event)
            self.metrics.storage_full.set(0)
            before = self.state
            self.state = apply(before, event)
            self.metrics.take(before, event)
        # A site that joins is logged each time it connects.
        if not isinstance(event, (events.SiteJoined, events.SumPosted)):
            log.info(event.kind, extra=_log_fields(event))
        opens_step = (self.state.sum_step, self.state.test_sum.step) != (before.sum_step, before.test_sum.step)
        self.changes.notify(event.site if isinstance(event, _OF_ONE_SITE) and not opens_step else None)

    def _take_fetched(self, site: str) -> int:
        """Return how many bytes a site has asked to download since the last call, and reset that counter.

        The result is 0 in the ordinary case that the number equals the size of the latest model.
        """
        fetched = self.connections.of(site).fetched
        nbytes = sum(fetched.values())
        fetched.clear()
        if self.state.latest and nbytes == self.state.latest.nbytes:
            return 0
        return nbytes

    async def run(self, initial: Path) -> None:
        """Run the job until it has completed or failed. `initial` is the path where the initial model will appear."""
        with self.changes.subscribe() as changed:
            await asyncio.to_thread(self._delete_unneeded, self.state)
            while not self.state.is_over:
                changed.clear()
                try:
                    until = await self._step(initial)
                except RefusedError as error:
                    until = await self._pause_or_fail(error)
                if until is not _AT_ONCE:
                    await wait_for_change(self.clock, changed, until)
        if self.state.spent_sites:  # no aggregation has deleted the updates of the dropped round
            await asyncio.to_thread(self._delete_unneeded, self.state)

    async def _step(self, initial: Path) -> float | None:
        """Carry out the next decision; return the Unix time of the next step, or None to wait for a change."""
        now = self.clock.now()
        check_enough(self.plan.aggregation, self.plan.rounds.quorum)
        for site in self.connections.expire(now):
            self.lost(site)
            self.changes.notify()
        if self.state.latest is None and not await self._adopt_initial_model(initial):
            return now + INITIAL_MODEL_RETRY_S
        match self._decide(self.state, now):
            case Record():
                await self.record(self._decide_event)
                if self.state.sum_step == Step.READY and self.state.masking and self.state.masking.voided:
                    await asyncio.to_thread(self._delete_unneeded, self.state)
                return _AT_ONCE
            case Aggregate(closed):
                await self._aggregate(closed)
                return _AT_ONCE
            case Wait(until):
                expiry = self.connections.next_expiry()
                return min((at for at in (until, expiry) if at is not None), default=None)

    def _decide(self, state: JobState, now: float) -> Decision:
        return decide(
            state,
            self.connections.unavailable(state),
            now,
            waits_for_repair=self.waits_for_repair,
            advanced=self.connections.extensions(state),
            excused=self.connections.excused,
        )

    def _decide_event(self, state: JobState, now: float) -> events.AnyEvent | None:
        # Decided again, because an update may have arrived before the lock was free.
        decision = self._decide(state, now)
        return decision.event if isinstance(decision, Record) else None

    async def _adopt_initial_model(self, initial: Path) -> bool:
        """Record the file `initial` as the model of round 0; return False if it is not there yet."""
        if not await asyncio.to_thread(initial.is_file):
            return False
        model = await asyncio.to_thread(self.models.adopt, initial)
        norm = await asyncio.to_thread(self._norm_for_screening, model.round)
        await self.record(lambda _, now: events.ModelMade(at=now, model=model, seconds=0.0, shares={}, norm=norm))
        return True

    def _norm_for_screening(self, round_number: int) -> float | None:
        """Return a model's norm if masked updates are screened against it, which `decide` does without any file."""
        if not self.plan.aggregation.is_secure:
            return None
        model = TensorFile(self.models.path(round_number))
        return norm_of(model, model.layout, trained_tensors(model.layout, self.plan))

    async def _aggregate(self, closed: events.RoundClosed) -> None:
        """Make and record the model of a closed round, and only then delete the round's updates."""
        started = self.clock.now()
        updates = []
        for site in sorted(closed.counted):
            update = self.state.arrivals[site]
            updates.append((update, self.uploads.path(update.attempt, update.round, update.site, update.digest)))
        # A thread, because a large model takes seconds and heartbeats must be answered.
        made = await asyncio.to_thread(self._make_model, self.state, closed.round, updates)
        model = events.Model(round=closed.round, digest=made.model.digest, nbytes=made.model.nbytes)
        norm = await asyncio.to_thread(self._norm_for_screening, closed.round)
        seconds = self.clock.now() - started
        event = partial(events.ModelMade, model=model, seconds=seconds, shares=made.shares, measures=made.measures)
        is_fallback = closed.round == fallback_round(self.plan)
        event = partial(event, is_fallback=is_fallback, norm=norm, total_weight=made.total_weight, changes=made.changes)
        await self.record(lambda _, now: event(at=now))
        for site, measure in made.measures.items():
            if measure.is_refused:
                log.warning("update refused", extra={"site": site, "round": closed.round, "norm": measure.norm})
        await asyncio.to_thread(self._delete_unneeded, self.state)

    def _make_model(
        self, state: JobState, round_number: int, updates: Sequence[tuple[events.UpdateArrived, Path]]
    ) -> Aggregated:
        """Aggregate a round's updates into a model file, and write the delta from the previous model to it."""
        made = aggregate_round(state, round_number, updates, self.models)
        if state.latest is None:
            return made
        before = self.models.path(state.latest.round)
        after = self.models.path(round_number)
        encoding = self.plan.transport.encoding
        patched = self.models.patches.add(round_number, before, state.latest.digest, after, made.model, encoding)
        return replace(made, model=patched)

    def _delete_unneeded(self, state: JobState) -> None:
        if state.latest is not None:
            self.models.keep(state.kept_models, state.latest.round)
            self.models.patches.keep(model_ref(state.latest))
            self.uploads.keep(state.kept_rounds)

    async def _pause_or_fail(self, error: RefusedError) -> float:
        """Retry after a full disk, which an administrator can repair, and fail the job for any other refusal."""
        if error.reason is Reason.STORAGE_FULL:
            self.metrics.storage_full.set(1)
            log.error("no space left, trying again", extra={"detail": error.detail})
            return self.clock.now() + STORAGE_RETRY_S
        await self.record(lambda _, now: events.JobFailed(at=now, reason=error.reason, message=error.detail))
        return _AT_ONCE

    def lost(self, site: str) -> None:
        """Log that a site's connection was lost, and count it for the metrics."""
        self.connections.of(site).losses += 1
        log.warning("site lost", extra={"site": site, "round": self.state.round})


def _log_fields(event: events.AnyEvent) -> dict[str, object]:
    if isinstance(event, events.ModelMade):
        return {"round": event.model.round, "nbytes": event.model.nbytes, "seconds": round(event.seconds, 3)}
    fields = {}
    for name in ("site", "round", "attempt", "reason", "nbytes", "samples", "why", "missing", "seconds"):
        value = getattr(event, name, None)
        if value not in (None, ()):
            fields[name] = value
    # `logging` reserves the name "message".
    if (message := getattr(event, "message", None)) is not None:
        fields["detail"] = message
    return fields
