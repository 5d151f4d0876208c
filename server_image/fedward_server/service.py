"""The aggregator's gRPC service."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from functools import partial
from typing import Any

import grpc

from fedward_protocol.pki import Identity
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.rpc import SUPPORTED, abort, negotiate, peer_identity, to_message
from fedward_protocol.tensors import (
    Compression,
    Layout,
    check_finite,
    chunk_data,
    largest_update_nbytes,
    open_update,
    read_chunks,
)
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.aggregation import initial_moments
from fedward_server.connections import HEARTBEAT_S, Session, wait_for_change
from fedward_server.job import Job
from fedward_server.messages import (
    History,
    check_caller,
    check_header,
    check_job,
    check_metrics,
    check_not_dismissed,
    check_round,
    check_site,
    instruction_for,
    is_acknowledged,
    job_status,
    masking_step,
    read_metrics,
    read_release,
    read_report,
    round_of,
)
from fedward_server.state import JobState, Phase, Step
from fedward_server.uploads import Upload

TRANSFERS = 8
"""Transfers that run at a time in each direction: they bound the memory, however many sites there are."""
CHUNK_WAIT_S = 60.0
"""An upload that sends no chunk for so long makes room for another."""
RESUME_BYTES_PER_S = 10_000_000
"""When an upload resumes, its gateway first receives the earlier part again from the trainer, at least this fast."""
PROGRESS_S = 0.5
"""How often observers see a site's progress within a stage."""
_LONGEST_TEXT = 200

Context = grpc.aio.ServicerContext[Any, Any]

log = logging.getLogger(__name__)


