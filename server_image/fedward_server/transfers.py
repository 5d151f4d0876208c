"""The aggregator's gRPC methods that send models to the sites and receive the sites' updates."""

from __future__ import annotations

import asyncio
import io
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from fedward_protocol.encodings.updates import largest_update_nbytes, open_update
from fedward_protocol.normalisation import norm_of
from fedward_protocol.plan import Plan
from fedward_protocol.plan.transport import MAX_TRANSFERS, is_rounded
from fedward_protocol.privacy.required_filters import shows_added_clip
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.rpc import peer_identity, peer_issued_at, to_message
from fedward_protocol.tensors import (
    Compression,
    Layout,
    chunk_data,
    read_chunks,
)
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.aggregation import initial_moments
from fedward_server.calls import Context, count_refusal, hub_identity, peer_name, refusing
from fedward_server.job import Job
from fedward_server.messages import (
    check_certificate,
    check_header,
    check_job,
    check_round,
    check_site,
    is_acknowledged,
    read_release,
    read_report,
)
from fedward_server.screening import trained_tensors
from fedward_server.slots import Slot, Slots
from fedward_server.state import JobState, Phase
from fedward_server.unmasking import vector_of
from fedward_server.uploads import Upload

TRANSFERS = 8
"""Transfers that run at a time in each direction: they bound the memory, however many sites there are."""
SLOW_TRANSFERS = MAX_TRANSFERS - TRANSFERS
"""Further transfers in each direction, over links too slow to fill a buffer."""
CHUNK_WAIT_S = 60.0
"""The seconds after which an upload that sends no chunk is ended, so that another can take its slot."""
RESUME_BYTES_PER_S = 10_000_000
"""The lowest rate assumed for a restarted gateway to reread the part of an upload that it has already sent."""


