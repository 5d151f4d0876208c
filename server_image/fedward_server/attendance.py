"""The `Attend` stream of each site: instructions and heartbeats out, progress and results in."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from functools import partial

from fedward_protocol.datasets.patient_counts import read_counts
from fedward_protocol.datasets.traits import GATEWAY_TRAITS, Trait, known_traits
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.rpc import SUPPORTED, crash_place, negotiate, peer_identity, peer_issued_at, to_message
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events, summed_test
from fedward_server.calls import Context, count_refusal, refusing
from fedward_server.connections import HEARTBEAT_S, Session, wait_for_change
from fedward_server.job import Job
from fedward_server.messages import (
    check_certificate,
    check_job,
    check_main_scores,
    check_metrics,
    check_not_dismissed,
    check_site,
    instruction_for,
    is_superseded,
    read_metrics,
    read_summaries,
)
from fedward_server.state import JobState, Phase
from fedward_server.sum_steps import is_asked, read_post, step_for

_MAX_TEXT_LENGTH = 200

log = logging.getLogger(__name__)


class Attendance:
    """Serves each site's bidirectional `Attend` stream, which carries its instructions, heartbeats and evaluations."""

    def __init__(self, job: Job) -> None:
        self._job = job

    async def attend(self, messages: AsyncIterator[pb.SiteMessage], context: Context) -> AsyncIterator[pb.HubMessage]:
        """Serve one site's stream, from its hello until either end closes it."""
        job = self._job
        hello = (await anext(messages, pb.SiteMessage())).hello
        async with refusing(job, "Attend", hello.site, context):
            check_site(peer_identity(context), hello.site, job.state)
            issued_at = peer_issued_at(context)
            check_certificate(hello.site, issued_at, job.state)
        try:
            check_job(hello.job, job.state)
            version = negotiate(SUPPORTED, hello.versions)
            if job.state.phase is Phase.WAITING:
                job.connections.note_trainer(job.clock.now())
            if not hello.is_preparing:
                await job.record(partial(_joined, hello))
        except RefusedError as error:
            count_refusal(job, error, hello.site, "Attend")
            yield pb.HubMessage(abort=to_message(error))
            return
        welcome = pb.Welcome(
            version=version, attempt=job.state.attempt, heartbeat_seconds=HEARTBEAT_S, packs=hello.packs
        )
        if hello.is_preparing:
            yield pb.HubMessage(welcome=welcome)
            async for message in self._follow_preparation(hello.site, issued_at, messages):
                yield message
            return
        session = job.connections.connect(hello.site, job.clock.now())
        session.issued_at = issued_at
        job.changes.notify()
        cases = {"training": hello.training_cases, "validation": hello.validation_cases, "skipped": hello.skipped_cases}
        fields = {"site": hello.site, "round": job.state.round, **cases, "software": hello.software[:_MAX_TEXT_LENGTH]}
        log.info("site attends", extra=fields)
        receiving = asyncio.create_task(self._receive(session, messages))
        try:
            yield pb.HubMessage(welcome=welcome)
            async for message in self._instructions(session):
                yield message
        finally:
            receiving.cancel()
            if job.connections.of(hello.site).session is session:
                job.connections.disconnect(session, job.clock.now())
                if not job.state.is_over and hello.site not in job.state.dismissed_sites:
                    job.lost(hello.site)
            job.changes.notify()

    async def _follow_preparation(
        self, site: str, issued_at: float, messages: AsyncIterator[pb.SiteMessage]
    ) -> AsyncIterator[pb.HubMessage]:
        """Note when a site's preparation advances, and answer with heartbeats. The site counts as away meanwhile."""
        job = self._job
        connection = job.connections.of(site)
        try:
            async for message in messages:
                if site in job.state.dismissed_sites or is_superseded(site, issued_at, job.state):
                    return
                if message.progress.advances:
                    connection.note_advance(job.clock.now())
                if message.HasField("progress"):
                    connection.note_gpu(message.progress, job.clock.now())
                yield pb.HubMessage(heartbeat=pb.Heartbeat())
        finally:
            if connection.session is None:
                connection.busy_since = None

    async def _instructions(self, session: Session) -> AsyncIterator[pb.HubMessage]:
        """Yield the site's instruction whenever it changes, and heartbeats; end with the session, or after an abort."""
        job, sent, asked = self._job, None, None
        heartbeat_at = job.clock.now() + HEARTBEAT_S
        with job.changes.subscribe(session.site) as changed:
            while not session.over.is_set():
                changed.clear()
                if self._is_superseded(session) and session.site not in job.state.dismissed_sites:
                    return
                instruction = job.models.patches.offer(instruction_for(job.state, session.site))
                if instruction != sent:
                    yield instruction
                    sent = instruction
                    if instruction.HasField("abort"):
                        return
                    continue
                state = job.state
                if is_asked(state, session.site) and (state.sum_id, state.sum_step) != asked:
                    proposed = await job.proposed_encoding(state)
                    yield pb.HubMessage(sum=step_for(state, session.site, job.layout, proposed))
                    asked = (state.sum_id, state.sum_step)
                    continue
                if summed_test.is_asked(state, session.site) and (state.test_sum.id, state.test_sum.step) != asked:
                    yield pb.HubMessage(sum=summed_test.step_for(state, session.site))
                    asked = (state.test_sum.id, state.test_sum.step)
                    continue
                if job.clock.now() >= heartbeat_at:
                    yield pb.HubMessage(heartbeat=pb.Heartbeat())
                    heartbeat_at = job.clock.now() + HEARTBEAT_S
                await wait_for_change(job.clock, changed, heartbeat_at)

    async def _receive(self, session: Session, messages: AsyncIterator[pb.SiteMessage]) -> None:
        """Process a site's incoming messages until its stream ends, and then mark the session as over."""
        try:
            async for message in messages:
                if self._is_superseded(session):
                    if session.site in self._job.state.dismissed_sites:
                        continue  # the session ends once the site has been sent its abort
                    return
                self._job.connections.seen(session.site, self._job.clock.now())
                try:
                    await self._take(session.site, message)
                except RefusedError as error:
                    count_refusal(self._job, error, session.site, "Attend")
                    if error.reason is Reason.STORAGE_FULL:
                        return  # only on a new stream is the site asked again for what could not be recorded
        finally:
            session.over.set()
            self._job.changes.notify()

    def _is_superseded(self, session: Session) -> bool:
        return is_superseded(session.site, session.issued_at, self._job.state)

    async def _take(self, site: str, message: pb.SiteMessage) -> None:
        match message.WhichOneof("body"):
            case "progress":
                connections = self._job.connections
                busy_before = connections.of(site).busy_since
                connections.take_progress(site, message.progress, self._job.clock.now())
                if connections.of(site).busy_since != busy_before:
                    self._job.changes.notify(site)  # the round may now close at another time
            case "evaluation":
                check_metrics(message.evaluation.metrics, self._job.plan.evaluation.most_metrics)
                Summaries.read(message.evaluation.summaries).check(message.evaluation.metrics)
                check_main_scores(message.evaluation.main_scores)
                make_event = _tested if message.evaluation.test else _evaluated
                await self._job.record(partial(make_event, site, message.evaluation))
            case "sum" if self._job.state.tested is not None:
                await self._job.record(partial(summed_test.read_post, site, message.sum))
            case "sum":
                await self._job.record(partial(read_post, site, message.sum, self._job.layout))
            case "failure":
                await self._job.record(partial(_failed, site, message.failure))
            case _:
                pass