class Aggregator:
    """Serves one job.

    Attributes:
        end_observed: set once the hub has read the job's end.
    """

    def __init__(self, job: Job) -> None:
        self._job = job
        self._downloads, self._uploads = asyncio.Semaphore(TRANSFERS), asyncio.Semaphore(TRANSFERS)
        self.end_observed = asyncio.Event()

    def handler(self) -> grpc.GenericRpcHandler:
        """Return the handler to register; it sends models as bytes, which the generated one cannot."""
        service: Any = self
        methods: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
            "Attend": grpc.stream_stream_rpc_method_handler(
                service.attend, pb.SiteMessage.FromString, pb.HubMessage.SerializeToString
            ),
            "FetchModel": grpc.unary_stream_rpc_method_handler(service.fetch_model, pb.FetchModelRequest.FromString),
            "SubmitUpdate": grpc.stream_stream_rpc_method_handler(
                service.submit_update, pb.UpdatePart.FromString, pb.UpdateReply.SerializeToString
            ),
            "Observe": grpc.unary_stream_rpc_method_handler(
                service.observe, pb.ObserveRequest.FromString, pb.Observation.SerializeToString
            ),
            "Dismiss": grpc.unary_unary_rpc_method_handler(
                service.dismiss, pb.DismissRequest.FromString, pb.DismissReply.SerializeToString
            ),
        }
        return grpc.method_handlers_generic_handler("fedward.v1.Federation", methods)

    @asynccontextmanager
    async def _refusing(self, call: str, site: str, context: Context) -> AsyncIterator[None]:
        """End the call with the status of a RefusedError that the block raises."""
        try:
            yield
        except RefusedError as error:
            self._count_refusal(error, site, call)
            await abort(context, error)

    def _count_refusal(self, error: RefusedError, site: str, call: str) -> None:
        job = self._job
        job.metrics.refused(site, error.reason)
        if site in job.plan.sites:
            job.connections.of(site).refusals += 1
        fields = {"call": call, "site": site[:63], "round": job.state.round}
        log.warning("refused", extra={**fields, "reason": error.reason.value, "detail": error.detail})

    async def attend(self, messages: AsyncIterator[pb.SiteMessage], context: Context) -> AsyncIterator[pb.HubMessage]:
        """Serve one site's stream, from its hello until either end closes it."""
        job = self._job
        hello = (await anext(messages, pb.SiteMessage())).hello
        async with self._refusing("Attend", hello.site, context):
            check_site(peer_identity(context), hello.site, job.state)
        try:
            check_job(hello.job, job.state)
            version = negotiate(SUPPORTED, hello.versions)
            await job.record(partial(_joined, hello))
        except RefusedError as error:
            self._count_refusal(error, hello.site, "Attend")
            yield pb.HubMessage(abort=to_message(error))
            return
        session = job.connections.connect(hello.site, job.clock.now())
        job.changes.notify()
        cases = {"training": hello.training_cases, "validation": hello.validation_cases, "skipped": hello.skipped_cases}
        fields = {"site": hello.site, "round": job.state.round, **cases, "software": hello.software[:_LONGEST_TEXT]}
        log.info("site attends", extra=fields)
        receiving = asyncio.create_task(self._receive(session, messages))
        try:
            yield pb.HubMessage(
                welcome=pb.Welcome(version=version, attempt=job.state.attempt, heartbeat_seconds=HEARTBEAT_S)
            )
            async for message in self._instructions(session):
                yield message
        finally:
            receiving.cancel()
            if job.connections.of(hello.site).session is session:
                job.connections.disconnect(session, job.clock.now())
                if not job.state.is_over and hello.site not in job.state.dismissed_sites:
                    job.lost(hello.site)
            job.changes.notify()

    async def _instructions(self, session: Session) -> AsyncIterator[pb.HubMessage]:
        """Yield the site's instruction whenever it changes, and heartbeats; end with the session, or after an abort."""
        job, sent, masked = self._job, None, None
        heartbeat_at = job.clock.now() + HEARTBEAT_S
        with job.changes.subscribe() as changed:
            while not session.over.is_set():
                changed.clear()
                instruction = instruction_for(job.state, session.site)
                if instruction != sent:
                    yield instruction
                    sent = instruction
                    if instruction.HasField("abort"):
                        return
                    continue
                step = masking_step(job.state, session.site, await job.exponents())
                if step is not None and step != masked:
                    yield step
                    masked = step
                    continue
                if job.clock.now() >= heartbeat_at:
                    yield pb.HubMessage(heartbeat=pb.Heartbeat())
                    heartbeat_at = job.clock.now() + HEARTBEAT_S
                await wait_for_change(job.clock, changed, heartbeat_at)

    async def _receive(self, session: Session, messages: AsyncIterator[pb.SiteMessage]) -> None:
        """Take the site's messages until the stream ends; then its session is over."""
        try:
            async for message in messages:
                self._job.connections.seen(session.site, self._job.clock.now())
                try:
                    await self._take(session.site, message)
                except RefusedError as error:
                    self._count_refusal(error, session.site, "Attend")
        finally:
            session.over.set()
            self._job.changes.notify()

    async def _take(self, site: str, message: pb.SiteMessage) -> None:
        match message.WhichOneof("body"):
            case "progress":
                self._job.connections.of(site).progress = message.progress
            case "evaluation":
                check_metrics(message.evaluation.metrics, self._job.plan.evaluation.most_metrics)
                await self._job.record(partial(_evaluated, site, message.evaluation))
            case "masking":
                await self._job.record(partial(_posted, site, message.masking))
            case "failure":
                await self._job.record(partial(_failed, site, message.failure))
            case _:
                pass

    async def fetch_model(self, request: pb.FetchModelRequest, context: Context) -> None:
        """Send a model's chunks."""
        await self._transfer("FetchModel", self._send_model(request, context), context)

    async def _send_model(self, request: pb.FetchModelRequest, context: Context) -> AsyncGenerator[bytes]:
        job, site = self._job, _peer_name(context)
        async with self._refusing("FetchModel", site, context):
            if (peer := peer_identity(context)) != self._hub:
                check_site(peer, peer.name, job.state)
            model = self._find_model(request)
        wants_zstd = job.plan.transport.compression == "zstd" and "zstd" in request.accept_compression
        compression: Compression = "zstd" if wants_zstd else "none"
        # Opened before the first chunk: a model that is deleted meanwhile is still sent to its end.
        with job.models.path(model.round).open("rb") as file:
            async with self._downloads:
                for chunk in read_chunks(file, request.offset, compression):
                    yield chunk
                    if site:
                        job.connections.of(site).bytes_down += len(chunk)
                        job.connections.seen(site, job.clock.now())

    def _find_model(self, request: pb.FetchModelRequest) -> events.Model:
        state = self._job.state
        check_job(request.job, state)
        for model in state.kept_models:
            if model.digest == request.digest:
                if request.offset > model.nbytes:
                    raise RefusedError(Reason.WRONG_OFFSET, f"{request.offset} of {model.nbytes} bytes")
                return model
        raise RefusedError(Reason.MODEL_UNKNOWN, request.digest.hex()[:64])

    async def _transfer(self, call: str, answers: AsyncGenerator[Any], context: Context) -> None:
        """Send the answers until there are no more, or the site is dismissed, however long it does not read."""
        job, site = self._job, _peer_name(context)
        async with self._refusing(call, site, context):
            check_not_dismissed(site, job.state)

        async def send() -> None:
            async with aclosing(answers) as sent:
                async for answer in sent:
                    await context.write(answer)

        async def dismissed() -> None:
            with job.changes.subscribe() as changed:
                while site not in job.state.dismissed_sites:
                    changed.clear()
                    await changed.wait()

        sending, watching = asyncio.create_task(send()), asyncio.create_task(dismissed())
        try:
            await asyncio.wait({sending, watching}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            watching.cancel()
            is_cut_off = sending.cancel()
            await asyncio.gather(sending, watching, return_exceptions=True)
        if is_cut_off:
            async with self._refusing(call, site, context):
                raise RefusedError(Reason.SITE_REVOKED)
        sending.result()

    async def submit_update(self, parts: AsyncIterator[pb.UpdatePart], context: Context) -> None:
        """Receive an update: its header, then its chunks from the offset that is asked for."""
        await self._transfer("SubmitUpdate", self._receive_update(parts, context), context)

    async def _receive_update(
        self, parts: AsyncIterator[pb.UpdatePart], context: Context
    ) -> AsyncGenerator[pb.UpdateReply]:
        job, started = self._job, self._job.clock.now()
        header = (await anext(parts, pb.UpdatePart())).header
        async with self._refusing("SubmitUpdate", header.site, context):
            check_site(peer_identity(context), header.site, job.state)
        receipt = pb.Receipt(job=header.job, site=header.site, round=header.round, digest=header.digest)
        try:
            check_job(header.job, job.state)
            if not is_acknowledged(header, job.state):
                check_header(header, job.state, largest_update_nbytes(job.layout))
                async with self._uploads:
                    upload = await asyncio.to_thread(self._open_upload, header)
                    yield pb.UpdateReply(resume_from=upload.offset)
                    if not await self._receive_chunks(header, upload, parts):
                        return
                    await asyncio.to_thread(_verify, upload, job.layout, job.plan.aggregation.is_secure)
                try:
                    await job.record(partial(_arrived, header, started))
                except RefusedError:
                    upload.reopen()
                    raise
            yield pb.UpdateReply(receipt=receipt)
        except RefusedError as error:
            self._count_refusal(error, header.site, "SubmitUpdate")
            yield pb.UpdateReply(refusal=to_message(error))

    def _open_upload(self, header: pb.UpdateHeader) -> Upload:
        # The end of the round writes the next model, and the optimiser's moments of the same size.
        reserve = (1 + len(initial_moments(self._job.plan.aggregation))) * self._job.layout.nbytes
        return self._job.uploads.open(
            header.job.attempt, header.round, header.site, header.digest, header.nbytes, reserve
        )

    async def _receive_chunks(
        self, header: pb.UpdateHeader, upload: Upload, parts: AsyncIterator[pb.UpdatePart]
    ) -> bool:
        """Write chunks until the update is complete; return False when the stream ends before.

        Raises:
            RefusedError: a chunk cannot be taken, or the round has closed meanwhile.
        """
        job, wait_s = self._job, CHUNK_WAIT_S + upload.offset / RESUME_BYTES_PER_S
        while upload.offset < header.nbytes:
            try:
                async with asyncio.timeout(wait_s):
                    part = await anext(parts, None)
            except TimeoutError:
                return False
            wait_s = CHUNK_WAIT_S
            if part is None:
                return False
            check_round(header, job.state)
            data = chunk_data(part.chunk)
            if not data:
                raise RefusedError(Reason.MALFORMED, "a part without bytes")
            # A thread, because hashing and writing a chunk take milliseconds.
            await asyncio.to_thread(upload.write, part.chunk.offset, data)
            job.connections.of(header.site).bytes_up += len(data)
            job.connections.seen(header.site, job.clock.now())
        return True

    @property
    def _hub(self) -> Identity:
        return Identity(self._job.plan.federation, "hub")

    async def observe(self, request: pb.ObserveRequest, context: Context) -> AsyncIterator[pb.Observation]:
        """Send the job's history and status, and whatever changes, until the observer leaves."""
        job = self._job
        async with self._refusing("Observe", "", context):
            peer = peer_identity(context)
            check_caller(peer, self._hub, Identity(job.plan.federation, "observer", job.plan.job.uid))
            self._check_uid(request.job)
        history, read, sent = History(), 0, b""
        try:
            with job.changes.subscribe() as changed:
                while True:
                    changed.clear()
                    read, recorded = await job.journal.read(read)
                    for event in recorded:
                        for entry in history.add(event):
                            if round_of(entry) >= request.from_round:
                                yield entry
                    status = job_status(job.state, job.connections, 0.0)
                    if (content := status.SerializeToString(deterministic=True)) != sent:
                        sent = content
                        status.updated_at = job.clock.now()
                        yield pb.Observation(status=status)
                    await wait_for_change(job.clock, changed, job.clock.now() + PROGRESS_S)
        finally:
            if peer == self._hub and job.state.is_over:
                self.end_observed.set()
            job.changes.notify()

    async def dismiss(self, request: pb.DismissRequest, context: Context) -> pb.DismissReply:
        """Dismiss all of the sites, or none where one of them is not the job's."""
        async with self._refusing("Dismiss", "", context):
            check_caller(peer_identity(context), self._hub)
            self._check_uid(request.job)
            if strangers := set(request.sites) - set(self._job.plan.sites):
                raise RefusedError(Reason.SITE_NOT_IN_PLAN, min(strangers)[:63])
            for site in request.sites:
                await self._job.record(partial(_dismissed, site))
        return pb.DismissReply()

    def _check_uid(self, job: pb.JobRef) -> None:
        if job.uid != self._job.plan.job.uid:
            raise RefusedError(Reason.JOB_UNKNOWN, job.uid[:64])


def _peer_name(context: Context) -> str:
    """Return the caller's name, "" where it has none; the call itself refuses such a caller."""
    try:
        return peer_identity(context).name
    except RefusedError:
        return ""


def _verify(upload: Upload, model: Layout, is_masked: bool) -> None:
    """Make the update durable and check its contents; one that is refused for them is deleted."""
    upload.finish()
    try:
        update = open_update(upload.path, model)
        if not is_masked:
            check_finite(update)
    except RefusedError:
        upload.discard()
        raise
    except OSError as error:
        raise RefusedError(Reason.STORAGE_FULL, f"the update cannot be read back: {error.strerror}") from error


def _joined(hello: pb.Hello, state: JobState, now: float) -> events.SiteJoined | None:
    check_not_dismissed(hello.site, state)
    check_job(hello.job, state)
    cases = events.Cases(training=hello.training_cases, validation=hello.validation_cases, skipped=hello.skipped_cases)
    site = state.sites[hello.site]
    if site.cases == cases and site.failure is None:
        return None
    return events.SiteJoined(at=now, site=hello.site, cases=cases, software=hello.software[:_LONGEST_TEXT])


def _arrived(header: pb.UpdateHeader, started: float, state: JobState, now: float) -> events.UpdateArrived | None:
    # Meanwhile the same update may have arrived on another stream, or another update, or the round may have closed.
    if is_acknowledged(header, state):
        return None
    check_round(header, state)
    return events.UpdateArrived(
        at=now,
        site=header.site,
        attempt=header.job.attempt,
        round=header.round,
        digest=header.digest,
        nbytes=header.nbytes,
        samples=header.samples,
        masked_samples=header.masked_samples,
        report=read_report(header.report),
        release=read_release(header),
        submit_seconds=now - started,
    )


def _posted(site: str, post: pb.MaskingPost, state: JobState, now: float) -> events.MaskingPosted | None:
    masking = state.masking
    if masking is None or (post.round, post.step) != (state.round, masking.step) or post.step == Step.MASK:
        return None
    if site not in state.round_sites or site in masking.posts.get(post.step, ()):
        return None
    return events.MaskingPosted(at=now, site=site, step=post.step, data=post.data)


def _evaluated(site: str, evaluation: pb.Evaluation, state: JobState, now: float) -> events.SiteEvaluated | None:
    check_not_dismissed(site, state)
    if state.phase is not Phase.EVALUATING or site in state.evaluations:
        return None
    if state.latest is None or evaluation.model_digest != state.latest.digest:
        raise RefusedError(Reason.WRONG_MODEL, "an evaluation of another model than the last")
    return events.SiteEvaluated(
        at=now,
        site=site,
        round=state.latest.round,
        metrics=read_metrics(evaluation.metrics),
        seconds=evaluation.evaluate_seconds,
    )


def _failed(site: str, failure: pb.Refusal, state: JobState, now: float) -> events.SiteFailed | None:
    if state.is_over or state.sites[site].reason_gone is not None:
        return None
    # A newer site may send reasons that are unknown here. A site cannot report SITE_REVOKED: only the hub revokes.
    is_known = failure.reason in Reason.__members__.values() and failure.reason != Reason.SITE_REVOKED
    reason = Reason(failure.reason) if is_known else Reason.TRAINING_FAILED
    return events.SiteFailed(at=now, site=site, reason=reason, message=failure.message[:_LONGEST_TEXT])


def _dismissed(site: str, state: JobState, now: float) -> events.SiteDismissed | None:
    return None if state.sites[site].is_dismissed else events.SiteDismissed(at=now, site=site)
