"""The gateway's gRPC service, which trainers and the site's operator call."""

from __future__ import annotations

import asyncio
import errno
import logging
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, cast

import grpc
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from pydantic import JsonValue

from fedward_node.gateway.audit_log.audit import JobAudit, OperatorAudit
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.budgets.spending import show_spending
from fedward_node.gateway.calls.delivery import Deliveries
from fedward_node.gateway.calls.masked_rounds import MaskedRounds
from fedward_node.gateway.calls.relay import Aggregators, AttendContext, Plans, Session, check_sender, verify_token
from fedward_node.gateway.calls.submission import Submissions
from fedward_node.gateway.integrity.policies import Policies
from fedward_node.gateway.limits import egress
from fedward_node.gateway.metrics import Metrics
from fedward_node.gateway.scores.noisy_scores import NoisyReleases
from fedward_node.gateway.storage.cohorts import Cohorts
from fedward_node.gateway.storage.erasure import Retention
from fedward_node.gateway.storage.model_store import ModelStore
from fedward_node.gateway.updates.receiving import SubmitContext
from fedward_protocol import logs, rpc
from fedward_protocol.job_token import JobToken
from fedward_protocol.logs import LogThrottle
from fedward_protocol.pki import CertificateFolder
from fedward_protocol.plan import JobIdentity
from fedward_protocol.reasons import Reason, RefusedError, describe
from fedward_protocol.site_events import SiteEvent
from fedward_protocol.tensors import CHUNK
from fedward_protocol.wire import federation_pb2 as pb

TRANSFERS = 4
"""Transfers of one job at a time. A trainer needs two at most; one that opens more slows down only itself."""

_SERVICE = "fedward.v1.Federation"
_OWN_TEXT = frozenset(
    {
        Reason.HUB_UNREACHABLE,
        Reason.JOB_TOKEN_EXPIRED,
        Reason.BUDGET_SPENT,
        Reason.PATIENTS_UNDECLARED,
        Reason.TOO_FEW_CASES,
        Reason.SECURE_AGGREGATION_FAILED,
        Reason.AUDIT_FAILED,
        Reason.STORAGE_FULL,
    }
)
"""Reasons whose details are the gateway's own and may be logged; others may repeat what the trainer sent."""

_log = logging.getLogger(__name__)

AnyContext = grpc.aio.ServicerContext[Any, Any]
FetchContext = grpc.aio.ServicerContext[pb.FetchModelRequest, bytes]
KeepContext = grpc.aio.ServicerContext[pb.OwnFilePart, pb.KeepFileReply]
FetchModel = grpc.aio.UnaryStreamMultiCallable[pb.FetchModelRequest, bytes]


