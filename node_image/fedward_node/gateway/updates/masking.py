"""The site's rules in a round of secure aggregation: which sums it joins with its update, and with what weight.

A site without findings lowers its weight by two totals that it reads aside: the weights of the members with findings,
and of those without. The hub can neither read nor choose them.
"""

from __future__ import annotations

import hashlib
import logging
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from google.protobuf.message import DecodeError

from fedward_node.gateway.updates.offers import Offer
from fedward_node.gateway.updates.sum_records import SumRecord, SumRecords
from fedward_protocol import secure_aggregation as secagg
from fedward_protocol.healthy_sites import weight_factor
from fedward_protocol.pki import Certificate
from fedward_protocol.plan.rounds import FEWEST_SUMMANDS
from fedward_protocol.secure_sum.masks import Mask, derive
from fedward_protocol.secure_sum.member import Member
from fedward_protocol.wire import federation_pb2 as pb

Step = pb.SumStep

_log = logging.getLogger(__name__)


@dataclass(slots=True)
class Sum:
    """A sum that this site has joined.

    Attributes:
        healthy: The members that have no findings, and do not abstain.
        is_repeat: Whether any member has helped to open this sum before. That need not have taken this site's shares.
        weight: The site's weight in the sum; None until its update can be masked.
        answers: Each step that the hub has sent, with the site's answer, which is repeated after an interruption.
    """

    id: bytes
    member: Member
    vector: secagg.UpdateVector
    record: SumRecord
    healthy: frozenset[str] = frozenset()
    is_repeat: bool = False
    weight: float | None = None
    answers: dict[int, tuple[pb.SumStep, bytes]] = field(default_factory=dict)


