"""Store a completed job's model at the hospital, with the site's local layers and scores that belong to it.

The gateway fetches the model from the hub itself, so that this works with any trainer and outlasts the trainer's pod.
The other files come from the trainer.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import AsyncIterable, AsyncIterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import grpc

from fedward_node.gateway.audit_log.audit import JobAudit
from fedward_node.gateway.calls.relay import Aggregators, AttendContext
from fedward_node.gateway.limits import egress
from fedward_node.gateway.metrics import Metrics
from fedward_node.gateway.storage.model_store import ModelStore
from fedward_protocol import rpc
from fedward_protocol.backoff import Backoff
from fedward_protocol.classifier import scored_classes
from fedward_protocol.files import refusing_when_full
from fedward_protocol.job_token import JobToken
from fedward_protocol.kept_models import (
    CASES,
    GRID,
    LABELS,
    LOCAL,
    MODEL,
    PLAN,
    SCORES,
    KeptFile,
    Receipt,
)
from fedward_protocol.model_sites import ModelSites
from fedward_protocol.plan import Plan
from fedward_protocol.plan.base import MAX_SMALLEST_SIZE
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.sized_regions import sized_regions
from fedward_protocol.tensors import chunk_data
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub

if TYPE_CHECKING:
    from fedward_protocol.wire.federation_pb2_grpc import FederationAsyncStub

PATIENCE_S = 40.0
"""How long a broken transfer is retried; less than the minute after which the hub stops an ended job's trainers."""
_HEARTBEAT_S = 2.0
_BACKOFF = Backoff(first=0.2, cap=2.0)
_MAX_SCORES_NBYTES = 1 << 20
_MAX_GRID_NBYTES = 1 << 10
_MAX_CASES_NBYTES = 64 << 20

_log = logging.getLogger(__name__)


