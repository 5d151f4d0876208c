"""Send trainers' updates from the gateway to the hub.

An update is first filtered. Then its privacy loss is recorded in the ledger, it is recorded in the audit log, and only
then is it sent. Without filters and secure aggregation, it is forwarded while it arrives from the trainer. With
secure aggregation it waits until the hub has named the members of its sum, and is masked while it is sent.

`Submissions.submit` shows the gateway's part of a round.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import AsyncGenerator, Callable, Collection, Mapping
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, cast

import grpc
from pydantic import JsonValue

from fedward_node.gateway.audit_log.audit import JobAudit
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.calls.masked_rounds import MaskedRounds, masked_chunks
from fedward_node.gateway.calls.relay import check_sender, check_training_size
from fedward_node.gateway.limits import egress
from fedward_node.gateway.limits.bandwidth import Limiter
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.limits.quota import Quota
from fedward_node.gateway.metrics import Metrics
from fedward_node.gateway.migrations import adopt_release
from fedward_node.gateway.scores import evaluations
from fedward_node.gateway.scores.noisy_scores import NoisyReleases, take_cases
from fedward_node.gateway.scores.single_cases import CaseChunks
from fedward_node.gateway.storage.cohorts import Cohorts
from fedward_node.gateway.updates.filters import Release
from fedward_node.gateway.updates.masking import Sum
from fedward_node.gateway.updates.offers import Training
from fedward_node.gateway.updates.receiving import IncomingUpdate, Submission, SubmitContext
from fedward_node.gateway.updates.update_store import UpdateStore, find_stored, update_file
from fedward_node.sending import file_chunks, send_update, submitter
from fedward_protocol.encodings.updates import largest_update_nbytes
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.privacy import shared_noise
from fedward_protocol.privacy.composition import round_cost
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.tensors import Compression, Layout, chunk_data, header_nbytes
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub

if TYPE_CHECKING:
    from fedward_protocol.wire.federation_pb2_grpc import FederationAsyncStub


_SUM_IS_OVER = (Reason.ROUND_CLOSED, Reason.WRONG_ROUND, Reason.WRONG_MODEL)
_log = logging.getLogger(__name__)


class Submissions:
    """Sends updates to aggregators.

    Args:
        state: the gateway's folder.
        masking: holds the updates of jobs with secure aggregation.
        audit: the audit log.
        metrics: the gateway's metrics.
        cohorts: the source of each job's numbers of patients.
    """

    def __init__(
        self, state: Path, masking: MaskedRounds, audit: JobAudit, metrics: Metrics, cohorts: Cohorts | None = None
    ) -> None:
        self._cohorts = cohorts or Cohorts(state, audit)
        self._store = UpdateStore(state, metrics)
        self._ledger = Ledger(state / "ledger.db")
        self._quota = Quota(state)
        self._noisy = NoisyReleases(state, metrics)
        self._masking = masking
        self._audit = audit
        self._metrics = metrics
        self._layouts: dict[tuple[str, int], Layout] = {}
        self._relayed: dict[str, IncomingUpdate] = {}
        self._uploads = Limiter("upload")

    async def submit(
        self, token: JobToken, plan: Plan, context: SubmitContext, channel: grpc.aio.Channel
    ) -> pb.UpdateReply:
        """Take a trainer's update through the gateway's part of a round, and return the aggregator's answer.

        With secure aggregation this usually lasts until the trainer ends the call, on the hub's next instruction.

        Args:
            token: the trainer's job token.
            plan: the job.
            context: the trainer's `SubmitUpdate` call.
            channel: the channel to the aggregator.

        Raises:
            RefusedError: the update may not leave, or is not what its header says.
            grpc.aio.AioRpcError, ConnectionError: the aggregator refused the call, or the connection broke.
            OSError: the disk is full or broken.
        """
        # 1. Check that the update may leave, and rebuild its header field by field.
        received = await _read_header(context, token)
        header, loss = await self._rebuild_header(received, token, plan)
        submission = Submission(token, plan, header, loss, context, channel, received.rejections)
        if not plan.aggregation.is_secure:
            return await self._submit_plain(submission)

        # 2. Receive and filter the update, unless an earlier call has brought the same one.
        has_shared_noise = shared_noise.settings_of(plan) is not None
        training = self._training_of(submission)
        # A trainer that has lost its state draws new noise, so the update that is paid for already takes its place.
        version = submission.rejections if training.is_private else header.digest
        identity = (header.round, header.model_digest, training.basis, version)
        held = self._masking.find(token)
        if held is None or held.identity != identity:
            layout = await self._layout(header, plan, channel)
            if has_shared_noise:
                await self._check_first_version(token, header)
            raw = await self._store.receive(header, self._store.description(submission, "masked"), context)
            # Continues if the trainer disconnects, so that the file is deleted.
            release, offer = await asyncio.shield(self._store.measure(submission, raw, layout, training))

            # 3. Charge the ledger now if anything about the update leaves before its sum.
            facts: dict[str, JsonValue]
            if has_shared_noise:
                facts = {"round": header.round}
                report = pb.Release()
            else:
                facts = await self._charge(submission, release, header.digest)
                report = _release_message(release, facts)
            held = self._masking.hold(token, identity, offer, release, report, facts)

        async with aclosing(self._masking.requested_sums(token, held)) as sums:
            while True:  # a void sum needs the update again, under new masks
                # 4. Wait while `MaskedRounds.answer` reports the update as ready, and exchanges keys and shares.
                with self._metrics.of(token.job).awaiting_sum():
                    joined = await anext(sums)

                # 5. Charge the ledger if step 3 has not, and then write the audit log.
                facts = dict(held.facts)
                if has_shared_noise:
                    # Such a job has no filters, so the release is the trainer's file.
                    facts = await self._charge(submission, held.release, bytes.fromhex(held.release.digest))
                facts["masked_with"] = {**joined.member.fingerprints}
                if joined.record.abstaining:
                    facts["abstaining"] = [*joined.record.abstaining]
                leaving = _header_for_sum(header, _release_message(held.release, facts), joined)
                await self._record(submission, leaving, facts)

                # 6. Only now send the update, which is masked on the way. `MaskedRounds.answer` then reveals shares.
                _hide_number_of_cases(leaving)
                chunks = partial(masked_chunks, partial(held.masking.masked, joined))
                reply = await self._send(submission, leaving, facts, chunks)
                if reply.refusal.reason == Reason.ALREADY_SUBMITTED:
                    raise RefusedError(Reason.WRONG_OFFSET, "the hub still has the update of a void sum")
                if reply.HasField("refusal") and reply.refusal.reason not in _SUM_IS_OVER:
                    return reply

    async def _submit_plain(self, submission: Submission) -> pb.UpdateReply:
        """Send an update without secure aggregation. A filtered one reuses the results of an earlier try."""
        header = submission.header
        if not submission.filters and not await self._has_room_for_covariance(submission):
            await self._layout(header, submission.plan, submission.channel)  # refuses an update that is too large
            chunks = partial(self._relayed_update(header).relay, submission.context)
            return await self._send_plain(submission, Release(header.digest.hex(), header.nbytes), chunks)

        description = self._store.description(submission, self._store.release_key(submission).hex()[:32])
        adopt_release(description, header, submission.filters, submission.encoding)
        receipt = description.with_suffix(".receipt")
        if receipt.exists():
            return pb.UpdateReply(receipt=pb.Receipt.FromString(receipt.read_bytes()))

        release = await asyncio.to_thread(find_stored, description)
        if release is None:
            layout = await self._layout(header, submission.plan, submission.channel)
            raw = await self._store.receive(header, description, submission.context)
            # Continues if the trainer disconnects; it will submit the same update again.
            release = await asyncio.shield(self._store.filter(submission, raw, layout, description))

        file = update_file(description, release)
        reply = await self._send_plain(submission, release, partial(file_chunks, file))
        if reply.WhichOneof("body") == "receipt":
            write_file(receipt, reply.receipt.SerializeToString())
            file.unlink(missing_ok=True)
        return reply

    async def _rebuild_header(
        self, received: pb.UpdateHeader, token: JobToken, plan: Plan
    ) -> tuple[pb.UpdateHeader, tuple[float, float]]:
        """Check that an update may leave. Return the header for the hub, and the (ε, δ) that the trainer reports."""
        allowance = Allowance.of_token(token, plan)
        # This comes before any check, because a refusal that depends on an exact score would reveal it.
        cases = take_cases(received.report, allowance)

        self._cohorts.cap_counts(received.report, token)
        min_count = self._cohorts.min_count(token, Split.VALIDATION, received.report)
        header = egress.header(received, min_count, plan.evaluation.most_metrics)
        patients = self._cohorts.patients(token, Split.VALIDATION)
        evaluations.release(received.report, header.report, token, plan, patients, min_count)
        loss = egress.privacy_loss(received)

        if not allowance.has_updates:
            raise RefusedError(Reason.PLAN_MISMATCH, "this site is external, so no update leaves it")
        check_training_size(token, max(header.samples, 1), self._cohorts)
        self._apply_quota(token, plan, header)

        self._cohorts.protect_validation(
            received.report, header.report, token, plan, header.model_digest, is_sample=plan.compares_on_samples
        )
        if not allowance.has_exact_scores and plan.training.differential_privacy:
            header.report.train_loss = math.nan  # it has no noise, so the job's ε does not cover it
        if cases is not None:
            # The scores are those of the model that the round started from.
            model = pb.ModelRef(round=max(header.round, 1) - 1, digest=header.model_digest)
            await self._noisy.add(header.report, cases, token, plan, model, patients)
        self._cohorts.revisions.mark(header.report, token.job.uid, has_noise=allowance.noise is not None)
        return header, loss

    async def _has_room_for_covariance(self, submission: Submission) -> bool:
        """Return whether the update must be read before any of it leaves, because it could hold a covariance."""
        if not submission.plan.training.prediction_checks:
            return False
        layout = await self._layout(submission.header, submission.plan, submission.channel)
        return layout.has_room_for_covariance

    def _apply_quota(self, token: JobToken, plan: Plan, header: pb.UpdateHeader) -> None:
        """Refuse an update if the site has already sent as many as the plan allows.

        If only the allowed number of validations is exceeded, the scores are removed from `header` instead.
        """
        # The ε of shared noise holds for the plan's rounds, each with one version.
        is_unplanned = shared_noise.settings_of(plan) is not None and not 1 <= header.round <= plan.rounds.count
        if is_unplanned or not self._quota.take_update(token, plan, header):
            detail = f"the hub asks for more updates than the plan's {plan.rounds.count} rounds; it needs a new job"
            raise RefusedError(Reason.PLAN_MISMATCH, detail)
        report = header.report
        has_scores = bool(report.metrics) or report.HasField("summaries")
        if has_scores and not self._quota.take_validation(token, plan, header.model_digest):
            _log.warning("dropped the scores of a validation that the plan does not include")
            report.ClearField("metrics")
            report.ClearField("summaries")

    def _training_of(self, submission: Submission) -> Training:
        token = submission.token
        shares_weight = Allowance.of_token(token, submission.plan).states_no_findings
        return Training(
            samples=submission.header.samples,
            steps=submission.header.report.steps,
            sources=f"{self._cohorts.digest(token, Split.TRAINING)} {submission.filter_settings}",
            is_private=submission.loss[0] > 0,
            shares_weight=shares_weight,
            has_no_findings=shares_weight and self._quota.states_no_findings(token, is_claimed=False),
        )

    async def _check_first_version(self, token: JobToken, header: pb.UpdateHeader) -> None:
        """Refuse a second, different update for the same round, in a job whose sites each add a share of the noise.

        From two sums for one round, the hub could average out the noise, also that of the sites which sent only once.
        """
        sent = await asyncio.to_thread(self._ledger.updates_of, token, header.round)
        if sent - {header.digest.hex()}:
            detail = f"another update of round {header.round} has left, and shared noise allows no second one; "
            detail += "start a new job, and give trainers a stateVolume"
            raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, detail)

    async def _send_plain(
        self, submission: Submission, release: Release, chunks: Callable[[Compression, int], AsyncGenerator[bytes]]
    ) -> pb.UpdateReply:
        """Record an update in the ledger and the audit log, send it to the hub, and return the hub's reply."""
        # Both records come first, so that nothing leaves if either fails.
        facts = await self._charge(submission, release, submission.header.digest) | {"masked_with": None}
        header = submission.header
        header.release.CopyFrom(_release_message(release, facts))
        header.digest = bytes.fromhex(release.digest)
        header.nbytes = release.nbytes
        await self._record(submission, header, facts)
        return await self._send(submission, header, facts, partial(chunks, submission.plan.transport.compression))

    async def _send(
        self,
        submission: Submission,
        header: pb.UpdateHeader,
        facts: Mapping[str, JsonValue],
        chunks: Callable[[int], AsyncGenerator[bytes]],
    ) -> pb.UpdateReply:
        """Send an update that has been charged and recorded with these `facts`, and return the hub's reply."""
        token = submission.token
        metrics = self._metrics.of(token.job)
        metrics.released.inc()
        # After a restart, an update may precede the hello.
        metrics.most_metrics = submission.plan.evaluation.most_metrics
        metrics.show_evaluation(header.report)

        call = submitter(submission.channel)()
        try:
            return await send_update(call, header, lambda at: self._uploads.paced(token, chunks(at)), metrics.up.inc)
        except RefusedError as refused:  # the update does not match its header; a part may have left
            await self._audit.write("failure", token, round=header.round, digest=facts["digest"], reason=refused.reason)
            raise
        finally:
            call.cancel()

    async def _charge(self, submission: Submission, release: Release, trained: bytes) -> dict[str, JsonValue]:
        """Record an update's privacy loss in the ledger, and return the audit log's facts about the update's cost.

        `trained` is the digest of the trainer's file.
        """
        token = submission.token
        plan = submission.plan
        header = submission.header
        gaussian = round_cost(plan)
        spent, reported = await asyncio.to_thread(
            self._ledger.charge_update,
            token,
            header.round,
            digest=trained.hex(),
            released=release.digest,
            cost=release.cost,
            loss=submission.loss,
            round_cost=gaussian,
            later_rounds=max(0, plan.rounds.count - header.round),
        )
        reported_delta = None
        if reported:  # read together, because another job may have been charged meanwhile
            reported, reported_delta = await asyncio.to_thread(self._ledger.patient_loss, token)

        trainer_epsilon, trainer_delta = submission.loss
        return {
            "round": header.round,
            "digest": release.digest,
            "nbytes_in": release.nbytes_in or header.nbytes,
            "model": header.model_digest.hex(),
            "filters": list(release.filters),
            # Null without a guarantee; an ε of 0 would be the strongest one.
            "epsilon": release.epsilon or None,
            "delta": release.delta or None,
            "spent_epsilon": spent or None,
            "meaningful": release.meaningful,
            "reported_epsilon": trainer_epsilon or None,
            "reported_delta": trainer_delta or None,
            "reported_spent_epsilon": reported or None,
            "reported_spent_delta": reported_delta,
            "mu_squared": gaussian,
            **_noise_facts(plan),
        }

    async def _record(self, submission: Submission, header: pb.UpdateHeader, facts: Mapping[str, JsonValue]) -> None:
        """Write the audit record of an update that is about to leave with this header."""
        plan = submission.plan
        report = header.report
        is_sample = bool(report.metrics) and plan.compares_on_samples
        await self._audit.write(
            "update",
            submission.token,
            **facts,
            nbytes=header.nbytes,
            samples=header.samples,
            steps=report.steps,
            loss=report.train_loss if math.isfinite(report.train_loss) else None,
            seconds=[report.fetch_seconds, report.evaluate_seconds, report.train_seconds],
            metrics=evaluations.metric_facts(report.metrics),
            **evaluations.summary_facts(report, plan),
            **({"sample": True} if is_sample else {}),
        )
        _log.info("update leaves", extra={"round": header.round, "nbytes": header.nbytes, "filters": facts["filters"]})

    def forget(self, job: str) -> None:
        """Delete a job's filtered updates."""
        self._masking.forget(job)
        self._store.forget(job)

    def sweep(self, jobs: Collection[str]) -> None:
        """Drop the updates and layouts of all jobs except `jobs`."""
        self._store.sweep(jobs)
        self._layouts = {(job, attempt): layout for (job, attempt), layout in self._layouts.items() if job in jobs}
        self._relayed = {job: update for job, update in self._relayed.items() if job in jobs}

    def _relayed_update(self, header: pb.UpdateHeader) -> IncomingUpdate:
        """Return the state of the job's interrupted upload if `header` is of the same update, or else a new state."""
        job = header.job.uid
        if job not in self._relayed or not self._relayed[job].matches(header):
            self._relayed[job] = IncomingUpdate(header)
        return self._relayed[job]

    async def _layout(self, header: pb.UpdateHeader, plan: Plan, channel: grpc.aio.Channel) -> Layout:
        """Return the names and shapes of the model's tensors, which are fetched from the hub once for each attempt.

        Raises:
            RefusedError: TOO_LARGE, the update has more bytes than any of this model.
        """
        key = (header.job.uid, header.job.attempt)
        if key not in self._layouts:
            self._layouts[key] = await _fetch_layout(header, channel)
        largest = largest_update_nbytes(self._layouts[key], plan.transport.encoding)
        if header.nbytes > largest:
            detail = f"{header.nbytes} bytes; an update of this model has {largest} at most"
            raise RefusedError(Reason.TOO_LARGE, detail)
        return self._layouts[key]


