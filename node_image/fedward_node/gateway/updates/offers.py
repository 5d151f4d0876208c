"""A filtered update that waits for secure aggregation, and what the hub may receive about it beforehand."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Mapping
from dataclasses import dataclass

from fedward_protocol import secure_aggregation as secagg
from fedward_protocol.narrow_words import has_narrow_words
from fedward_protocol.normalisation import is_statistic, norm_of, weight_names
from fedward_protocol.plan import Plan
from fedward_protocol.privacy import shared_noise
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import BlockSource, Layout
from fedward_protocol.wire import federation_pb2 as pb


@dataclass(frozen=True, slots=True)
class Training:
    """What lies behind an update. None of it leaves the site unmasked.

    Attributes:
        samples: The training cases that the trainer has reported.
        steps: Its optimiser steps; 0 if unknown.
        sources: Describes the cohort's training cases and the filters, which shape the update besides the model.
        is_private: Whether the trainer has added noise.
        shares_weight: Whether the policy lets the site's weight count in the sums that sites without findings read.
        has_no_findings: Whether the gateway has announced that to the hub.
    """

    samples: int
    steps: int = 0
    sources: str = ""
    is_private: bool = False
    shares_weight: bool = False
    has_no_findings: bool = False

    @property
    def basis(self) -> str:
        """Is equal if an update that is trained again counts as the same. On a GPU, its values differ each time."""
        return hashlib.sha256(repr((self.samples, self.sources)).encode()).hexdigest()


@dataclass(frozen=True, slots=True)
class Offer:
    """A site's update for one round, after its filters.

    Attributes:
        digest: The SHA-256 of the update's file. It stays at the site, because the hub could confirm a guess by it.
        norm: The L2 norm of the weights' change.
        peaks: The largest change in each tensor.
    """

    plan: Plan
    round: int
    model_digest: bytes
    model: Layout
    update: BlockSource
    digest: bytes
    training: Training
    norm: float
    peaks: Mapping[str, float]

    @classmethod
    def measure(
        cls, plan: Plan, header: pb.UpdateHeader, model: Layout, update: BlockSource, digest: bytes, training: Training
    ) -> Offer:
        """Read an update once, and check that it can be masked.

        Raises:
            RefusedError: NOT_FINITE; BAD_SAMPLE_COUNT; FILTER_FAILED, it exceeds the fixed range of shared noise.
        """
        norm = norm_of(update, model, weight_names(model))
        peaks = secagg.largest_changes(update, model)
        offer = cls(plan, header.round, header.model_digest, model, update, digest, training, norm, peaks)
        if not training.samples or offer.weight >= secagg.MAX_TOTAL_WEIGHT / len(plan.training_sites):
            detail = "the number of cases is 0, or too large for secure aggregation; set training.weightCap"
            raise RefusedError(Reason.BAD_SAMPLE_COUNT, detail)
        if shared_noise.settings_of(plan):
            vector = secagg.UpdateVector(plan, model, header.round, [secagg.SHARED_NOISE_EXPONENT] * len(model.specs))
            if vector.missing_bits(peaks, offer.weight):
                detail = "the update changes by more than can be added up; lower training.optimizer.lr"
                raise RefusedError(Reason.FILTER_FAILED, detail)
        return offer

    @property
    def weight(self) -> float:
        """The site's weight in the mean, before it is lowered for a lack of findings."""
        return self.plan.aggregation.weight_of(self.plan.counted_cases(self.training.samples))

    @property
    def length(self) -> float:
        """The norm in a form that is comparable between sites of any size, rounded to a power of two.

        A norm grows with the steps, at most in proportion. Privacy noise shrinks with the cases, at most in proportion
        too. Allowing for the root of each errs by no more than that root, in either direction.
        """
        training = self.training
        length = self.norm / math.sqrt(training.steps or training.samples)
        if training.is_private:
            length *= math.sqrt(training.samples)
        return _round_to_power_of_two(length)

    def vector(self, terms: pb.RoundTerms) -> secagg.UpdateVector:
        """Return the encoding that the hub's terms describe.

        Raises:
            ValueError: they do not fit the model.
        """
        compaction = secagg.Compaction.read(terms.compaction)
        return secagg.UpdateVector(self.plan, self.model, self.round, terms.exponents, compaction)

    def readiness(self, terms: pb.RoundTerms, *, may_be_compact: bool) -> pb.Readiness:
        """Return the update's length, and what it lacks in the encoding that the hub has proposed."""
        if shared_noise.settings_of(self.plan):
            return pb.Readiness()  # the update has only a part of the noise, so nothing may leave outside the sum
        vector = self.vector(terms)
        missing_bits = vector.missing_bits(self.peaks, self.weight)
        needs_full_encoding = False
        if vector.compaction and not missing_bits:
            needs_full_encoding = not (may_be_compact and vector.fits_compaction(self.update, self.peaks, self.weight))
        return pb.Readiness(
            length=self.length,
            exceeds_model=_round_to_power_of_two(self.norm) > terms.model_norm,
            missing_bits=missing_bits,
            needs_full_encoding=needs_full_encoding,
        )

    def fits(self, terms: pb.RoundTerms, proposed: pb.RoundTerms, ready: pb.Readiness) -> bool:
        """Return whether the site's answer to the proposed encoding shows that the update fits the final one.

        The update itself is not read, because each further answer would reveal more about it.
        """
        if secagg.Compaction.read(terms.compaction):
            is_proposed = terms.compaction == proposed.compaction and terms.exponents == proposed.exponents
            return is_proposed and not (ready.needs_full_encoding or ready.missing_bits)
        needed = secagg.widen(self.model, proposed.exponents, ready.missing_bits)
        return all(given >= least for given, least in zip(terms.exponents, needed, strict=True))


def check_terms(plan: Plan, terms: pb.RoundTerms, *, has_required_filters: bool) -> None:
    """Refuse an encoding that could remove the site's share of the privacy noise, or reveal too much about its update.

    Raises:
        RefusedError: SECURE_AGGREGATION_FAILED.
    """
    compaction = secagg.Compaction.read(terms.compaction)
    problems: list[str] = []
    if shared_noise.settings_of(plan):
        problems += shared_noise.conflicts(plan)
        if has_required_filters:
            problems.append("the policy's requiredFilters could remove the site's part of the shared noise")
        if compaction or any(exponent != secagg.SHARED_NOISE_EXPONENT for exponent in terms.exponents):
            problems.append("the hub asks for ranges in which the shared noise could be rounded away")
        if terms.roster.abstaining:
            problems.append("the hub asks for a sum that lacks a part of the shared noise")
    if not all(0 <= exponent <= secagg.MAX_EXPONENT for exponent in terms.exponents):
        problems.append("the hub asks for ranges that are too small or too large")
    if compaction.narrow and not has_narrow_words(plan):
        problems.append("the hub asks for words of 16 bits, which the plan does not have")
    if max(compaction.narrow.values(), default=0) > secagg.MAX_NARROWING:
        problems.append("the hub asks for words of 16 bits with ranges that are too small")
    if any(map(is_statistic, compaction.narrow)):
        # The secret of the rounding comes from the weights, which a crafted model can keep from changing.
        problems.append("the hub asks for statistics in words of 16 bits")
    if problems:
        raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, problems[0])


def _round_to_power_of_two(norm: float) -> float:
    return math.ldexp(1, round(math.log2(norm))) if norm else 0.0
