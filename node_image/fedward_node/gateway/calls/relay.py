"""Relay a trainer's gRPC stream through the gateway to the aggregator, after checking its job token and plan."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn, cast

import grpc
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from pydantic import ValidationError

from fedward_node.gateway.audit_log.audit import JobAudit
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.budgets.reservations import reserve_budget
from fedward_node.gateway.calls.masked_rounds import MaskedRounds
from fedward_node.gateway.calls.outgoing import Outgoing
from fedward_node.gateway.calls.summed_test import SummedTest
from fedward_node.gateway.limits import egress
from fedward_node.gateway.limits.bandwidth import Limiter, window_options
from fedward_node.gateway.limits.quota import Quota
from fedward_node.gateway.metrics import JobMetrics
from fedward_node.gateway.migrations import adopt_expiries
from fedward_node.gateway.scores import evaluations
from fedward_node.gateway.scores.noisy_scores import NoisyReleases
from fedward_node.gateway.scores.subgroups import ExactSubgroups
from fedward_node.gateway.scores.ways import Ways
from fedward_node.gateway.storage.cohorts import Cohorts
from fedward_protocol import job_token, rpc
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.pki import Certificate, Identity, ca_keys
from fedward_protocol.plan import JobIdentity, Plan, explain_unreadable
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.releases import find_skew
from fedward_protocol.splits import Split
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub

if TYPE_CHECKING:
    from fedward_protocol.wire.federation_pb2_grpc import FederationAsyncStub

KEPT_AFTER_EXPIRY = timedelta(hours=1)
"""How long a plan outlives its token: the token may be renewed, and an update may be on its way."""
CONNECT_S = 5.0
"""The timeout for connecting to an aggregator; shorter than the silence after which a trainer closes its stream."""
_HEARTBEAT_S = 2.0
_CHECK_TRUST_S = 2.0

AttendContext = grpc.aio.ServicerContext[pb.SiteMessage, pb.HubMessage]
AttendCall = grpc.aio.StreamStreamCall[pb.SiteMessage, pb.HubMessage]
Deliver = Callable[[JobToken, Plan, pb.Finish, AttendContext], Awaitable[None]]

_log = logging.getLogger(__name__)


def verify_token(
    metadata: Iterable[tuple[str, str | bytes]], key: Ed25519PublicKey, identity: Identity, now: datetime
) -> JobToken:
    """Return the job token in a call's metadata.

    Args:
        key: the site operator's public key.
        identity: the gateway's identity.
        now: the wall clock.

    Raises:
        RefusedError: JOB_TOKEN_MISSING, or why the token is not valid here.
    """
    envelopes = [value for key, value in metadata if key == job_token.METADATA_KEY]
    if len(envelopes) != 1 or not isinstance(envelopes[0], bytes):
        raise RefusedError(Reason.JOB_TOKEN_MISSING, f"{len(envelopes)} job tokens in the call's metadata")
    token = job_token.verify(envelopes[0], key, now, identity.name)
    if token.federation != identity.federation:
        detail = f"the token is for {token.federation}, this is {identity.federation}"
        raise RefusedError(Reason.JOB_TOKEN_MISMATCH, detail)
    return token


def check_sender(token: JobToken, job: pb.JobRef, site: str) -> None:
    """Refuse a message for another job, attempt or site than the token's.

    Raises:
        RefusedError: JOB_TOKEN_MISMATCH.
    """
    if (job.uid, job.attempt, site) != (token.job.uid, token.attempt, token.site):
        sender = f"{job.uid[:64]!r} attempt {job.attempt} at {site[:64]!r}"
        detail = f"the message is for {sender}, the token for {token.job.uid} attempt {token.attempt} at {token.site}"
        raise RefusedError(Reason.JOB_TOKEN_MISMATCH, detail)


def check_training_size(token: JobToken, cases: int, cohorts: Cohorts) -> None:
    """Refuse to train on fewer cases, or by the job's cohort on fewer patients, than the policy's minCases.

    Raises:
        RefusedError: TOO_FEW_CASES.
    """
    patients = cohorts.patients(token, Split.TRAINING)
    for size, unit in ((cases, "cases"), (patients, "patients")):
        if is_small_group(size, token.min_cases):
            raise RefusedError(Reason.TOO_FEW_CASES, f"{size} training {unit}, minCases is {token.min_cases}")
    if cohorts.may_be_few_patients(token, cases):
        raise RefusedError(
            Reason.TOO_FEW_CASES,
            f"the program's cases may be those of fewer patients than minCases, which is {token.min_cases}",
            "if the dataset has enough patients, divide them with federation.cases() or federation.split()",
        )


class Plans:
    """Stores the plans that trainers have sent, so that a restarted gateway can accept updates without a new session.

    A file's modification time is when the last token for its plan expires.
    """

    def __init__(self, state: Path) -> None:
        self._folder, self._digests = state / "plans", state / "plan-digests"
        self.state = state
        self.splits = evaluations.Splits(state)
        self.subgroups = ExactSubgroups(state)
        self.quota = Quota(state)
        adopt_expiries(self._folder)

    def add(self, token: JobToken, text: bytes) -> Plan:
        """Check a trainer's plan against its token, and store it.

        Raises:
            RefusedError: PLAN_MISMATCH, also if the job had another plan before.
            OSError: it cannot be written.
        """
        plan = _read_plan(token, text)
        # Never deleted: with a second plan, such as one with a lower quorum, the hub could unmask a single update.
        first = self._digests / hashlib.sha256(token.job.uid.encode()).hexdigest()
        if not first.exists():
            write_file(first, token.plan_digest)
        elif first.read_text() != token.plan_digest:
            raise RefusedError(Reason.PLAN_MISMATCH, "the job had another plan before; start a new job")
        path = self._path(token)
        expires = token.expires.timestamp()
        if path.exists():
            expires = max(expires, path.stat().st_mtime)
        else:
            write_file(path, text)
        os.utime(path, (expires, expires))
        return plan

    def get(self, token: JobToken) -> Plan:
        """Return the plan of a token.

        Raises:
            RefusedError: PLAN_UNKNOWN; no trainer has presented it yet.
        """
        path = self._path(token)
        if not path.exists():
            raise RefusedError(Reason.PLAN_UNKNOWN)
        return _read_plan(token, path.read_bytes())

    def sweep(self, now: datetime) -> list[JobIdentity]:
        """Delete the stored plans whose job tokens expired some time ago, and return the jobs whose plans remain."""
        jobs = []
        for path in self._folder.glob("*.json"):
            if datetime.fromtimestamp(path.stat().st_mtime, UTC) + KEPT_AFTER_EXPIRY > now:
                jobs.append(Plan.parse(path.read_bytes()).job)
            else:
                path.unlink()
        return jobs

    def _path(self, token: JobToken) -> Path:
        return self._folder / f"{token.plan_digest}.json"


def _read_plan(token: JobToken, text: bytes) -> Plan:
    # The digest covers these very bytes, not what this version of the software would write.
    if hashlib.sha256(text).hexdigest() != token.plan_digest:
        raise RefusedError(Reason.PLAN_MISMATCH, "its digest is not the token's")
    try:
        plan = Plan.parse(text)
    except ValidationError as error:
        raise RefusedError(Reason.PLAN_MISMATCH, explain_unreadable(error)) from error
    if (plan.federation, plan.job) != (token.federation, token.job) or token.site not in plan.sites:
        raise RefusedError(Reason.PLAN_MISMATCH, "its federation, job or sites are not the token's")
    return plan


@dataclass
class _Connection:
    sessions: grpc.aio.Channel
    transfers: grpc.aio.Channel
    certificate: Certificate
    calls: int = 0


class Aggregators:
    """Connections to aggregators, each shared by all calls and closed after the last one.

    Sessions and transfers have a TCP connection each, so that heartbeats never queue behind a model. A session keeps
    both open: on a long link a new one costs several round trips.

    gRPC keeps the certificate that a channel was opened with. After a renewal new calls get a new channel. Open calls
    go on, unless their channel trusts a certificate authority (CA) that the site has dropped: whoever has a leaked CA's
    key can pose as the hub.

    Args:
        certificate: returns the site's current certificate.
    """

    def __init__(self, certificate: Callable[[], Certificate]) -> None:
        self._certificate = certificate
        self._connections: dict[tuple[str, str, rpc.Options], _Connection] = {}
        self.downloads = Limiter("download")

    @asynccontextmanager
    async def connect(self, token: JobToken, *, for_session: bool = False) -> AsyncIterator[grpc.aio.Channel]:
        """Return a channel to the token's aggregator, through the HTTP proxy in `https_proxy`, if any.

        Raises:
            RefusedError: HUB_UNREACHABLE, also if the `with` block is interrupted because a CA was dropped.
        """
        key = (token.aggregator, token.aggregator_name, window_options(token))
        certificate = self._certificate()
        connection = self._connections.get(key)
        if connection is None or connection.certificate is not certificate:
            connection = self._connections[key] = _open(*key, certificate)
        connection.calls += 1
        try:
            channel = connection.sessions if for_session else connection.transfers
            async with self._while_trusted(ca_keys(certificate.credentials.ca_pem)):
                await _check(channel, certificate)
                yield channel
        finally:
            connection.calls -= 1
            if connection.calls == 0:
                if self._connections.get(key) is connection:
                    del self._connections[key]
                await connection.sessions.close()
                await connection.transfers.close()

    @asynccontextmanager
    async def _while_trusted(self, authorities: set[bytes]) -> AsyncIterator[None]:
        """Interrupt the `with` block with HUB_UNREACHABLE once the site no longer trusts one of these CA keys."""
        interruption = asyncio.timeout(None)

        async def watch() -> None:
            while authorities <= ca_keys(self._certificate().credentials.ca_pem):  # noqa: ASYNC110 - files change
                await asyncio.sleep(_CHECK_TRUST_S)
            interruption.reschedule(0)

        try:
            async with interruption:
                watching = asyncio.create_task(watch())
                try:
                    yield
                finally:
                    watching.cancel()
        except TimeoutError as error:
            if not interruption.expired():
                raise
            detail = "the connection was closed, because a certificate authority is no longer trusted"
            raise RefusedError(Reason.HUB_UNREACHABLE, detail) from error


def _open(address: str, name: str, window: rpc.Options, certificate: Certificate) -> _Connection:
    options = (*rpc.CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", name))
    credentials = rpc.channel_credentials(certificate.credentials)
    sessions = grpc.aio.secure_channel(address, credentials, options)
    transfers = grpc.aio.secure_channel(address, credentials, (*options, *window))
    return _Connection(sessions, transfers, certificate)


async def _check(channel: grpc.aio.Channel, certificate: Certificate) -> None:
    """Wait until the channel is connected, or raise HUB_UNREACHABLE with the cause.

    It makes a call, because gRPC reports the cause only when a call fails. Any answer proves the connection.
    """
    if channel.get_state(try_to_connect=True) is grpc.ChannelConnectivity.READY:
        return
    call: object = channel.unary_unary("/grpc.health.v1.Health/Check")
    try:
        await cast("Callable[..., Awaitable[bytes]]", call)(b"", timeout=CONNECT_S)
    except grpc.aio.AioRpcError as error:
        if error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
            # An aggregator closes the connection without a reason if the site's certificate is not valid.
            problem = certificate.obstacle(datetime.now(UTC))
            problem = problem or rpc.explained(error.details() or error.code().name)
            raise RefusedError(Reason.HUB_UNREACHABLE, f"no connection: {problem}") from error
    _log.info("connected to the aggregator")


class Session:
    """A trainer's `Attend` stream, relayed to the aggregator and back.

    Attributes:
        is_finished: whether the hub has finished the job.
    """

    def __init__(
        self,
        token: JobToken,
        plans: Plans,
        masking: MaskedRounds,
        audit: JobAudit,
        metrics: JobMetrics,
        deliver: Deliver | None = None,
        cohorts: Cohorts | None = None,
        noisy: NoisyReleases | None = None,
        ledger: Ledger | None = None,
    ) -> None:
        # A caller may share these between sessions, but cannot switch them off.
        self._ledger = ledger or Ledger(plans.state / "ledger.db")
        self._noisy = noisy or NoisyReleases(plans.state, metrics.of_gateway)
        self._cohorts = cohorts or Cohorts(plans.state, audit)
        self._deliver = deliver
        self._token, self._plans, self._masking, self._audit, self._metrics = token, plans, masking, audit, metrics
        self._sending = asyncio.Lock()  # gRPC takes one message at a time
        self._steps: asyncio.Queue[pb.SumStep] = asyncio.Queue()
        self._sent_at = time.monotonic()
        self._is_preparing = False
        self.is_finished = False

    async def relay(self, context: AttendContext, channel: grpc.aio.Channel) -> None:
        """Forward messages between the trainer and the aggregator until the aggregator ends the stream.

        Raises:
            RefusedError: the trainer sent what it may not send.
            grpc.aio.AioRpcError: the hub refused, or the connection broke.
        """
        with self._metrics.attending():
            received = await self._read_hello(context)
            await self._check_release(received, channel)
            plan = self._plans.add(self._token, received.plan)
            self._metrics.score = plan.evaluation.metric
            self._metrics.most_metrics = plan.evaluation.most_metrics
            ways = Ways(self._plans.state, plan.job.uid, partial(self._cohorts.shares_test_patients, self._token))
            outgoing = Outgoing(
                self._token,
                plan,
                self._plans.splits,
                self._audit,
                self._metrics,
                self._cohorts,
                self._noisy,
                self._plans.subgroups,
                self._plans.quota,
                SummedTest(self._token, plan, ways, self._audit, self._masking.certificate),
            )
            hello = await outgoing.hello(received)
            self._is_preparing = hello.is_preparing
            stub: FederationAsyncStub = FederationStub(channel)
            try:
                if not plan.is_external(self._token.site):
                    check_training_size(self._token, received.training_cases, self._cohorts)
                # A site that still prepares its cases cannot know what the job will spend.
                if self._token.patient_budget and not self._is_preparing:
                    await asyncio.to_thread(reserve_budget, self._ledger, self._token, plan, received)
            except RefusedError as refused:
                if refused.reason is Reason.STORAGE_FULL:
                    raise  # the trainer tries again
                await self._decline(hello, stub, refused)
            call = stub.Attend()
            up = asyncio.create_task(self._relay_up(hello, outgoing, context, call))
            down = asyncio.create_task(self._relay_down(plan, outgoing, call, context))
            summing = asyncio.create_task(self._answer_steps(plan, outgoing, call))
            try:
                done, _ = await asyncio.wait({up, down, summing}, return_when=asyncio.FIRST_COMPLETED)
                for task in done - {down}:
                    task.result()
                await down
            except grpc.aio.AioRpcError:
                if not self.is_finished:  # otherwise the error could overtake the trainer's `Finish`
                    raise
            except RefusedError as refused:
                if refused.reason is Reason.SECURE_AGGREGATION_FAILED:
                    await self._decline(hello, stub, refused)
                raise
            finally:
                up.cancel()
                down.cancel()
                summing.cancel()
                await asyncio.gather(up, down, summing, return_exceptions=True)
                call.cancel()

    async def _read_hello(self, context: AttendContext) -> pb.Hello:
        message = await context.read()
        if not isinstance(message, pb.SiteMessage) or message.WhichOneof("body") != "hello":
            raise RefusedError(Reason.MALFORMED, "the first message of the stream is not a hello")
        check_sender(self._token, message.hello.job, message.hello.site)
        return message.hello

    async def _check_release(self, received: pb.Hello, channel: grpc.aio.Channel) -> None:
        """Decline the job if the trainer's image is more than one release from the gateway.

        Its plan is then not stored, so it gets no model and sends no update. Nothing that it has counted leaves.
        """
        skew = find_skew(received.software.removeprefix("fedward "), "the trainer's image", "the site")
        if skew is not None:
            blank = pb.Hello(job=received.job, site=received.site, versions=rpc.SUPPORTED)
            # Trainers of all releases know this reason, and stop. They would try again after an unknown one.
            refused = RefusedError(Reason.VERSION_UNSUPPORTED, skew.message)
            await self._decline(egress.hello(blank, self._token.min_cases), FederationStub(channel), refused)

    async def _decline(self, hello: pb.Hello, stub: FederationAsyncStub, refused: RefusedError) -> NoReturn:
        """Tell the hub that this site fails the job because of `refused`, audit that, and raise the error."""
        await self._audit.write("failure", self._token, reason=refused.reason)
        failure = egress.failure(rpc.to_message(refused))
        async for _ in stub.Attend(iter([pb.SiteMessage(hello=hello), pb.SiteMessage(failure=failure)])):
            pass  # until the hub has recorded it
        raise refused

    async def _relay_up(self, hello: pb.Hello, outgoing: Outgoing, context: AttendContext, call: AttendCall) -> None:
        # If the hub has ended the call, the other direction raises the reason.
        with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            await call.write(pb.SiteMessage(hello=hello))
            message: object = await context.read()
            while isinstance(message, pb.SiteMessage):
                self._metrics.seen()
                if (leaving := await self._filter(message, outgoing, call)) is not None:
                    await self._send(leaving, call)
                message = await context.read()
            await call.done_writing()

    async def _filter(self, message: pb.SiteMessage, outgoing: Outgoing, call: AttendCall) -> pb.SiteMessage | None:
        """Filter a trainer's message. Its heartbeats wait behind many cases, so the gateway sends its own meanwhile."""
        if not outgoing.has_many_cases:
            return await outgoing.filter(message)
        filtering = asyncio.create_task(outgoing.filter(message))
        try:
            while not filtering.done():
                if time.monotonic() - self._sent_at >= _HEARTBEAT_S:
                    await self._send(pb.SiteMessage(heartbeat=pb.Heartbeat()), call)
                await asyncio.wait({filtering}, timeout=_HEARTBEAT_S)
            return filtering.result()
        finally:
            filtering.cancel()

    async def _send(self, message: pb.SiteMessage, call: AttendCall) -> None:
        async with self._sending:
            await call.write(message)
        self._sent_at = time.monotonic()

    async def _relay_down(self, plan: Plan, outgoing: Outgoing, call: AttendCall, context: AttendContext) -> None:
        # The hub is connected once it has sent something; a write succeeds without it.
        message: object = await call.read()
        with self._metrics.relayed():
            while isinstance(message, pb.HubMessage):
                # No budget is reserved for a preparing trainer, so it gets no work, even if the hub sends some.
                if not self._is_preparing or message.WhichOneof("body") in ("welcome", "heartbeat", "abort"):
                    outgoing.follow(message)
                    await self._pass_down(message, plan, context)
                message = await call.read()

    async def _pass_down(self, message: pb.HubMessage, plan: Plan, context: AttendContext) -> None:
        """Pass a message of the hub to the trainer, unless the gateway handles it."""
        match message.WhichOneof("body"):
            case "welcome":
                message.welcome.filtered = bool(self._token.required_filters)
                message.welcome.takes_cases_chunks = True
            case "sum":
                self._steps.put_nowait(message.sum)
                return
            case "finish":
                self.is_finished = True
                self._cohorts.note_model(self._token, message.finish.model)
                if self._deliver is not None:
                    await self._deliver(self._token, plan, message.finish, context)
                    return
        await context.write(message)

    async def _answer_steps(self, plan: Plan, outgoing: Outgoing, call: AttendCall) -> None:
        """Answer the hub's steps of secure aggregation. An answer can take until the training ends, or be overtaken."""
        step = await self._steps.get()
        # If the hub has ended the call, the other direction raises the reason.
        with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            while True:
                answering = asyncio.create_task(self._answer(step, plan, outgoing))
                following = asyncio.create_task(self._steps.get())
                try:
                    await asyncio.wait({answering, following}, return_when=asyncio.FIRST_COMPLETED)
                    if answering.done():
                        await self._send(answering.result(), call)
                    step = await following
                finally:
                    answering.cancel()
                    following.cancel()

    async def _answer(self, step: pb.SumStep, plan: Plan, outgoing: Outgoing) -> pb.SiteMessage:
        if step.HasField("test"):
            return await outgoing.answer_for_test(step)
        return pb.SiteMessage(sum=await self._masking.answer(self._token, plan, step))