class Deliveries:
    """Stores final models at the site, and records each change in the audit log before it is made."""

    def __init__(self, store: ModelStore, aggregators: Aggregators, audit: JobAudit, metrics: Metrics) -> None:
        self._store = store
        self._aggregators = aggregators
        self._audit = audit
        self._metrics = metrics
        self._running: dict[str, asyncio.Task[list[str]]] = {}
        self._writers: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def deliver(self, token: JobToken, plan: Plan, finish: pb.Finish, context: AttendContext) -> None:
        """Download and store a completed job's model, and only then forward the hub's `Finish` message to the trainer.

        Until then the trainer stays connected, which keeps the aggregator running. The download goes on if this call is
        cancelled. A failed download does not fail the job.
        """
        key = token.plan_digest
        if key not in self._running:
            self._running[key] = asyncio.create_task(self._receive(token, plan, finish))
            self._running[key].add_done_callback(lambda _: self._running.pop(key))
        receiving = self._running[key]
        await asyncio.wait({receiving}, timeout=_HEARTBEAT_S)
        while not receiving.done():
            # The gateway's own, because the hub's heartbeats are not relayed during the transfer.
            await context.write(pb.HubMessage(heartbeat=pb.Heartbeat()))
            await asyncio.wait({receiving}, timeout=_HEARTBEAT_S)
        forwarded = pb.HubMessage(finish=finish)
        forwarded.finish.kept_files[:] = receiving.result()
        await context.write(forwarded)

    async def _receive(self, token: JobToken, plan: Plan, finish: pb.Finish) -> list[str]:
        """Download and store a completed job's model; return the names of the files that the trainer may store with it.

        The list is empty if the site keeps no models, or if storing raises an error.
        """
        if token.keep_models == 0 or not finish.model.nbytes:
            return []
        async with self._writers[token.plan_digest]:
            try:
                receipt = await self._open(token, plan, finish)
                if MODEL not in receipt.files:
                    await self._take_model(token, receipt)
                await self._remove_surplus(token)
            except (RefusedError, OSError) as error:
                _log.error("the job's model cannot be stored: %s", error)
                return []
        return list(_own_files(token, receipt))

    async def _open(self, token: JobToken, plan: Plan, finish: pb.Finish) -> Receipt:
        """Return the record of the job's final model and its files; create it when the hub first names a model."""
        model = finish.model
        announced = _kept_file(model)
        receipt = self._store.find(token.plan_digest)
        if receipt is not None and receipt.model == announced:
            return receipt
        if receipt is not None:
            refused = RefusedError(Reason.WRONG_MODEL, "another final model of this job is already stored, and stays")
            await self._record_miss(token, announced, refused)
            raise refused
        text = plan.canonical()
        # If no round improved on the first model, the site has scored that one with its initial local layers.
        is_untrained = model.round == 0 and plan.rounds.count > 0
        receipt = Receipt(
            job=token.job,
            site=token.site,
            dataset=token.dataset,
            plan_digest=token.plan_digest,
            received_at=datetime.now(UTC),
            model=announced,
            needs_local=bool(plan.model.local) and not is_untrained,
            files={PLAN: KeptFile(sha256=token.plan_digest, nbytes=len(text), round=model.round)},
            thresholds=_thresholds(plan, finish),
            smallest_sizes=_smallest_sizes(plan, finish),
            sites=ModelSites.read(finish.sites, plan) if finish.HasField("sites") else None,
        )
        try:
            await asyncio.to_thread(self._store.create, receipt, text)
        except RefusedError as refused:
            await self._record_miss(token, announced, refused)
            raise
        return receipt

    async def _take_model(self, token: JobToken, receipt: Receipt) -> None:
        """Download and store the final model, or write the reason for the failure into its record, `receipt`."""
        draft = self._store.draft(receipt, MODEL)
        displaced = self._store.surplus(receipt.with_file(MODEL, receipt.model), token.keep_models)
        try:
            with refusing_when_full():
                self._store.check_room(receipt.model.nbytes - _nbytes(draft), displaced)
                await self._fetch(token, receipt.model, draft)
                await self._commit("model_received", token, receipt, MODEL, receipt.model)
            _log.info("the job's model is kept", extra={"model": receipt.model.sha256[:12]})
        except RefusedError as refused:
            draft.unlink(missing_ok=True)
            _log.error("the job's model was not received: %s", refused, extra={"reason": refused.reason.value})
            self._store.update(receipt.model_copy(update={"problem": refused.reason.value}))
            await self._record_miss(token, receipt.model, refused)

    async def _record_miss(self, token: JobToken, model: KeptFile, refused: RefusedError) -> None:
        self._metrics.refused(token.job, refused.reason)
        await self._audit.write("model_missed", token, digest=model.sha256, reason=refused.reason)

    async def _fetch(self, token: JobToken, model: KeptFile, draft: Path) -> None:
        """Download a model to the temporary file `draft`, resuming after a broken connection.

        It gives up once the hub has been unreachable for `PATIENCE_S` seconds without any progress.
        """
        failures = 0
        gives_up_at = 0.0
        while (offset := _nbytes(draft)) < model.nbytes:
            try:
                await self._fetch_from(offset, token, model, draft)
                return
            except RefusedError as refused:
                if not failures or _nbytes(draft) > offset:
                    gives_up_at = time.monotonic() + PATIENCE_S
                if refused.reason is not Reason.HUB_UNREACHABLE or time.monotonic() >= gives_up_at:
                    raise
            failures += 1
            await asyncio.sleep(_BACKOFF.after(failures))

    async def _fetch_from(self, offset: int, token: JobToken, model: KeptFile, draft: Path) -> None:
        job = pb.JobRef(uid=token.job.uid, attempt=token.attempt)
        digest = bytes.fromhex(model.sha256)
        request = pb.FetchModelRequest(job=job, digest=digest, offset=offset, accept_compression=["zstd"])
        async with self._aggregators.connect(token) as channel:
            await self._audit.write("model", token, digest=model.sha256, offset=offset)
            stub: FederationAsyncStub = FederationStub(channel)
            call = stub.FetchModel(egress.fetch(request))
            try:
                await self._append(draft, self._paced(token, call), model.nbytes)
            except grpc.aio.AioRpcError as error:
                broken = RefusedError(Reason.HUB_UNREACHABLE, error.details() or "")
                raise rpc.from_rpc_error(error) or broken from error
            finally:
                call.cancel()

    async def _paced(self, token: JobToken, chunks: AsyncIterable[pb.Chunk]) -> AsyncIterator[pb.Chunk]:
        async for chunk in chunks:
            self._metrics.of(token.job).down.inc(chunk.ByteSize())
            await self._aggregators.downloads.pace(token, chunk.ByteSize())
            yield chunk

    async def keep_file(self, token: JobToken, parts: AsyncIterator[pb.OwnFilePart]) -> None:
        """Store a file from the trainer, such as local layers or scores, beside the job's final model.

        A file that is stored already is not replaced.

        Raises:
            RefusedError: the job has no final model, the file's name or size is not allowed, or there is no room.
        """
        header = await anext(parts, pb.OwnFilePart())
        file = _kept_file(header.file)
        async with self._writers[token.plan_digest]:
            receipt = self._store.find(token.plan_digest)
            if receipt is None:
                raise RefusedError(Reason.MODEL_UNKNOWN, "the job has no final model")
            _check_own_file(_own_files(token, receipt), header.name, file)
            if header.name in receipt.files:
                return
            draft = self._store.draft(receipt, header.name)
            draft.unlink(missing_ok=True)
            try:
                self._store.check_room(file.nbytes)
                await self._append(draft, (part.chunk async for part in parts), file.nbytes)
                await self._commit("file_kept", token, receipt, header.name, file)
            finally:
                draft.unlink(missing_ok=True)

    async def _append(self, draft: Path, chunks: AsyncIterable[pb.Chunk], most_nbytes: int) -> None:
        with draft.open("ab") as file:
            async for chunk in chunks:
                data = chunk_data(chunk)
                if file.tell() + len(data) > most_nbytes:
                    raise RefusedError(Reason.TOO_LARGE, f"more than the announced {most_nbytes} bytes")
                self._store.check_reserve(len(data))
                file.write(data)

    async def _commit(self, event: str, token: JobToken, receipt: Receipt, name: str, file: KeptFile) -> None:
        await asyncio.to_thread(self._store.verify, receipt, name, file)
        await self._audit.write(event, token, file=name, digest=file.sha256, nbytes=file.nbytes, round=file.round)
        # Not in a thread, which would outlive a cancelled call and its lock.
        self._store.commit(receipt, name, file)

    async def _remove_surplus(self, token: JobToken) -> None:
        newest = self._store.find(token.plan_digest)
        for old in self._store.surplus(newest, token.keep_models) if newest else ():
            if self._writers[old.plan_digest].locked():
                continue  # two jobs that end together must not remove each other
            job = f"{old.job.namespace}/{old.job.name}"
            await self._audit.write(
                "model_removed", token, removed_job=job, digest=old.model.sha256, keep=token.keep_models
            )
            await asyncio.to_thread(self._store.remove, old)


