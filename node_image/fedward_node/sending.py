"""Resumable uploads, for gateway and trainer."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Sequence
from pathlib import Path
from typing import cast

import grpc

from fedward_protocol.tensors import Compression, read_chunks, update_part
from fedward_protocol.wire import federation_pb2 as pb

UpdateCall = grpc.aio.StreamStreamCall[bytes, pb.UpdateReply]
SubmitUpdate = grpc.aio.StreamStreamMultiCallable[bytes, pb.UpdateReply]


def submitter(channel: grpc.aio.Channel) -> SubmitUpdate:
    """Return a stub for the gRPC method `SubmitUpdate` whose requests are passed as already serialised bytes."""
    method = "/fedward.v1.Federation/SubmitUpdate"
    callable_: object = channel.stream_stream(method, response_deserializer=pb.UpdateReply.FromString)
    return cast("SubmitUpdate", callable_)


async def send_update(
    call: UpdateCall,
    header: pb.UpdateHeader,
    chunks: Callable[[int], AsyncGenerator[bytes]],
    sent: Callable[[int], object] = lambda _: None,
    cases: Sequence[bytes] = (),
) -> pb.UpdateReply:
    """Send an update from the offset that the receiver names; return its receipt or refusal.

    Args:
        call: a `SubmitUpdate` call on which nothing has been sent yet.
        header: describes the update.
        chunks: returns the update from an offset on as serialised `Chunk` messages; its errors are raised here
            unless the receiver has answered before.
        sent: called with the number of bytes of each chunk.
        cases: the scores of single cases, in chunks, which a trainer sends to its gateway before the header.

    Raises:
        grpc.aio.AioRpcError: the call broke.
        ConnectionError: the call ended without an answer.
    """
    try:
        for chunk in cases:
            await call.write(pb.UpdatePart(cases_chunk=chunk).SerializeToString())
        await call.write(pb.UpdatePart(header=header).SerializeToString())
    except asyncio.InvalidStateError as error:
        raise ConnectionError("the call ended before its header was sent") from error
    reply = await _answer(call)
    if reply.WhichOneof("body") != "resume_from":
        return reply
    # The receiver may refuse the update long before its end.
    answer = asyncio.create_task(_answer(call))
    sending = asyncio.create_task(_send_chunks(call, chunks(reply.resume_from), sent))
    try:
        await asyncio.wait({answer, sending}, return_when=asyncio.FIRST_COMPLETED)
        if not answer.done():
            with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):  # the answer has the reason
                sending.result()
        return await answer
    finally:
        sending.cancel()
        answer.cancel()
        await asyncio.gather(sending, answer, return_exceptions=True)


async def _send_chunks(call: UpdateCall, chunks: AsyncGenerator[bytes], sent: Callable[[int], object]) -> None:
    async with contextlib.aclosing(chunks):
        async for chunk in chunks:
            sent(len(chunk))
            await call.write(update_part(chunk))
    await call.done_writing()


async def file_chunks(path: Path, compression: Compression, offset: int) -> AsyncGenerator[bytes]:
    """Yield a file from an offset on as serialised `Chunk` messages.

    Raises:
        OSError: the file cannot be read.
    """
    with path.open("rb") as file:
        for chunk in read_chunks(file, offset, compression):
            yield chunk


async def _answer(call: UpdateCall) -> pb.UpdateReply:
    reply = await call.read()
    if not isinstance(reply, pb.UpdateReply):
        raise ConnectionError("the call ended without a receipt")
    return reply
