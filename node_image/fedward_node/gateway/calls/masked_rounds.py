"""Join the two calls of a round with secure aggregation: the hub's steps, and the trainer's submission.

The trainer's call stays open until the hub sends its next instruction, because a void sum needs the update again. All
of this is in memory. After a restart the trainer submits again, and any sum that lacks this site is void.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncGenerator, Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from pydantic import JsonValue

from fedward_node.gateway.audit_log.audit import JobAudit
from fedward_node.gateway.updates.filters import Release
from fedward_node.gateway.updates.masking import Masking, Step, Sum
from fedward_node.gateway.updates.offers import Offer, check_terms
from fedward_node.gateway.updates.sum_records import SumRecords
from fedward_protocol.job_token import JobToken
from fedward_protocol.pki import Certificate
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import pack_chunk
from fedward_protocol.wire import federation_pb2 as pb


@dataclass(slots=True, eq=False)
class HeldUpdate:
    """A job's latest update.

    Attributes:
        identity: Is equal if the trainer submits the same update again in the same attempt.
        release: What its filters have done.
        report: What the hub receives about that when the update is ready.
        facts: What the audit log records then, with the update's cost if anything about it leaves.
        submissions: The open calls in which a trainer submits it.
        requests: How often the hub has asked for it under masks.
    """

    identity: tuple[object, ...]
    attempt: int
    masking: Masking
    release: Release
    report: pb.Release
    facts: Mapping[str, JsonValue]
    submissions: int = 0
    requests: int = 0


class MaskedRounds:
    """Holds each job's update until its round is over, and answers the hub's steps for it.

    Args:
        folder: Where the record of sums is stored.
        certificate: Returns the site's current certificate.
    """

    def __init__(self, folder: Path, certificate: Callable[[], Certificate], audit: JobAudit) -> None:
        self._records = SumRecords(folder)
        self.certificate = certificate
        self._audit = audit
        self._held: dict[str, HeldUpdate] = {}
        self._changed = asyncio.Event()

    def find(self, token: JobToken) -> HeldUpdate | None:
        """Return the update of the token's job and attempt, if there is one."""
        held = self._held.get(token.job.uid)
        return held if held is not None and held.attempt == token.attempt else None

    def hold(
        self,
        token: JobToken,
        identity: tuple[object, ...],
        offer: Offer,
        release: Release,
        report: pb.Release,
        facts: Mapping[str, JsonValue],
    ) -> HeldUpdate:
        """Replace a job's update, unless it is the same."""
        held = self.find(token)
        if held is None or held.identity != identity:
            masking = Masking(offer, self._records, self.certificate)
            held = self._held[token.job.uid] = HeldUpdate(identity, token.attempt, masking, release, report, facts)
            self._notify()
        return held

    async def requested_sums(self, token: JobToken, held: HeldUpdate) -> AsyncGenerator[Sum]:
        """Offer an update to the hub, and yield the sum each time that the hub asks for it under masks.

        Raises:
            RefusedError: ROUND_CLOSED, the trainer has submitted another update.
        """
        held.submissions += 1
        self._notify()
        try:
            served = 0
            while self.find(token) is held:
                joined = held.masking.sum
                if served < held.requests and joined is not None and joined.weight is not None:
                    served = held.requests
                    yield joined
                else:
                    await self._changed.wait()
            raise RefusedError(Reason.ROUND_CLOSED, "the trainer has submitted another update")
        finally:
            held.submissions -= 1

    async def answer(self, token: JobToken, plan: Plan, step: pb.SumStep) -> pb.SumPost:
        """Return the site's post for a step of the hub, once there is one. Cancel this when the next step arrives.

        Raises:
            RefusedError: the terms are not acceptable in any round, or a record cannot be written.
        """
        check_terms(plan, step.terms, has_required_filters=bool(token.required_filters))
        while step.step == Step.READY and not self._is_offered(token, step.terms):
            await self._changed.wait()
        out = pb.SumPost(id=step.id, step=step.step, is_out=True)
        if (held := self.find(token)) is None:
            return out
        post = await asyncio.to_thread(held.masking.answer, step)
        if post.is_out and step.step == Step.READY:
            raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, "the hub's ranges do not fit the model")
        if post.is_out:
            return post

        if step.step == Step.READY:
            post.ready.release.CopyFrom(held.report)
            await self._audit.write("ready", token, **held.facts, **_readiness_facts(post.ready))
        elif step.step == Step.SHARES:
            await self._audit_weight(token, held.masking)
        elif step.step == Step.MASK:
            # The masked update is the answer, unless the trainer replaces it first.
            held.requests += 1
            self._notify()
            while self.find(token) is held:
                await self._changed.wait()
            return out
        return post

    def forget(self, job: str) -> None:
        self._held.pop(job, None)

    def sweep(self, jobs: Collection[str]) -> None:
        """Drop the updates of all jobs but these."""
        self._held = {job: held for job, held in self._held.items() if job in jobs}

    def _is_offered(self, token: JobToken, terms: pb.RoundTerms) -> bool:
        held = self.find(token)
        # Without a submission, the trainer may be training the round again.
        return held is not None and held.submissions > 0 and held.masking.is_for(terms)

    async def _audit_weight(self, token: JobToken, masking: Masking) -> None:
        readers = masking.sum.healthy - {token.site} if masking.sum else ()
        if readers and masking.offer.training.shares_weight:
            await self._audit.write("weight", token, round=masking.offer.round, summed_by=[*sorted(readers)])

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


async def masked_chunks(pieces: Callable[[], Iterator[bytes]], start: int) -> AsyncGenerator[bytes]:
    """Yield a masked update from the offset `start` on as serialised `Chunk` messages, and in the end its digest.

    Each piece is masked while the one before it is sent.
    """

    def chunks() -> Iterator[bytes]:
        sha256 = hashlib.sha256()
        offset = 0
        for data in pieces():
            sha256.update(data)
            if unsent := data[max(0, start - offset) :]:
                yield pack_chunk(max(offset, start), unsent, "none")
            offset += len(data)
        yield pb.Chunk(offset=offset, digest=sha256.digest()).SerializeToString()

    made = chunks()
    loop = asyncio.get_running_loop()
    following = loop.run_in_executor(None, next, made, b"")
    while chunk := await following:
        following = loop.run_in_executor(None, next, made, b"")
        yield chunk


def _readiness_facts(ready: pb.Readiness) -> dict[str, JsonValue]:
    facts: dict[str, JsonValue] = {
        "rounded_norm": ready.length,
        "exceeds_model": ready.exceeds_model,
        "missing_bits": dict(ready.missing_bits),
        "needs_full_encoding": ready.needs_full_encoding,
        "summed_before_with": [*ready.earlier.members],
        "has_changed": ready.has_changed,
    }
    return {name: value for name, value in facts.items() if value}