def _smallest_sizes(plan: Plan, finish: pb.Finish) -> dict[str, float]:
    """Return the hub's smallest sizes for the plan's regions, without impossible ones."""
    sizes = finish.thresholds
    return {region: sizes[region] for region in sized_regions(plan) if 0 <= sizes.get(region, -1) <= MAX_SMALLEST_SIZE}


def _thresholds(plan: Plan, finish: pb.Finish) -> dict[str, float]:
    """Return the hub's decision thresholds for the plan's classes, without those outside 0 to 1."""
    keys = [each.key for each in scored_classes(plan.data.targets or ())]
    return {key: finish.thresholds[key] for key in keys if 0 <= finish.thresholds.get(key, -1) <= 1}


def _nbytes(draft: Path) -> int:
    return draft.stat().st_size if draft.exists() else 0


def _kept_file(announced: pb.ModelRef) -> KeptFile:
    try:
        return KeptFile(sha256=announced.digest.hex(), nbytes=announced.nbytes, round=announced.round)
    except ValueError as error:
        raise RefusedError(Reason.MALFORMED, "a file was announced without a SHA-256") from error


def _own_files(token: JobToken, receipt: Receipt) -> dict[str, int]:
    """Return the size limit in bytes, by file name, of each file that a trainer may store with the final model."""
    limits = {SCORES: _MAX_SCORES_NBYTES, GRID: _MAX_GRID_NBYTES}
    if receipt.needs_local:
        limits[LOCAL] = receipt.model.nbytes
    if token.keep_case_scores:
        limits[CASES] = _MAX_CASES_NBYTES
        limits[LABELS] = _MAX_CASES_NBYTES
    return limits


def _check_own_file(limits: Mapping[str, int], name: str, file: KeptFile) -> None:
    if name not in limits:
        raise RefusedError(Reason.MALFORMED, f"this job's trainer can only add {', '.join(limits)}")
    if file.nbytes > limits[name]:
        raise RefusedError(Reason.TOO_LARGE, f"{name} has {file.nbytes} bytes, {limits[name]} at most")
