"""Secure aggregation: how a round's update becomes a vector of integers for `secure_sum`, and the total their mean.

The vector has the site's weight, and then the update's values times that weight, in fixed point. The hub fits each
tensor's range to the model and to the last round's sum of weights, and widens it where a member asks for that. It can
also propose a `Compaction`, which omits tensors and halves words. That is used only if all updates fit it.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np

from fedward_protocol.classifier import changed_rows, has_exact_head
from fedward_protocol.encodings.updates import unshared_tensors
from fedward_protocol.normalisation import added_local_tensors, is_statistic, is_transferred_as_statistic
from fedward_protocol.plan import Plan
from fedward_protocol.privacy import shared_noise
from fedward_protocol.profiles import PROFILES
from fedward_protocol.secure_sum.masks import Mask, Words
from fedward_protocol.secure_sum.total import Total
from fedward_protocol.tensors import (
    CHUNK,
    LARGEST_COMPONENT_VOTES,
    BlockSource,
    Layout,
    TensorFile,
    TensorSpec,
    Values,
    blocks,
)
from fedward_protocol.tied_tensors import read_aliases, unsent_aliases
from fedward_protocol.wire import federation_pb2 as pb

SHARED_NOISE_EXPONENT = 6
"""With shared noise, all tensors have the fixed-point range ±2 to this power.

It is a constant, because a hub that could choose the range could have the noise rounded away.
"""
MAX_EXPONENT = 256
"""A wider range than any float32 can need, at any weight."""
MAX_TOTAL_WEIGHT = 2.0**40
WIDENING_STEP = 4
"""A site asks for a wider range in multiples of this many bits, so that the hub learns only an order of magnitude."""
MAX_NARROWING = 16
"""The most bits by which the range of a narrow tensor can shrink. Its words are then as fine as full ones."""

_MIN_NARROW_SIZE = 1024
"""The largest change in a smaller tensor varies too much from round to round to set a range."""
_OUTSTANDING = 32
_WEIGHT_UNIT = 2.0**-24
_WEIGHT_WORDS = 2
"""The words of 64 bits with which a vector begins: the weight, and a zero that shows whether the masks cancel out."""
_USUAL_CASES = 1024
"""The ranges allow for sites of this size until the sum of the weights is known."""
_WIDE = np.dtype("<u4")
_NARROW = np.dtype("<u2")
_HEADROOM = 3
"""A tensor's fixed-point range is about 2 to this power times the tensor's largest magnitude."""
_USUAL_SHARE_OF_CAP = 1 / 32
"""The training cases of a usual site, as a share of the cap."""


@dataclass(frozen=True, slots=True)
class Compaction:
    """What the hub expects of a round's updates, so that they take fewer bytes. An empty one is the full encoding.

    Attributes:
        tied: Aliases in the model's header that change as their tensors do. They are omitted.
        unchanged: Tensors whose words would all be zero. They are omitted.
        narrow: Tensors whose words have 16 bits instead of 32, with the bits by which their ranges shrink.
    """

    tied: frozenset[str] = frozenset()
    unchanged: frozenset[str] = frozenset()
    narrow: Mapping[str, int] = field(default_factory=dict)

    @classmethod
    def read(cls, message: pb.Compaction) -> Compaction:
        return cls(frozenset(message.tied), frozenset(message.unchanged), dict(message.narrow))

    def message(self) -> pb.Compaction:
        return pb.Compaction(tied=sorted(self.tied), unchanged=sorted(self.unchanged), narrow=self.narrow)

    def __bool__(self) -> bool:
        return bool(self.tied or self.unchanged or self.narrow)


FULL = Compaction()


def can_be_narrow(tensor: TensorSpec) -> bool:
    """Return whether a job with narrow words uses them for this tensor."""
    return tensor.size >= _MIN_NARROW_SIZE and not is_statistic(tensor.name)


def can_be_unchanged(plan: Plan, name: str) -> bool:
    """Return whether a tensor that has not changed so far is expected to stay so."""
    private = plan.training.differential_privacy
    if has_exact_head(plan) or (private and private.centering_rounds):
        return False  # a linear head begins to train only after the statistics of its features
    # Omitting these would also show which sites have enough patients to send them.
    return name not in (*PROFILES, LARGEST_COMPONENT_VOTES)


def reference_weight(plan: Plan) -> float:
    """Return the weight of a site whose values fill the ranges that the hub sends. A lighter site has more room."""
    rule = plan.aggregation
    if shared_noise.settings_of(plan):
        return rule.weight_of(plan.weight_cap or _USUAL_CASES)
    # An exponent above 1 must not raise it, because the rounding of small sites' values grows with it.
    return min(rule.weight_of(plan.counted_cases(_USUAL_CASES)), _USUAL_CASES)


def stands_out(length: float, contributing: Sequence[float]) -> bool:
    """Return whether an update is so much longer than all that contribute to a sum that its site may abstain.

    The site checks this itself, because a hub could otherwise have sound updates left out. The longest one counts, so
    that colluding members gain nothing by claiming short ones.
    """
    return length > _OUTSTANDING * max(contributing, default=0.0)


def exponents(model: TensorFile, plan: Plan | None = None) -> list[int]:
    """Return for each tensor the exponent e of its fixed-point range: an update's values must lie within ±2^e."""
    layout = model.layout.encoded("fp32")
    private = plan.training.differential_privacy if plan else None
    if private and private.shared_noise:
        return [SHARED_NOISE_EXPONENT] * len(layout.specs)
    largest = {spec.name: _least_magnitude(spec.name, layout) for spec in layout.specs}
    for name, start, stop in blocks(layout):
        values = model.read(name, start, stop)
        largest[name] = max(largest[name], float(values.max()), -float(values.min()))
    headroom = _HEADROOM + (_headroom_for_weights(plan) if plan else 0)
    return [math.ceil(math.log2(value)) + headroom for value in largest.values()]


