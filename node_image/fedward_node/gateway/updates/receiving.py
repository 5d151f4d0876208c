"""Receive a trainer's update and check its digest, also where it arrives over several calls."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections import deque
from collections.abc import AsyncGenerator
from dataclasses import dataclass

import grpc

from fedward_node.gateway.limits.disclosure import Allowance
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Encoding, Filter, Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import Compression, chunk_data, pack_chunk
from fedward_protocol.wire import federation_pb2 as pb

STALL_S = 60.0
"""An upload is cancelled after so long without a chunk."""

SubmitContext = grpc.aio.ServicerContext[pb.UpdatePart, pb.UpdateReply]

_CHECKPOINTS = 1024
"""How many states of the digest are kept: more than the chunks that can be in transit when a connection breaks."""


@dataclass(frozen=True, slots=True)
class Submission:
    """An update whose header a trainer has sent to the gateway, with everything needed to process it.

    Attributes:
        header: the update's header, as the gateway has checked and rebuilt it.
        loss: the (ε, δ) for one patient that the trainer reports.
        context: the trainer's call, from which the update's chunks are read.
        channel: the channel to the aggregator.
        rejections: how often the hub had stopped the site for a faulty update before this one was trained.
    """

    token: JobToken
    plan: Plan
    header: pb.UpdateHeader
    loss: tuple[float, float]
    context: SubmitContext
    channel: grpc.aio.Channel
    rejections: int

    @property
    def filters(self) -> tuple[Filter, ...]:
        return Allowance.of_token(self.token, self.plan).filters

    @property
    def filter_settings(self) -> str:
        return json.dumps([rule.model_dump(mode="json") for rule in self.filters], sort_keys=True)

    @property
    def encoding(self) -> Encoding:
        if self.plan.aggregation.is_secure:
            return "fp32"  # masks cancel only if no encoding rounds the masked values
        return self.plan.transport.encoding


class IncomingUpdate:
    """An update that the gateway is receiving from a trainer, and whose SHA-256 it computes on the way.

    The hash's state is kept after each of the latest chunks. Otherwise a resumed upload would have to read all earlier
    chunks again, and over a link that breaks often it might never finish.
    """

    def __init__(self, header: pb.UpdateHeader) -> None:
        self._digest = header.digest
        self._nbytes = header.nbytes
        self._checkpoints: deque[tuple[int, hashlib._Hash]] = deque(maxlen=_CHECKPOINTS)

    def matches(self, header: pb.UpdateHeader) -> bool:
        """Return whether `header` has the same digest and length as this update."""
        return (header.digest, header.nbytes) == (self._digest, self._nbytes)

    async def relay(self, context: SubmitContext, compression: Compression, start: int) -> AsyncGenerator[bytes]:
        """Yield the update from `start` on as serialised `Chunk` messages."""
        async for offset, data in self.receive(context, start):
            if rest := data[max(0, start - offset) :]:
                yield pack_chunk(max(offset, start), rest, compression)

    async def receive(self, context: SubmitContext, start: int = 0) -> AsyncGenerator[tuple[int, bytes]]:
        """Receive the update from the trainer, and yield each chunk as (offset, data).

        The trainer is asked to resume at or before the offset `start`, at the latest point for which the hash's state
        was kept. The final chunk is yielded only if the digest of the whole update matches.
        """
        while self._checkpoints and self._checkpoints[-1][0] > start:
            self._checkpoints.pop()
        offset, sha256 = self._checkpoints[-1] if self._checkpoints else (0, hashlib.sha256())
        await context.write(pb.UpdateReply(resume_from=offset))
        while offset < self._nbytes:
            data = await _read_chunk(context, offset)
            end = offset + len(data)
            if not data or end > self._nbytes:
                raise RefusedError(Reason.TOO_LARGE, "an empty chunk, or more bytes than the header says")
            sha256 = sha256.copy()
            # On the event loop: a chunk takes a millisecond, less than handing it to a thread.
            sha256.update(data)
            if end == self._nbytes and sha256.digest() != self._digest:
                self._checkpoints.clear()
                raise RefusedError(Reason.WRONG_DIGEST)
            self._checkpoints.append((end, sha256))
            yield offset, data
            offset = end


async def _read_chunk(context: SubmitContext, offset: int) -> bytes:
    try:
        async with asyncio.timeout(STALL_S):
            part = await context.read()
    except TimeoutError as error:
        raise RefusedError(Reason.WRONG_OFFSET, f"the trainer stalled after {offset} bytes") from error
    if not isinstance(part, pb.UpdatePart) or part.WhichOneof("body") != "chunk":
        raise RefusedError(Reason.MALFORMED, f"no chunk after {offset} bytes")
    if part.chunk.offset != offset:
        raise RefusedError(Reason.WRONG_OFFSET, f"a chunk at {part.chunk.offset}, expected at {offset}")
    return chunk_data(part.chunk)