class Gateway:
    """Serves this site's trainers.

    Args:
        state: folder for the ledger, the kept models and what is resumed after a restart.
        append: writes to the audit log, as `AuditLog.append`.
        certificates: the site's TLS certificates.
        operator_key: verifies job tokens.
        metrics: the gateway's metrics.
        obstacle: returns why no trainer may be served, or None.

    Raises:
        RefusedError: the ledger cannot be read.
        OSError: the folder cannot be written.
    """

    def __init__(
        self,
        state: Path,
        append: Callable[[str, Mapping[str, JsonValue]], None],
        certificates: CertificateFolder,
        operator_key: Ed25519PublicKey,
        metrics: Metrics,
        obstacle: Callable[[], str | None] = lambda: None,
    ) -> None:
        self._append = append
        self._obstacle = obstacle
        self._identity = certificates.current().identity
        self._operator_key = operator_key
        self._metrics = metrics
        self._audit = JobAudit(append, metrics.audit_entries.inc)
        self._operator_audit = OperatorAudit(state / "operator-events", append)
        self._cohorts = Cohorts(state, self._audit)
        self._retention = Retention(state, append)
        self._plans = Plans(state)
        self._aggregators = Aggregators(certificates.current)
        self._masking = MaskedRounds(state / "masking", certificates.current, self._audit)
        self._submissions = Submissions(state, self._masking, self._audit, metrics, self._cohorts)
        self._noisy = NoisyReleases(state, metrics)
        self._policies = Policies(state)
        self._ledger = Ledger(state / "ledger.db")
        metrics.watch_ledger(lambda: show_spending(self._ledger, self._policies.budgets(), metrics))
        self._models = ModelStore(state / "models")
        self._deliveries = Deliveries(self._models, self._aggregators, self._audit, metrics)
        self._transfers: dict[str, asyncio.Semaphore] = defaultdict(lambda: asyncio.Semaphore(TRANSFERS))
        self._outages: defaultdict[str, LogThrottle] = defaultdict(LogThrottle)

    def handler(self) -> grpc.GenericRpcHandler:
        """Return the gRPC handler with all methods of this service, to be added to a server.

        It replaces the handler that protoc generates, which cannot pass on a model's chunks as raw bytes.
        """
        return grpc.method_handlers_generic_handler(
            _SERVICE,
            {
                "Attend": grpc.stream_stream_rpc_method_handler(
                    self.attend, pb.SiteMessage.FromString, pb.HubMessage.SerializeToString
                ),
                "FetchModel": grpc.unary_stream_rpc_method_handler(self.fetch_model, pb.FetchModelRequest.FromString),
                "KeepFile": grpc.stream_unary_rpc_method_handler(
                    self.keep_file, pb.OwnFilePart.FromString, pb.KeepFileReply.SerializeToString
                ),
                "ReadCohort": grpc.unary_stream_rpc_method_handler(
                    self.read_cohort, pb.ReadCohortRequest.FromString, pb.Chunk.SerializeToString
                ),
                "KeepCohort": grpc.stream_unary_rpc_method_handler(
                    self.keep_cohort, pb.Chunk.FromString, pb.KeepFileReply.SerializeToString
                ),
                "Record": grpc.unary_unary_rpc_method_handler(
                    self.record, pb.SignedEvent.FromString, pb.KeepFileReply.SerializeToString
                ),
                "SubmitUpdate": grpc.stream_stream_rpc_method_handler(
                    self.submit_update, pb.UpdatePart.FromString, pb.UpdateReply.SerializeToString
                ),
            },
        )

    def sweep(self, now: datetime) -> None:
        """Delete what is stored for jobs whose tokens have expired.

        Raises:
            OSError: the disk is broken.
        """
        jobs = self._plans.sweep(now)
        uids = {job.uid for job in jobs}
        self._masking.sweep(uids)
        self._submissions.sweep(uids)
        self._metrics.sweep(jobs)
        self._models.sweep(now)

    def apply_retention(self, now: datetime) -> None:
        """Erase patient data older than the retention period. This reads every cohort, so call it in a thread.

        Raises:
            OSError, RefusedError: the disk is broken, or the erasure cannot be recorded.
        """
        self._retention.sweep(now)

    async def attend(self, _: object, context: AttendContext) -> None:
        """Relay a trainer's session until the hub ends it or the token expires."""
        async with self._authorized(context, "Attend") as token:
            session = Session(
                token,
                self._plans,
                self._masking,
                self._audit,
                self._metrics.of(token.job),
                self._deliveries.deliver,
                self._cohorts,
                self._noisy,
                self._ledger,
            )
            async with self._aggregators.connect(token, for_session=True) as channel:
                self._outages.pop(token.job.uid, None)
                try:
                    async with asyncio.timeout((token.expires - datetime.now(UTC)).total_seconds()):
                        await session.relay(context, channel)
                except TimeoutError as error:
                    raise RefusedError(Reason.JOB_TOKEN_EXPIRED, token.expires.isoformat()) from error
            if session.is_finished:
                self._submissions.forget(token.job.uid)
                if token.patient_budget or token.budget:
                    await asyncio.to_thread(self._ledger.end_reservation, token.job.uid, token.attempt)

    async def fetch_model(self, request: pb.FetchModelRequest, context: FetchContext) -> None:
        """Relay a model to a trainer, which checks its digest."""
        async with self._authorized(context, "FetchModel") as token:
            check_sender(token, request.job, token.site)
            self._plans.get(token)  # refuses a trainer that has not presented the job's plan
            leaving = egress.fetch(request)
            downloaded = self._metrics.of(token.job).down
            async with self._transfers[token.job.uid], self._aggregators.connect(token) as channel:
                await self._audit.write("model", token, digest=request.digest.hex(), offset=request.offset)
                method: object = channel.unary_stream(f"/{_SERVICE}/FetchModel", pb.FetchModelRequest.SerializeToString)
                call = cast("FetchModel", method)(leaving)
                try:
                    async for chunk in call:
                        downloaded.inc(len(chunk))
                        await self._aggregators.downloads.pace(token, len(chunk))
                        await context.write(chunk)
                finally:
                    call.cancel()

    async def submit_update(self, _: object, context: SubmitContext) -> None:
        """Handle the gRPC call with which a trainer submits an update, and forward the update to the hub.

        If the update is refused, the reply says why. If the call itself is refused, for example for an invalid token,
        it ends with a gRPC error status.
        """
        async with self._authorized(context, "SubmitUpdate") as token:
            plan = self._plans.get(token)
            async with self._transfers[token.job.uid], self._aggregators.connect(token) as channel:
                try:
                    reply = await self._submissions.submit(token, plan, context, channel)
                except RefusedError as refused:
                    reply = pb.UpdateReply(refusal=rpc.to_message(refused))
            if reply.WhichOneof("body") == "refusal":
                self._report(token.job, rpc.from_message(reply.refusal))
            await context.write(reply)

    async def keep_file(self, parts: AsyncIterator[pb.OwnFilePart], context: KeepContext) -> pb.KeepFileReply:
        """Store a trainer's file, such as local layers or scores, beside the final model. It stays at the site."""
        async with self._authorized(context, "KeepFile") as token:
            await self._deliveries.keep_file(token, parts)
        return pb.KeepFileReply()

    async def read_cohort(self, request: pb.ReadCohortRequest, context: AnyContext) -> None:
        """Send a trainer its job's cohort."""
        async with self._authorized(context, "ReadCohort") as token:
            cohort = await self._cohorts.read(token, request.initial, request.ancestors)
            text = cohort.to_json()
            for offset in range(0, len(text), CHUNK):
                await context.write(pb.Chunk(offset=offset, data=text[offset : offset + CHUNK]))

    async def keep_cohort(self, chunks: AsyncIterator[pb.Chunk], context: AnyContext) -> pb.KeepFileReply:
        """Store the cohort that a trainer has found."""
        async with self._authorized(context, "KeepCohort") as token, self._transfers[token.job.uid]:
            await self._cohorts.keep(token, chunks)
        return pb.KeepFileReply()

    async def record(self, signed: pb.SignedEvent, context: AnyContext) -> pb.KeepFileReply:
        """Verify an event that the site's operator has signed, such as a change of policy, and record it."""
        try:
            event = SiteEvent.verify(signed, self._operator_key)
            if event.event == "retention":
                await asyncio.to_thread(self._retention.set_days, event.facts["days"])
            elif event.event == "ended":
                job = str(event.facts["job_uid"])
                attempt = cast("int", event.facts["attempt"])
                await asyncio.to_thread(self._ledger.end_reservation, job, attempt)
            elif event.event == "policy":
                await asyncio.to_thread(self._policies.record, event.facts, self._append)
            else:
                await asyncio.to_thread(self._operator_audit.write, event)
        except RefusedError as refused:
            self._report(None, refused)
            await rpc.abort(context, refused)
        return pb.KeepFileReply()

    @asynccontextmanager
    async def _authorized(self, context: grpc.aio.ServicerContext[Any, Any], call: str) -> AsyncIterator[JobToken]:
        """Verify a gRPC call's job token, and yield it for the `with` block that handles the call.

        If the token is refused, or the block raises a refusal, loses the hub or fills the disk, the call is aborted
        with the reason.
        """
        job = None
        try:
            now = datetime.now(UTC)
            token = verify_token(context.invocation_metadata() or (), self._operator_key, self._identity, now)
            job = token.job
            logs.about(job=f"{job.namespace}/{job.name}", attempt=token.attempt)
            self._metrics.of(job).seen()
            if obstacle := self._obstacle():
                raise RefusedError(Reason.AUDIT_FAILED, obstacle)
            if token.budget or token.patient_budget:
                await asyncio.to_thread(self._policies.check, token)
            self._cohorts.note_use(token)
            yield token
            return
        except RefusedError as error:
            refused = error
        except grpc.aio.AioRpcError as error:
            refused = rpc.from_rpc_error(error) or RefusedError(Reason.HUB_UNREACHABLE, error.details() or "")
        except ConnectionError as error:
            refused = RefusedError(Reason.HUB_UNREACHABLE, str(error))
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            refused = RefusedError(Reason.STORAGE_FULL, str(error))

        self._report(job, refused)
        if refused.reason is Reason.HUB_UNREACHABLE:
            self._metrics.call_failed(call)
        await rpc.abort(context, refused)

    def _report(self, job: JobIdentity | None, refused: RefusedError) -> None:
        """Count and log a refusal. Trainers retry during an outage, so repetitions are logged less and less often."""
        self._metrics.refused(job, refused.reason)
        is_outage = refused.reason is Reason.HUB_UNREACHABLE
        if job is not None and is_outage and not self._outages[job.uid].should_log(str(refused)):
            return
        text = str(refused) if refused.reason in _OWN_TEXT else describe(refused.reason)
        _log.warning("refused: %s", text, extra={"reason": refused.reason.value})