class Transfers:
    """Serves `FetchModel` and `SubmitUpdate`."""

    def __init__(self, job: Job) -> None:
        self._job = job
        self._downloads = Slots(TRANSFERS, SLOW_TRANSFERS)
        self._uploads = Slots(TRANSFERS, SLOW_TRANSFERS)

    async def fetch_model(self, request: pb.FetchModelRequest, context: Context) -> None:
        """Send a model's chunks."""
        await self._transfer("FetchModel", self._send_model(request, context), context)

    async def _send_model(self, request: pb.FetchModelRequest, context: Context) -> AsyncGenerator[bytes]:
        job, site = self._job, peer_name(context)
        async with refusing(job, "FetchModel", site, context):
            if (peer := peer_identity(context)) != hub_identity(job):
                check_site(peer, peer.name, job.state)
            path, nbytes = self._find_model(request)
        if site and not request.header_only:
            job.connections.of(site).fetched[request.digest] = nbytes
        wants_zstd = job.plan.transport.compression == "zstd" and "zstd" in request.accept_compression
        compression: Compression = "zstd" if wants_zstd else "none"
        is_delivery = job.state.phase is Phase.COMPLETED
        recipient = site if is_delivery else None
        self._note_delivery(recipient, is_delivered=False)
        # Opened before the first chunk: a model that is deleted meanwhile is still sent to its end.
        with io.BytesIO(job.layout.header) if request.header_only else path.open("rb") as file:
            async with self._downloads.take() as slot:
                for chunk in read_chunks(file, request.offset, compression):
                    with slot.waiting_for_link():
                        yield chunk
                    if site:
                        job.connections.of(site).bytes_down += len(chunk)
                        job.connections.seen(site, job.clock.now())
                    self._note_delivery(recipient, is_delivered=False)
        self._note_delivery(recipient, is_delivered=True)

    def _note_delivery(self, site: str | None, *, is_delivered: bool) -> None:
        """Record a site's progress in downloading the completed job's model, so that the aggregator stays up for it."""
        if not site:
            return
        connection = self._job.connections.of(site)
        connection.delivering_at = self._job.clock.now()
        connection.is_delivered = is_delivered
        if is_delivered:
            self._job.changes.notify(site)

    def _find_model(self, request: pb.FetchModelRequest) -> tuple[Path, int]:
        """Return the path and the size in bytes of the model, or the delta, that a site requests by its digest."""
        job = self._job
        check_job(request.job, job.state)
        models = {model.digest: (job.models.path(model.round), model.nbytes) for model in job.state.kept_models}
        found = models.get(request.digest) or job.models.patches.find(request.digest)
        if found is None:
            raise RefusedError(Reason.MODEL_UNKNOWN, request.digest.hex()[:64])
        path, nbytes = found
        if request.offset > nbytes:
            raise RefusedError(Reason.WRONG_OFFSET, f"{request.offset} of {nbytes} bytes")
        return path, nbytes

    async def _transfer(self, call: str, answers: AsyncGenerator[Any], context: Context) -> None:
        """Stream `answers` to the caller. Abort if the site's membership ends, even while it is not reading."""
        job, site, issued_at = self._job, peer_name(context), peer_issued_at(context)
        async with refusing(job, call, site, context):
            check_certificate(site, issued_at, job.state)

        async def send() -> None:
            async with aclosing(answers) as sent:
                async for answer in sent:
                    await context.write(answer)

        async def watch() -> None:
            with job.changes.subscribe(site) as changed:
                while True:
                    changed.clear()
                    check_certificate(site, issued_at, job.state)
                    await changed.wait()

        sending, watching = asyncio.create_task(send()), asyncio.create_task(watch())
        try:
            await asyncio.wait({sending, watching}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            watching.cancel()
            is_cut_off = sending.cancel()
            await asyncio.gather(sending, watching, return_exceptions=True)
        if is_cut_off:
            async with refusing(job, call, site, context):
                watching.result()
        sending.result()

    async def submit_update(self, parts: AsyncIterator[pb.UpdatePart], context: Context) -> None:
        """Receive an update: its header, then its chunks from the offset that is asked for."""
        del parts  # gRPC's iterator is a reference cycle, which keeps each update's last chunk until a full collection
        await self._transfer("SubmitUpdate", self._receive_update(_read_parts(context), context), context)

    async def _receive_update(
        self, parts: AsyncIterator[pb.UpdatePart], context: Context
    ) -> AsyncGenerator[pb.UpdateReply]:
        job, started = self._job, self._job.clock.now()
        first = await anext(parts, None)
        if first is None:  # the link broke; an empty header would count as a false identity
            return
        header = first.header
        async with refusing(job, "SubmitUpdate", header.site, context):
            check_site(peer_identity(context), header.site, job.state)
        receipt = pb.Receipt(job=header.job, site=header.site, round=header.round, digest=header.digest)
        try:
            check_job(header.job, job.state)
            if not is_acknowledged(header, job.state):
                await self._check_header(header)
                async with self._uploads.take() as slot:
                    upload = await asyncio.to_thread(self._open_upload, header)
                    yield pb.UpdateReply(resume_from=upload.offset)
                    if not await self._receive_chunks(header, upload, parts, slot):
                        return
                    digest = header.digest
                    if job.plan.aggregation.is_secure:
                        if (last := await _next_part(parts, CHUNK_WAIT_S + upload.offset / RESUME_BYTES_PER_S)) is None:
                            return
                        digest = last.chunk.digest
                    # Shielded: checking gigabytes may take longer than a bad link holds.
                    await asyncio.shield(self._accept(header, upload, digest, started))
            yield pb.UpdateReply(receipt=receipt)
        except RefusedError as error:
            count_refusal(job, error, header.site, "SubmitUpdate")
            yield pb.UpdateReply(refusal=to_message(error))

    async def _check_header(self, header: pb.UpdateHeader) -> None:
        job = self._job
        state = job.state
        if not job.plan.aggregation.is_secure:
            check_header(header, state, largest_update_nbytes(job.layout, job.plan.transport.encoding))
            return
        check_round(header, state)
        nbytes = vector_of(state, job.layout, await job.proposed_encoding(state)).nbytes
        check_header(header, job.state, nbytes)
        if header.nbytes != nbytes:
            raise RefusedError(Reason.MALFORMED, f"secure aggregation needs {nbytes} bytes, not {header.nbytes}")

    async def _accept(self, header: pb.UpdateHeader, upload: Upload, digest: bytes, started: float) -> None:
        """Check a complete update and record its arrival."""
        job = self._job
        norms = await asyncio.to_thread(_verify, upload, digest, header, job.layout, job.plan)
        try:
            await job.record(partial(_arrived, header, norms, started))
        except RefusedError:
            upload.reopen()
            raise

    def _open_upload(self, header: pb.UpdateHeader) -> Upload:
        # The end of the round writes the next model, and the optimiser's moments of the same size.
        reserve = (1 + len(initial_moments(self._job.plan.aggregation))) * self._job.layout.nbytes
        if is_rounded(self._job.plan.transport.encoding):
            reserve += self._job.layout.nbytes // 2  # its patch
        return self._job.uploads.open(
            header.job.attempt, header.round, header.site, header.digest, header.nbytes, reserve
        )

    async def _receive_chunks(
        self, header: pb.UpdateHeader, upload: Upload, parts: AsyncIterator[pb.UpdatePart], slot: Slot
    ) -> bool:
        """Write an update's chunks to `upload`; return True once it is complete, or False if the stream ends or stalls.

        Raises:
            RefusedError: a chunk cannot be taken, or the round has closed meanwhile.
        """
        job, wait_s = self._job, CHUNK_WAIT_S + upload.offset / RESUME_BYTES_PER_S
        while upload.offset < header.nbytes:
            with slot.waiting_for_link():
                part = await _next_part(parts, wait_s)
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


async def _next_part(parts: AsyncIterator[pb.UpdatePart], wait_s: float) -> pb.UpdatePart | None:
    """Return a stream's next message; None if the stream ends or stalls."""
    try:
        async with asyncio.timeout(wait_s):
            return await anext(parts, None)
    except TimeoutError:
        return None


async def _read_parts(context: Context) -> AsyncGenerator[pb.UpdatePart]:
    while isinstance(part := await context.read(), pb.UpdatePart):
        yield part


class _Norms(NamedTuple):
    trained: float | None = None
    whole: float | None = None


def _verify(upload: Upload, digest: bytes, header: pb.UpdateHeader, model: Layout, plan: Plan) -> _Norms:
    """Make the update durable, and return its norms unless it is masked; delete it if its contents are invalid."""
    upload.finish(digest)
    if plan.aggregation.is_secure:
        return _Norms()
    try:
        update = open_update(upload.path, model, plan.transport.encoding)
        whole = norm_of(update, model, model.offsets) if shows_added_clip(plan, header.release.filters) else None
        return _Norms(norm_of(update, model, trained_tensors(model, plan)), whole)
    except RefusedError:
        upload.discard()
        raise
    except OSError as error:
        raise RefusedError(Reason.STORAGE_FULL, f"the update cannot be read back: {error.strerror}") from error


def _arrived(
    header: pb.UpdateHeader, norms: _Norms, started: float, state: JobState, now: float
) -> events.UpdateArrived | None:
    # Meanwhile the same update may have arrived on another stream, or another update, or the round may have closed.
    if is_acknowledged(header, state):
        return None
    check_round(header, state)
    masking = state.masking
    waited_s = masking.sum.at - masking.ready[header.site].at if masking and masking.sum else 0.0
    return events.UpdateArrived(
        at=now,
        site=header.site,
        attempt=header.job.attempt,
        round=header.round,
        digest=header.digest,
        nbytes=header.nbytes,
        samples=header.samples,
        report=read_report(header.report),
        release=read_release(header.release) if header.HasField("release") else None,
        submit_seconds=now - started,
        norm=norms.trained,
        whole_norm=norms.whole,
        waited_seconds=waited_s,
    )