def _least_magnitude(name: str, layout: Layout) -> float:
    """Return the magnitude that sets a tensor's range while its own values are smaller."""
    if name.endswith(".bias"):
        # A bias starts at zero, and SGD with nnU-Net's momentum can move it by nearly 3 in a long first round.
        return 1.0
    if not is_transferred_as_statistic(name) or name in PROFILES:
        return 0.125
    # A wider range would round a pretrained encoder's smallest variances by as much as their own size.
    # This one has room for scans whose intensities spread ten times as widely as normalised ones.
    has_unit = f"{name.rpartition('.')[0]}.unit" in layout.offsets
    if has_unit or name == LARGEST_COMPONENT_VOTES:
        return 4.0
    # A new network's statistics are zeros and ones, whatever its data are like.
    return 128.0


def _headroom_for_weights(plan: Plan) -> int:
    """Return the further bits of range for a `weightExponent` below 1, which scales a small site's update down less."""
    growth = plan.aggregation.weight_of(_USUAL_SHARE_OF_CAP) / _USUAL_SHARE_OF_CAP
    return max(0, math.floor(math.log2(growth)))


def headroom_for_sum(plan: Plan, total_weight: float) -> int:
    """Return the further bits of range that the heaviest site can need, if all sites together have this weight."""
    if shared_noise.settings_of(plan):
        return 0
    heaviest = min(total_weight, plan.aggregation.weight_of(plan.weight_cap or math.inf))
    return math.ceil(math.log2(max(1.0, heaviest / reference_weight(plan))))


def widen(model: Layout, ranges: Sequence[int], bits: Mapping[str, int]) -> list[int]:
    """Return the ranges of a model's tensors after some of them have grown by these `bits`."""
    specs = model.encoded("fp32").specs
    return [exponent + bits.get(spec.name, 0) for spec, exponent in zip(specs, ranges, strict=True)]


def resolution(plan: Plan, exponent: int) -> float:
    """Return the quantisation step of a tensor with the range ±2^`exponent`, at a site with the reference weight."""
    return 2.0 ** (exponent - 31) * len(plan.training_sites)