async def _read_header(context: SubmitContext, token: JobToken) -> pb.UpdateHeader:
    """Read an update's header, and put into it the scores of single cases that were sent ahead in chunks."""
    chunks = CaseChunks()
    part = await context.read()
    while isinstance(part, pb.UpdatePart) and part.HasField("cases_chunk"):
        chunks.add(part.cases_chunk)
        part = await context.read()
    if not isinstance(part, pb.UpdatePart) or part.WhichOneof("body") != "header":
        raise RefusedError(Reason.MALFORMED, "the first message of the stream is not a header")
    check_sender(token, part.header.job, part.header.site)
    chunks.move_to(part.header.report)
    return part.header


async def _fetch_layout(header: pb.UpdateHeader, channel: grpc.aio.Channel) -> Layout:
    """Download the beginning of the model that an update refers to, which lists its tensors."""
    stub: FederationAsyncStub = FederationStub(channel)
    call = stub.FetchModel(pb.FetchModelRequest(job=header.job, digest=header.model_digest, header_only=True))
    prefix = b""
    try:
        async for chunk in call:
            prefix += chunk_data(chunk)
            if len(prefix) >= header_nbytes(prefix):
                break
    finally:
        call.cancel()
    return Layout.parse(prefix)


def _noise_facts(plan: Plan) -> dict[str, float]:
    """Return the audit fields of a job in which each site adds a share of the privacy noise; empty for other jobs.

    The fields are the number of sites that are assumed to collude with the hub, and the ε that would hold if only this
    site's noise were added.
    """
    shared = shared_noise.settings_of(plan)
    if shared is None:
        return {}
    return {"colluding_sites": shared.colluding_sites, "job_epsilon_alone": shared_noise.epsilon_alone(plan)}


def _release_message(release: Release, facts: Mapping[str, JsonValue]) -> pb.Release:
    """Describe an update's filters for the hub, with the totals in the `facts` of its charge."""
    return pb.Release(
        filters=release.filters,
        epsilon=release.epsilon,
        delta=release.delta,
        spent_epsilon=cast("float", facts["spent_epsilon"] or 0.0),
        meaningful=release.meaningful,
        nbytes_in=cast("int", facts["nbytes_in"]),
        filter_seconds=release.seconds,
    )


def _header_for_sum(header: pb.UpdateHeader, release: pb.Release, joined: Sum) -> pb.UpdateHeader:
    """Return a copy of an update's header that describes its masked form in this sum."""
    masked = pb.UpdateHeader()
    masked.CopyFrom(header)
    masked.release.CopyFrom(release)
    masked.digest = joined.id
    masked.nbytes = joined.vector.nbytes
    return masked


def _hide_number_of_cases(header: pb.UpdateHeader) -> None:
    """Remove from a masked update's header what would reveal the site's number of cases."""
    header.samples = 0
    header.report.steps = 0
    # The exact mean would reveal its denominator, the number of steps.
    header.report.train_loss = float(f"{header.report.train_loss:.3g}")
