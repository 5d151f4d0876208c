"""Hold a trainer's test, and answer the hub's steps of the secure sum of the tests.

The test and the sum's secrets last as long as the trainer's session. In a new session the trainer sends its test again,
and a sum that had begun is void. Only all members together open a sum, so it is closed until this site has recorded it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from google.protobuf.message import DecodeError

from fedward_node.gateway.audit_log.audit import JobAudit
from fedward_node.gateway.scores.summands import Contribution
from fedward_node.gateway.scores.ways import Way, Ways
from fedward_protocol.job_token import JobToken
from fedward_protocol.pki import Certificate
from fedward_protocol.plan import Plan, secure_quorum
from fedward_protocol.secure_sum.member import Member
from fedward_protocol.wire import federation_pb2 as pb

Step = pb.SumStep

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class HeldTest:
    """A test that waits for the sum.

    Attributes:
        received: The trainer's message.
        clear: What leaves of it if it enters no sum.
        thresholds: Those of the hub's request, at which it has counted its decisions.
        cohort: The digest of its cases.
    """

    received: pb.Evaluation
    clear: pb.Evaluation
    contribution: Contribution
    thresholds: Mapping[str, float]
    cohort: str


@dataclass(slots=True)
class _Sum:
    id: bytes
    member: Member
    way: Way
    step: int = Step.KEYS


class SummedTest:
    """A site's part in the sum of one job's tests, during one session.

    Args:
        certificate: Returns the site's current certificate.
    """

    def __init__(
        self, token: JobToken, plan: Plan, ways: Ways, audit: JobAudit, certificate: Callable[[], Certificate]
    ) -> None:
        self.ways = ways
        self._token = token
        self._plan = plan
        self._audit = audit
        self._certificate = certificate
        self._held: HeldTest | None = None
        self._is_held = asyncio.Event()
        self._sum: _Sum | None = None

    @property
    def is_held(self) -> bool:
        return self._is_held.is_set()

    def hold(self, test: HeldTest) -> None:
        """Keep a test until the hub asks for it."""
        self._held = test
        self._sum = None
        self._is_held.set()

    async def held(self) -> HeldTest:
        """Return the test, once the trainer has sent it."""
        await self._is_held.wait()
        assert self._held is not None, "the event follows the test"
        return self._held

    async def answer(self, step: pb.SumStep) -> pb.SumPost:
        """Return the site's post for a step from READY to REVEAL. Cancel this when the next step arrives.

        Raises:
            RefusedError: AUDIT_FAILED.
        """
        post = pb.SumPost(id=step.id, step=step.step)
        try:
            if step.step == Step.READY:
                post.ready.CopyFrom(await self._report(await self.held()))
            elif step.step == Step.KEYS:
                post.data = self._join(step, await self.held())
            else:
                post.data = await self._take_step(step)
        except (ValueError, DecodeError) as error:
            _log.warning("left the secure sum of the tests: %s", error)
            self._sum = None
            post.is_out = True
        return post

    async def _report(self, test: HeldTest) -> pb.Readiness:
        model = test.clear.model_digest
        earlier = self.ways.earlier(model)
        await self._audit.write(
            "test_ready",
            self._token,
            model=model.hex(),
            marks=[" ".join(mark).strip() for mark, is_true in test.contribution.marks.items() if is_true],
            summed_before_with=[*earlier.members] if earlier else [],
        )
        return pb.Readiness(earlier=pb.Roster(members=earlier.members) if earlier else None)

    def _join(self, step: pb.SumStep, test: HeldTest) -> bytes:
        plan = self._plan
        members = tuple(sorted(set(step.test.members)))
        if not set(members) <= set(plan.training_sites) or len(members) < secure_quorum(len(plan.training_sites)):
            raise ValueError("the hub names too few sites, or some that do not train")
        way = Way(job=plan.job.uid, members=members, digest=test.contribution.digest)
        self.ways.check(test.clear.model_digest, way)
        # With another model or layout for each site, the total could show a single site's cells.
        layout = [(figure.title, figure.size) for figure in test.contribution.layout.figures]
        agreed = ("test", plan.digest(), step.id, test.clear.model_digest, sorted(test.thresholds.items()), layout)
        member = Member(self._certificate(), members, len(members), repr(agreed).encode())
        self._sum = _Sum(step.id, member, way)
        return member.introduce()

    async def _take_step(self, step: pb.SumStep) -> bytes:
        joined = self._sum
        test = self._held
        if joined is None or test is None or (step.id, step.step) != (joined.id, joined.step + 1):
            raise ValueError("the site has no keys for this sum, or the hub has skipped a step")
        joined.step = step.step
        members = joined.way.members
        match step.step:
            case Step.SHARES:
                joined.member.meet(step.posts)
                return joined.member.share(test.contribution.aside(self._token.site, members), members)
            case Step.MASK:
                aside = joined.member.receive(step.posts)
                summand = test.contribution.summand(self._token.site, members, aside)
                await self._audit.write(
                    "test_sum",
                    self._token,
                    model=test.clear.model_digest.hex(),
                    members=dict(joined.member.fingerprints),
                    cells={figure.title: [*numbers] for figure, numbers in summand.numbers.items()},
                    withheld=[*sorted(figure.title for figure in summand.withheld)],
                )
                return joined.member.mask(test.contribution.layout.encode(summand), 0).tobytes()
            case Step.REVEAL:
                self.ways.add(test.clear.model_digest, joined.way)
                return joined.member.reveal()
            case _:
                raise ValueError("unknown step")