def _joined(hello: pb.Hello, state: JobState, now: float) -> events.SiteJoined | None:
    check_not_dismissed(hello.site, state)
    check_job(hello.job, state)
    site = state.sites[hello.site]
    # A gateway sends only the counts of the job's start, and none once they have changed.
    # Those of a summed test arrive with the test.
    patients = (site.cases.patients if site.cases else {}) | read_counts(hello.patients, state.plan)
    cases = events.Cases(
        training=hello.training_cases,
        validation=hello.validation_cases,
        skipped=hello.skipped_cases,
        set_aside=hello.set_aside_cases,
        traits=known_traits(hello.traits),
        patients=patients,
    )
    has_counts = any((cases.training, cases.validation, cases.skipped, cases.set_aside))
    has_read_data = has_counts or bool(set(cases.traits) - GATEWAY_TRAITS - {Trait.NO_FINDINGS})
    if site.cases is not None and not has_read_data:
        # A trainer that connects only to report its failure has counted nothing.
        traits = known_traits({*site.cases.traits, *cases.traits})
        cases = site.cases.model_copy(update={"traits": traits, "patients": patients})
    software = hello.software[:_MAX_TEXT_LENGTH]
    if (site.cases, site.software) == (cases, software) and site.failure is None:
        return None
    return events.SiteJoined(at=now, site=hello.site, cases=cases, software=software)


def _evaluated(site: str, evaluation: pb.Evaluation, state: JobState, now: float) -> events.SiteEvaluated | None:
    check_not_dismissed(site, state)
    if not state.awaits_validation(site) or evaluation.sample != state.awaits_samples:
        return None
    if state.latest is None or state.validated is None or evaluation.model_digest != state.validated.digest:
        raise RefusedError(Reason.WRONG_MODEL, "an evaluation of another model than the requested one")
    is_earlier = state.validated != state.latest and not state.are_samples_compared
    return events.SiteEvaluated(
        at=now,
        site=site,
        round=state.latest.round,
        metrics=read_metrics(evaluation.metrics),
        seconds=evaluation.evaluate_seconds,
        summaries=read_summaries(evaluation.summaries),
        delivered=state.validated if state.are_samples_compared else None,
        model_round=state.validated.round if is_earlier else None,
    )


def _tested(site: str, evaluation: pb.Evaluation, state: JobState, now: float) -> events.SiteTested | None:
    check_not_dismissed(site, state)
    if site not in state.untested_sites:
        return None
    if state.best is None or (evaluation.round, evaluation.model_digest) != (state.best.round, state.best.digest):
        raise RefusedError(Reason.WRONG_MODEL, "a test of a model other than the final one")
    evaluation.DiscardUnknownFields()
    stored = evaluation.SerializeToString(deterministic=True)
    return events.SiteTested(at=now, site=site, round=state.round, evaluation=stored)


def _failed(site: str, failure: pb.Refusal, state: JobState, now: float) -> events.SiteFailed | None:
    if state.is_over or state.sites[site].reason_gone is not None:
        return None
    # A newer site may send reasons that are unknown here. A site cannot report SITE_REVOKED: only the hub revokes.
    is_known = failure.reason in Reason.__members__.values() and failure.reason != Reason.SITE_REVOKED
    reason = Reason(failure.reason) if is_known else Reason.TRAINING_FAILED
    crash = str(crash_place(failure, state.plan.model) or "")
    return events.SiteFailed(at=now, site=site, reason=reason, message=failure.message[:_MAX_TEXT_LENGTH], crash=crash)