class Masking:
    """Answers the hub's steps for one update, and masks it. A new sum replaces the one before.

    Args:
        certificate: Returns the site's current certificate.

    Attributes:
        sum: The sum that the site has joined last.
    """

    def __init__(self, offer: Offer, records: SumRecords, certificate: Callable[[], Certificate]) -> None:
        self.offer = offer
        self.sum: Sum | None = None
        self._plan = offer.plan
        self._records = records
        self._certificate = certificate
        self._site = certificate().identity.name
        self._basis = offer.training.basis
        self._proposal: tuple[pb.RoundTerms, pb.Readiness] | None = None
        self._lock = threading.Lock()

    def is_for(self, terms: pb.RoundTerms) -> bool:
        return (terms.round, terms.model_digest) == (self.offer.round, self.offer.model_digest)

    def answer(self, step: pb.SumStep) -> pb.SumPost:
        """Return the site's post for a step, whose terms have passed `check_terms`. This may block.

        Raises:
            RefusedError: the record of sums cannot be used.
        """
        post = pb.SumPost(id=step.id, step=step.step)
        with self._lock:
            try:
                if step.step == Step.READY:
                    post.ready.CopyFrom(self._report(step.terms))
                else:
                    post.data = self._answer_once(step)
            except (ValueError, DecodeError) as error:
                _log.warning("left a secure sum: %s", error, extra={"round": self.offer.round})
                self.sum = None
                post.is_out = True
        return post

    def masked(self, joined: Sum) -> Iterator[bytes]:
        """Yield the bytes of the masked update, in pieces of at most one chunk. They are the same each time."""
        assert joined.weight is not None, "an update is masked after the step MASK"
        offer = self.offer
        # It follows from the filtered update, so that a rerun gives the same model, and the ε of its noise covers it.
        rounding = Mask(derive(offer.digest, f"rounding {self._site} {offer.round}".encode()))
        offset = 0
        for words in joined.vector.encode(offer.update, joined.weight, rounding):
            yield joined.member.mask(words, offset).tobytes()
            offset += words.nbytes

    def _earlier(self) -> list[SumRecord]:
        return self._records.earlier(self._plan, self.offer.round, self.offer.model_digest)

    def _store(self, joined: Sum, record: SumRecord) -> None:
        is_zero = joined.vector.is_zero(self.offer.peaks, self.offer.weight)
        self._records.add(self._plan, self.offer.round, record, is_zero=is_zero)

    def _report(self, terms: pb.RoundTerms) -> pb.Readiness:
        vector = self.offer.vector(terms)
        question = hashlib.sha256(vector.describe() + repr(sorted(vector.aliases.items())).encode())
        question.update(repr((list(terms.exponents), sorted(vector.compaction.tied))).encode())
        may_be_compact = bool(vector.compaction) and self._records.is_first_compaction(
            self._plan, self.offer.round, question.digest()
        )
        ready = self.offer.readiness(terms, may_be_compact=may_be_compact)
        for record in self._earlier():
            if record.is_opened:
                ready.earlier.CopyFrom(record.roster)
            # Also without this site's shares, the other members may have opened the sum.
            ready.has_changed |= not record.has_basis(self._basis)
        self._proposal = (terms, ready)
        return ready

    def _answer_once(self, step: pb.SumStep) -> bytes:
        if step.step == Step.KEYS and (self.sum is None or self.sum.id != step.id):
            self.sum = self._join(step.id, step.terms)
        joined = self.sum
        if joined is None or joined.id != step.id:
            raise ValueError("the site has no keys for this sum")
        if step.step not in joined.answers:
            if step.step != Step.KEYS + len(joined.answers):
                raise ValueError("the hub has skipped a step")
            joined.answers[step.step] = (step, self._take_step(joined, step))
        asked, answer = joined.answers[step.step]
        if asked != step:
            raise ValueError("the hub repeats a step with other contents")
        return answer

    def _join(self, sum_id: bytes, terms: pb.RoundTerms) -> Sum:
        members = set(terms.roster.members)
        abstaining = set(terms.roster.abstaining)
        if not self.is_for(terms) or self._proposal is None:
            raise ValueError("the site has not reported an update for this round")
        if not abstaining <= members <= set(self._plan.training_sites):
            raise ValueError("the hub names sites that do not train")
        if len(members - abstaining) < FEWEST_SUMMANDS:
            raise ValueError(f"fewer than {FEWEST_SUMMANDS} updates would not hide each other")
        if self._site not in abstaining and not self.offer.fits(terms, *self._proposal):
            raise ValueError("the update does not fit the sum's encoding")
        basis = None if self._site in abstaining else self._basis  # zeros are the same for any cases
        record = SumRecord(
            members=tuple(sorted(members)),
            abstaining=tuple(sorted(abstaining)),
            model=terms.model_digest.hex(),
            basis=basis,
        )
        if not all(each.allows(record) for each in self._earlier()):
            raise ValueError("the update is in a sum with other members or weights, which may have been opened")
        vector = self.offer.vector(terms)
        # With another model or encoding for each site, the hub could have all updates but one be zeros.
        agreed = (self._plan.digest(), sum_id, terms.round, terms.model_digest, record.abstaining, vector.describe())
        # Shared noise relies on the quorum too: a sum of fewer sites would lack a part of it.
        member = Member(self._certificate(), members, self._plan.rounds.quorum, repr(agreed).encode())
        return Sum(sum_id, member, vector, record)

    def _take_step(self, joined: Sum, step: pb.SumStep) -> bytes:
        match step.step:
            case Step.KEYS:
                claims = pb.RoundClaims(
                    has_no_findings=self.offer.training.has_no_findings,
                    length=self.offer.length if joined.record.abstaining else 0.0,
                    is_repeat=any(each.is_opened for each in self._earlier()),
                )
                return joined.member.introduce(claims.SerializeToString())
            case Step.SHARES:
                return self._share(joined, step.posts)
            case Step.MASK:
                self._fix_weight(joined, step.posts)
                return b""
            case Step.REVEAL:
                opened = joined.record.model_copy(update={"is_opened": True})
                self._store(joined, opened)
                return joined.member.reveal()
            case _:
                raise ValueError("unknown step")

    def _share(self, joined: Sum, posts: Mapping[str, bytes]) -> bytes:
        claims = {site: pb.RoundClaims.FromString(text) for site, text in joined.member.meet(posts).items()}
        earlier = self._earlier()
        joined.is_repeat = any(claim.is_repeat for claim in claims.values())
        if joined.is_repeat and not all(each.has_basis(self._basis) for each in earlier):
            raise ValueError("the other members have opened this sum before, when the site had other cases")
        record = joined.record
        abstains = self._site in record.abstaining
        contributing = claims.keys() - set(record.abstaining)
        # A repeated sum needs the same abstentions, also where a GPU has given the earlier rounds other models.
        has_abstained = any(
            each.roster == record.roster and (each.is_opened or each.model == record.model) for each in earlier
        )
        lengths = [claims[site].length for site in contributing]
        if abstains and not has_abstained and not secagg.stands_out(self.offer.length, lengths):
            raise ValueError("the hub leaves out a sound update")
        joined.healthy = frozenset(site for site in contributing if claims[site].has_no_findings)
        training = self.offer.training
        weight = self.offer.weight if training.shares_weight and not abstains else 0
        aside = secagg.encode_weights(weight, 0) if training.has_no_findings else secagg.encode_weights(0, weight)
        return joined.member.share(aside, joined.healthy)

    def _fix_weight(self, joined: Sum, shares: Mapping[str, bytes]) -> None:
        aside = joined.member.receive(shares)
        record = joined.record
        # With another factor, two sums of the same members would differ by this site's update alone.
        repeated = [each.factor for each in self._earlier() if each.roster == record.roster]
        if joined.is_repeat and repeated and repeated[0] is not None:
            factor = repeated[0]
        elif self._site in record.abstaining:
            factor = 0.0
        elif self._site in joined.healthy:
            healthy, others = secagg.decode_weights(aside)
            if not others:  # their policies keep their weights secret, so all sites count as equally large
                healthy = len(joined.healthy)
                others = len(record.members) - len(record.abstaining) - healthy
            factor = weight_factor(healthy, others)
        else:
            factor = 1.0
        joined.record = record.model_copy(update={"factor": factor})
        self._store(joined, joined.record)
        joined.weight = self.offer.weight * factor
