"""The trainer's connection to its gateway: calls, transfers that resume, and the session with the hub."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import asdict
from enum import Enum
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Self

import grpc

from fedward_node.sending import file_chunks, send_update, submitter
from fedward_node.trainer.case_chunks import detach_cases
from fedward_node.trainer.downloads import part_of
from fedward_protocol import job_token, rpc
from fedward_protocol.backoff import Backoff
from fedward_protocol.crashes import CrashedError
from fedward_protocol.files import is_full
from fedward_protocol.logs import LogThrottle
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import CHUNK, Compression, chunk_data
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub

if TYPE_CHECKING:
    from fedward_protocol.wire.federation_pb2_grpc import FederationAsyncStub

AttendCall = grpc.aio.StreamStreamCall[pb.SiteMessage, pb.HubMessage]
Metadata = tuple[tuple[str, str | bytes], ...]

SILENCE_S = 8.0
"""The stream is closed after so long without a message or a model's chunk; heartbeats come every two seconds."""
FAREWELL_S = 5.0
"""How long the hub has to receive the last message."""

Instruction = pb.Train | pb.Evaluate | pb.Wait | pb.Finish
BACKOFF = Backoff(first=0.2, cap=2.0)

_log = logging.getLogger(__name__)


class GatewayClient:
    """Calls to the site's gateway; use it as a context manager.

    Token and authorities may be renewed at any time, so their files are read for each call.

    Args:
        address: host:port.
        name: the server name in the gateway's certificate.
        authorities: the PEM file of the CA certificates that verify the gateway.
        token: file of the signed job token.
        compression: how the chunks of models and updates are compressed.
    """

    def __init__(
        self, address: str, name: str, authorities: Path, token: Path, compression: Compression = "none"
    ) -> None:
        self._address = address
        self._authorities = authorities
        self._token = token
        self._compression = compression
        self._options = (*rpc.CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", name))
        self._channels: dict[tuple[bytes, bool], grpc.aio.Channel] = {}
        self._part: _PartDigest | None = None
        self._verified: set[Path] = set()
        self._silences: set[asyncio.Timeout] = set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for channel in self._channels.values():
            await channel.close()

    def read_token(self) -> bytes:
        """Return the current job token."""
        return self._token.read_bytes()

    def attend(self, token: bytes) -> AttendCall:
        """Open the gRPC stream `Attend`, on which the trainer receives the hub's instructions and sends its reports."""
        stub: FederationAsyncStub = FederationStub(self._channel(for_session=True))
        return stub.Attend(metadata=_metadata(token))

    @contextlib.asynccontextmanager
    async def until_silent(self) -> AsyncIterator[None]:
        """Raise TimeoutError in the `with` block if it lasts too long while no chunk of a model download arrives.

        Each chunk restarts the timer, because a download shows that the connection works.
        """
        async with asyncio.timeout(SILENCE_S) as silence:
            self._silences.add(silence)
            try:
                yield
            finally:
                self._silences.remove(silence)

    def _note_chunk(self) -> None:
        for silence in self._silences:
            if not silence.expired():
                silence.reschedule(asyncio.get_running_loop().time() + SILENCE_S)

    async def fetch(self, token: bytes, job: pb.JobRef, model: pb.ModelRef, path: Path) -> None:
        """Download a model to `path`, resuming an interrupted download.

        Raises:
            RefusedError: it was refused, or has another digest.
            grpc.aio.AioRpcError: the call broke.
            OSError: the disk is full or broken.
        """
        if path in self._verified and path.exists():  # noqa: ASYNC240 - takes no time
            return
        part = _reopen(path)
        hashed = await self._digest_so_far(part)
        with part.open("ab") as file:
            offset = file.tell()
            if offset < model.nbytes:
                accept = [self._compression] if self._compression != "none" else []
                request = pb.FetchModelRequest(job=job, digest=model.digest, offset=offset, accept_compression=accept)
                stub: FederationAsyncStub = FederationStub(self._channel())
                async for chunk in stub.FetchModel(request, metadata=_metadata(token)):
                    self._note_chunk()
                    if chunk.offset != offset:
                        raise RefusedError(Reason.WRONG_OFFSET, f"chunk at {chunk.offset}, expected {offset}")
                    data = chunk_data(chunk)
                    file.write(data)
                    hashed.add(data)
                    offset += len(data)
        self._part = None
        if hashed.sha256.digest() != model.digest:
            if offset >= model.nbytes:  # a shorter file is kept, so that the next try resumes it
                part.unlink()
            raise RefusedError(Reason.WRONG_DIGEST, f"model of round {model.round}, {offset} bytes")
        part.replace(path)
        self._verified = {path}

    async def submit(self, token: bytes, header: pb.UpdateHeader, path: Path, cases: Sequence[bytes] = ()) -> None:
        """Send an update and wait for the receipt. `cases` are the chunks of `detach_cases`.

        Raises:
            RefusedError: it was refused.
            grpc.aio.AioRpcError, ConnectionError: the call broke.
            OSError: the file cannot be read.
        """
        call = submitter(self._channel())(metadata=_metadata(token))
        try:
            reply = await send_update(call, header, partial(file_chunks, path, self._compression), cases=cases)
        finally:
            call.cancel()
        if reply.WhichOneof("body") == "refusal":
            raise rpc.from_message(reply.refusal)

    async def keep_file(self, token: bytes, parts: AsyncIterator[pb.OwnFilePart]) -> None:
        """Upload a file of this site, such as its local layers, for the gateway to store with the final model.

        Raises:
            grpc.aio.AioRpcError: it was refused, or the call broke.
        """
        stub: FederationAsyncStub = FederationStub(self._channel())
        await stub.KeepFile(parts, metadata=_metadata(token))

    async def read_cohort(self, token: bytes, initial: str, ancestors: Sequence[str] = ()) -> bytes:
        """Fetch the job's cohort from the gateway, as JSON.

        `initial` is the plan's `model.initial`, and `ancestors` are the uids of the jobs that trained that model. The
        gateway uses them to find the job that this one continues.

        Raises:
            grpc.aio.AioRpcError: it was refused, or the call broke.
        """
        stub: FederationAsyncStub = FederationStub(self._channel())
        call = stub.ReadCohort(pb.ReadCohortRequest(initial=initial, ancestors=ancestors), metadata=_metadata(token))
        return b"".join([chunk.data async for chunk in call])

    async def keep_cohort(self, token: bytes, text: bytes) -> None:
        """Have the gateway store the job's cohort.

        Raises:
            grpc.aio.AioRpcError: it was refused, or the call broke.
        """
        stub: FederationAsyncStub = FederationStub(self._channel())
        chunks = (pb.Chunk(offset=start, data=text[start : start + CHUNK]) for start in range(0, len(text), CHUNK))
        await stub.KeepCohort(chunks, metadata=_metadata(token))

    def _channel(self, *, for_session: bool = False) -> grpc.aio.Channel:
        """Return a gRPC channel to the gateway that trusts the CA certificates now in the file.

        Calls in progress keep their earlier channel. With `for_session`, a separate channel is used, so that heartbeats
        never wait behind the transfer of a model.
        """
        trusted = self._authorities.read_bytes()
        key = (trusted, for_session)
        if key not in self._channels:
            credentials = rpc.channel_credentials(trusted)
            self._channels[key] = grpc.aio.secure_channel(self._address, credentials, self._options)
        return self._channels[key]

    async def _digest_so_far(self, part: Path) -> _PartDigest:
        """Return the running SHA-256 of the partly downloaded model file `part`.

        Bytes hashed before are not read again.
        """
        with part.open("a+b") as file:
            if self._part is None or self._part.path != part or self._part.nbytes > file.tell():
                self._part = _PartDigest(part)
            hashed = self._part
            file.seek(hashed.nbytes)
            while data := file.read(CHUNK):
                hashed.add(data)
                await asyncio.sleep(0)  # gigabytes take longer than heartbeats may pause
        return hashed


class _PartDigest:
    """The SHA-256 of the first `nbytes` of a growing file."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.nbytes = 0
        self.sha256 = hashlib.sha256()

    def add(self, data: bytes) -> None:
        # On the event loop: a chunk takes about a millisecond, less than handing it to a thread.
        self.sha256.update(data)
        self.nbytes += len(data)


def _reopen(path: Path) -> Path:
    """Return the path of the temporary file into which the model for `path` is downloaded.

    If `path` already exists, it is moved to that temporary file, so that it is checked for damage like a new download.
    """
    part = part_of(path)
    if path.exists():
        path.replace(part)
    return part


def _metadata(token: bytes) -> Metadata:
    return ((job_token.METADATA_KEY, token),)


class Decision(Enum):
    """What to do after a refusal."""

    RETRY = "retry"
    SKIP_ROUND = "skip round"
    LEAVE_JOB = "leave job"


_RETRY = frozenset(
    {
        Reason.HUB_UNREACHABLE,
        Reason.AUDIT_FAILED,
        Reason.STORAGE_FULL,
        Reason.PLAN_UNKNOWN,
        Reason.WRONG_DIGEST,
        Reason.WRONG_OFFSET,
    }
)
FAULTS = frozenset(
    {
        Reason.WRONG_SHAPE,
        Reason.NOT_FINITE,
        Reason.TOO_LARGE,
        Reason.MALFORMED,
        Reason.BAD_SAMPLE_COUNT,
        Reason.BAD_METRICS,
        Reason.FILTER_FAILED,
    }
)
"""The reasons for refusing a faulty update or evaluation, after which the hub still waits for the site's result."""
_SKIP_ROUND = FAULTS | {
    Reason.WRONG_ROUND,
    Reason.ROUND_CLOSED,
    Reason.ALREADY_SUBMITTED,
    Reason.WRONG_MODEL,
    Reason.MODEL_UNKNOWN,
}


def decide(reason: Reason, *, is_token_renewed: bool = False) -> Decision:
    """Return what a refusal means for the trainer.

    Args:
        is_token_renewed: whether the job token was renewed since the refused call.
    """
    if reason in _RETRY:
        return Decision.RETRY
    if reason is Reason.JOB_TOKEN_EXPIRED and is_token_renewed:
        return Decision.RETRY
    if reason in _SKIP_ROUND:
        return Decision.SKIP_ROUND
    return Decision.LEAVE_JOB


def explain(error: Exception) -> RefusedError:
    """Convert the error of a call to the gateway into a RefusedError with a reason code.

    A broken connection becomes HUB_UNREACHABLE and a full disk STORAGE_FULL, after which the call may be retried.
    """
    if isinstance(error, RefusedError):
        return error
    if isinstance(error, grpc.aio.AioRpcError):
        if refused := rpc.from_rpc_error(error):
            return refused
        return RefusedError(Reason.HUB_UNREACHABLE, rpc.explained(error.details() or error.code().name))
    if is_full(error):
        return RefusedError(Reason.STORAGE_FULL, "the trainer's disk")
    return RefusedError(Reason.HUB_UNREACHABLE, str(error) or "the gateway sent nothing")


class Session:
    """The trainer's long-lived gRPC stream to the hub, which runs through the gateway and reconnects when it breaks.

    It receives the hub's instructions, and sends heartbeats, progress and evaluations.

    Args:
        gateway: the site's gateway.
        hello: the first message of each stream.
        throughput: returns the trainer's measured speed in a given stage, such as training.
        backoff: the pauses between attempts to connect.
        advances: returns whether the trainer's evaluation advances.

    Attributes:
        instructions: the queue of the hub's instructions. The latest one counts; it is repeated after a reconnection.
        welcome: the hub's first message on the latest stream.
    """

    def __init__(
        self,
        gateway: GatewayClient,
        hello: pb.Hello,
        throughput: Callable[[str], pb.Throughput],
        backoff: Backoff = BACKOFF,
        advances: Callable[[], bool] = lambda: False,
    ) -> None:
        self._advances = advances
        self._gateway = gateway
        self._hello = hello
        self._throughput = throughput
        self._backoff = backoff
        self.instructions: asyncio.Queue[Instruction] = asyncio.Queue()
        self._outbox: asyncio.Queue[pb.SiteMessage] = asyncio.Queue()
        self.welcome = pb.Welcome()
        self._progress: pb.Progress | None = None
        self._failure: pb.Refusal | None = None
        self._is_connected = False
        self._has_left = False

    def send(self, evaluation: pb.Evaluation) -> None:
        """Send an evaluation. If the stream breaks first, the hub will request it again."""
        message = pb.SiteMessage(evaluation=evaluation)
        for chunk in detach_cases(message.evaluation):
            self._outbox.put_nowait(pb.SiteMessage(cases_chunk=chunk))
        self._outbox.put_nowait(message)

    def report(self, progress: pb.Progress) -> None:
        """Report progress: a new stage and its first step at once, later steps with the next heartbeat."""
        before = self._progress
        self._progress = progress
        is_new_stage = before is None or progress.stage != before.stage
        has_begun_or_restarted = before is not None and (progress.fraction > 0) != (before.fraction > 0)
        if is_new_stage or has_begun_or_restarted:
            self._outbox.put_nowait(self._status())

    def leave(self, refused: RefusedError) -> None:
        """Report that this site cannot take part any longer; `run` returns once this is sent."""
        self._failure = rpc.to_message(refused)
        if isinstance(refused, CrashedError):
            self._failure.crash.CopyFrom(pb.CrashPlace(**asdict(refused.place)))
        self._outbox.put_nowait(self._status())

    async def run(self) -> None:
        """Stay connected until cancelled or until the site has left.

        Raises:
            RefusedError: the hub or the gateway refuses this site for good.
        """
        failures = 0
        throttle = LogThrottle()
        bad_scores: RefusedError | None = None
        while not self._has_left:
            self._is_connected = False
            token = self._gateway.read_token()
            try:
                call = self._gateway.attend(token)
                try:
                    await self._attend(call)
                finally:
                    call.cancel()
            except (RefusedError, grpc.aio.AioRpcError, asyncio.InvalidStateError, OSError) as error:
                refused = explain(error)
                is_token_renewed = self._gateway.read_token() != token
                if decide(refused.reason, is_token_renewed=is_token_renewed) is Decision.LEAVE_JOB:
                    raise refused from error
                if refused.reason is Reason.BAD_METRICS:  # the hub would request the same scores again
                    bad_scores = refused
                    self.leave(refused)
                if throttle.should_log(str(refused)):
                    _log.warning("disconnected: %s", refused, extra={"tries": throttle.times})
            if self._is_connected:  # the stream had been welcomed, so this is a new outage
                failures = 0
                throttle.reset()
            if not self._has_left:
                failures += 1
                await asyncio.sleep(self._backoff.after(failures))
        if bad_scores is not None:
            raise bad_scores

    async def _attend(self, call: AttendCall) -> None:
        """Greet the hub on a new stream, wait for its welcome, and then exchange messages until the stream ends."""
        await call.write(pb.SiteMessage(hello=self._hello))
        message = await self._read(call)
        if message is None:
            return
        if message.WhichOneof("body") != "welcome":
            raise RefusedError(Reason.MALFORMED, "the first message of the stream is not a welcome")
        self._is_connected = True
        self.welcome = message.welcome
        _log.info("connected", extra={"version": message.welcome.version, "attempt": message.welcome.attempt})
        # What was queued for the previous stream is dropped. The hub requests again what it still needs.
        self._outbox = asyncio.Queue()
        sending = asyncio.create_task(self._send(call, message.welcome.heartbeat_seconds))
        receiving = asyncio.create_task(self._receive(call))
        try:
            await asyncio.wait({sending, receiving}, return_when=asyncio.FIRST_COMPLETED)
            has_sent_failure = sending.done() and sending.result()
            if has_sent_failure:
                # If this raises, the hub may not have received the failure, and `run` sends it on a new stream.
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(receiving, FAREWELL_S)
                self._has_left = True
            else:
                await receiving
        finally:
            sending.cancel()
            receiving.cancel()
            await asyncio.gather(sending, receiving, return_exceptions=True)

    async def _send(self, call: AttendCall, heartbeat_s: float) -> bool:
        """Send queued messages, and a heartbeat or progress report after `heartbeat_s` seconds without one.

        Return True after sending the message that this site has failed and leaves the job, and False if the stream
        ends.
        """
        with contextlib.suppress(asyncio.InvalidStateError):  # the stream has ended; `_receive` raises the reason
            while self._failure is None:
                message = None
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(heartbeat_s):
                        message = await self._outbox.get()
                if message is not None or self._outbox.empty():  # a heartbeat must not overtake earlier progress
                    await call.write(message or self._status())
            await call.write(pb.SiteMessage(failure=self._failure))
            await call.done_writing()
            return True
        return False

    def _status(self) -> pb.SiteMessage:
        """Return the message to send when nothing is queued: the latest progress, or else a heartbeat.

        The trainer's current throughput is added to the progress.
        """
        if self._progress is None:
            return pb.SiteMessage(heartbeat=pb.Heartbeat())
        message = pb.SiteMessage(progress=self._progress)
        message.progress.advances = self._advances()
        message.progress.throughput.CopyFrom(self._throughput(self._progress.stage))
        return message

    async def _receive(self, call: AttendCall) -> None:
        while (message := await self._read(call)) is not None:
            kind = message.WhichOneof("body")
            if kind in ("train", "evaluate", "wait", "finish"):
                self.instructions.put_nowait(getattr(message, kind))

    async def _read(self, call: AttendCall) -> pb.HubMessage | None:
        async with self._gateway.until_silent():
            message = await call.read()
        if not isinstance(message, pb.HubMessage):
            return None
        if message.WhichOneof("body") == "abort":
            raise rpc.from_message(message.abort)
        return message