def largest_changes(update: BlockSource, model: Layout) -> dict[str, float]:
    """Return the largest magnitude in each tensor of a finite update."""
    peaks = dict.fromkeys(model.offsets, 0.0)
    for name, start, stop in blocks(model):
        values = update.read(name, start, stop)
        peaks[name] = max(peaks[name], float(values.max()), -float(values.min()))
    return peaks


def encode_weights(*weights: float) -> Words:
    """Return weights as words of 64 bits. Sums below `MAX_TOTAL_WEIGHT` can be decoded."""
    return np.array([round(weight / _WEIGHT_UNIT) for weight in weights], "<u8")


def decode_weights(words: Words) -> list[float]:
    return [int(word) * _WEIGHT_UNIT for word in words]


@dataclass(frozen=True, slots=True)
class _Part:
    """The elements `span` of a tensor, which begin at the byte `offset` of the vector."""

    span: range
    offset: int
    dtype: np.dtype[np.unsignedinteger]


class UpdateVector:
    """The place and the scale of an update's values in the vector of a secure sum. No sum over all sites overflows.

    Args:
        model: The layout of the round's model.
        ranges: For each tensor, in the order of their names, the exponent e such that a site with the reference weight
            has the range ±2^e.

    Attributes:
        nbytes: The length of the vector.
        aliases: The tensors that are omitted because they repeat another one, each with that one's name.
    """

    def __init__(
        self, plan: Plan, model: Layout, round_number: int, ranges: Sequence[int], compaction: Compaction = FULL
    ) -> None:
        self.compaction = compaction
        self._model = model
        self._reference_weight = reference_weight(plan)
        self._limit = 2**31 / len(plan.training_sites) * (1 - 2**-20)
        specs = model.encoded("fp32").specs
        self._units = {spec.name: resolution(plan, exponent) for spec, exponent in zip(specs, ranges, strict=True)}
        tied = {alias: name for alias, name in read_aliases(model).items() if alias in compaction.tied}
        self.aliases = unsent_aliases(model, plan.model) | tied

        omitted = unshared_tensors(model, plan.model) | added_local_tensors(model, plan.model)
        omitted |= compaction.unchanged | self.aliases.keys()
        spans = sent_spans(plan, model, round_number)
        self._parts: dict[str, _Part] = {}
        self.nbytes = 8 * _WEIGHT_WORDS
        # The narrow words come last, so that all words are aligned.
        for spec in sorted(specs, key=lambda spec: spec.name in compaction.narrow):
            if spec.name in omitted:
                continue
            dtype = _NARROW if spec.name in compaction.narrow else _WIDE
            span = spans.get(spec.name, range(spec.size))
            self._parts[spec.name] = _Part(span, self.nbytes, dtype)
            self.nbytes += len(span) * dtype.itemsize

    def describe(self) -> bytes:
        """Return bytes that are equal only if each word means the same.

        The masks are bound to them. Otherwise a hub could have a word be zero at all sites but one.
        """
        parts = [(name, part.span, part.offset, self._unit(name)) for name, part in self._parts.items()]
        return repr((parts, self.nbytes)).encode()

    def _unit(self, name: str) -> float:
        """Return the value of one step of a word of 32 bits, at a site with the reference weight."""
        return self._units[name] / 2.0 ** self.compaction.narrow.get(name, 0)

    def _largest_word(self, name: str, peak: float, weight: float) -> float:
        """Return the largest word of a tensor in the full encoding, with a margin for the rounding of float32."""
        return peak * weight / self._reference_weight / self._units[name] * (1 + 2**-20)

    def is_zero(self, peaks: Mapping[str, float], weight: float) -> bool:
        """Return whether all values of an update are rounded to zero."""
        narrow = self.compaction.narrow
        return all(self._largest_word(name, peaks[name], weight) * 2.0 ** narrow.get(name, 0) < 0.5 for name in peaks)

    def missing_bits(self, peaks: Mapping[str, float], weight: float) -> dict[str, int]:
        """Return the tensors that do not fit the full encoding, with the bits by which their ranges must grow.

        `peaks` are an update's `largest_changes`.
        """
        missing = {}
        for name, peak in peaks.items():
            excess = self._largest_word(name, peak, weight) / self._limit
            if excess > 1:
                missing[name] = WIDENING_STEP * math.ceil(math.log2(excess) / WIDENING_STEP)
        return missing

    def fits_compaction(self, update: BlockSource, peaks: Mapping[str, float], weight: float) -> bool:
        """Return whether the compaction omits nothing of an update, and the sum of its narrow words cannot overflow."""
        compaction = self.compaction
        narrow_limit = self._limit - 2**16  # a narrow word may still be rounded away from zero
        for name, peak in peaks.items():
            largest = self._largest_word(name, peak, weight)
            if name in compaction.unchanged and largest >= 0.5:
                return False
            if name in compaction.narrow and largest * 2.0 ** compaction.narrow[name] > narrow_limit:
                return False
        for name, start, stop in blocks(self._model):
            if name not in compaction.tied:
                continue
            if name not in self.aliases:
                return False
            if not np.array_equal(update.read(name, start, stop), update.read(self.aliases[name], start, stop)):
                return False
        return True

    def encode(self, update: BlockSource, weight: float, rounding: Mask) -> Iterator[Words]:
        """Yield the vector of an update that fits, in pieces of at most one chunk.

        `rounding` rounds narrow words at random, so that a small site's values count on average even below one step. It
        must be secret: a hub that knew where only one site can round up would read that site's values from the sum.
        """
        yield encode_weights(weight, 0)
        piece: list[Words] = []
        room = CHUNK
        for name, part in self._parts.items():
            size = CHUNK // 2 // part.dtype.itemsize
            factor = np.float32(weight / self._reference_weight / self._unit(name))
            for start in range(part.span.start, part.span.stop, size):
                scaled = update.read(name, start, min(start + size, part.span.stop)) * factor
                integers = np.rint(scaled, out=scaled).astype(np.int32)
                if part.dtype == _NARROW:
                    integers += rounding.words(self._offset(part, start), integers.size, _NARROW)
                    integers >>= 16
                words = integers.astype(part.dtype)
                if piece and (words.nbytes > room or words.dtype != piece[0].dtype):
                    yield np.concatenate(piece)
                    piece = []
                    room = CHUNK
                piece.append(words)
                room -= words.nbytes
        if piece:
            yield np.concatenate(piece)

    def _offset(self, part: _Part, index: int) -> int:
        return part.offset + (index - part.span.start) * part.dtype.itemsize

    def total_weight(self, total: Total) -> float | None:
        """Return the sum of the members' weights; None if their masks do not cancel out."""
        weight, zero = decode_weights(total.read(0, _WEIGHT_WORDS, np.dtype("<u8")))
        return weight if weight and not zero else None

    def step(self, name: str, total_weight: float) -> float:
        """Return by how much the mean of a tensor changes if its total changes by one."""
        steps = 2**16 if name in self.compaction.narrow else 1
        return steps * self._unit(name) * self._reference_weight / total_weight

    def mean(self, total: Total, total_weight: float, name: str, start: int, stop: int) -> Values:
        """Return the weighted mean of the members' updates, for the elements start…stop of a tensor."""
        name = self.aliases.get(name, name)
        mean = np.zeros(stop - start, np.float32)
        part = self._parts.get(name)
        if part is None:
            return mean
        sent = range(max(start, part.span.start), min(stop, part.span.stop))
        if sent:
            words = total.read(self._offset(part, sent.start), len(sent), part.dtype)
            signed = words.view(f"<i{words.itemsize}")
            step = np.float32(self.step(name, total_weight))
            np.multiply(signed, step, out=mean[sent.start - start : sent.stop - start])
        return mean


def sent_spans(plan: Plan, layout: Layout, round_number: int) -> dict[str, range]:
    """Return the tensors of which only a part is sent, each with the flat indices of that part.

    The parts follow from the plan, so they reveal nothing, and the hub cannot choose them.
    """
    spans = {}
    for name, row in changed_rows(plan, round_number).items():
        if name in layout.offsets:
            size = math.prod(layout.spec(name).shape[1:])
            spans[name] = range(row * size, (row + 1) * size)
    return spans
