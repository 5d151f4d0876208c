"""Secure aggregation: what gateways and the aggregator compute alike.

Bonawitz et al.: Practical Secure Aggregation for Privacy-Preserving Machine Learning. CCS 2017.
https://eprint.iacr.org/2017/281

An update is a vector of 32-bit integers: from word 1 on, the weighted values in the order of the update's layout. Sums
and masks are taken modulo 2³². The site's weight is summed too, in one of two encodings:

- In the adaptive encoding, it is a number of 256 bits with masks of its own. The hub fits the ranges of the values to
  the last round's sum of weights. If an update does not fit, the round's masking is repeated with wider ranges.
- In the fixed encoding, the only one of release 0.12, word 0 is the number of training cases. Where weights are a power
  of the cases, a last word has the weight. Values are scaled by the weights' cap, and must fit.

A round's first masking in the adaptive encoding can have a `Compaction`, which omits tensors and halves words. If an
update does not fit it, the masking is repeated in the full encoding, which is the adaptive one without a compaction.

The secret sharing is our own, because `cryptography` has none and PyCryptodome shares only 16 bytes. Flower's SecAgg+
draws its masks from a seed of 32 bits, which a hub can try out.
"""

from __future__ import annotations

import hashlib
import json
import math
import secrets
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from numpy.typing import NDArray

from fedward_protocol.classifier import changed_rows, has_exact_head
from fedward_protocol.normalisation import is_statistic, is_transferred_as_statistic
from fedward_protocol.plan import Plan
from fedward_protocol.privacy import shared_noise
from fedward_protocol.profiles import PROFILES
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import (
    LARGEST_COMPONENT_VOTES,
    BlockSource,
    Layout,
    TensorFile,
    TensorSpec,
    Values,
    blocks,
)
from fedward_protocol.tied_tensors import read_aliases
from fedward_protocol.wire import federation_pb2 as pb

Words = NDArray[np.uint32]

SHARED_NOISE_EXPONENT = 6
"""With shared noise, all tensors have the fixed-point range ±2 to this power.

It is a constant, because a hub that could choose the range could have the noise rounded away.
"""
MAX_REPEATS = 2
"""How often a round's masking may begin again. One repeat is enough, unless a trainer has lost its update meanwhile."""
WIDENING_STEP = 4
"""A site asks for a wider range in multiples of this many bits, so that the hub learns only an order of magnitude."""
SHARE_NBYTES = 66
"""The length of one share of a secret."""
WEIGHT_NBYTES = 32
"""The length of a masked weight. Any real sum leaves its upper half empty, which shows that the masks cancel out."""
MAX_NARROWING = 16
"""The most bits by which the range of a narrow tensor can shrink. Its words are then as fine as full ones."""

_MIN_NARROW_SIZE = 1024
"""The largest change in a smaller tensor varies too much from round to round to set a range."""
_LOWER_HALF = np.uint32(0xFFFF)
_UPPER_HALF = ~_LOWER_HALF
_WEIGHT_UNIT = 2.0**-32
_WEIGHT_MODULUS = 1 << (8 * WEIGHT_NBYTES)
_WORD_OF_WEIGHT = 2**66
"""The place in a mask's stream from which a weight is masked, far beyond any model's values."""
_USUAL_CASES = 1024
"""The adaptive encoding allows for sites of this size until the sum of the weights is known."""
_PRIME = 2**521 - 1
_SECRET_NBYTES = 32
_WORDS_PER_BLOCK = 4  # of AES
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
        narrow: Tensors that use only the upper half of each word, with the bits by which their ranges shrink.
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

    def canonical(self) -> bytes:
        """Return bytes that are equal only for equal compactions."""
        return json.dumps([sorted(self.tied), sorted(self.unchanged), sorted(self.narrow.items())]).encode()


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


def reference_weight(plan: Plan, *, is_adaptive: bool) -> float:
    """Return the weight of a site whose values fill the ranges that the hub sends. A lighter site has more room."""
    rule = plan.aggregation
    if not is_adaptive or shared_noise.settings_of(plan):
        return rule.weight_of(plan.weight_cap or _USUAL_CASES)
    # An exponent above 1 must not raise it, because the rounding of small sites' values grows with it.
    return min(rule.weight_of(plan.counted_cases(_USUAL_CASES)), _USUAL_CASES)


def round_context(plan: Plan, attempt: int, round_number: int, repeat: int = 0) -> bytes:
    """Return the bytes that identify one masking of a job's round, to which keys, masks and signatures are bound."""
    masking = f"{attempt}/{round_number}/{repeat}" if repeat else f"{attempt}/{round_number}"
    return b"fedward secure aggregation 1\n" + plan.digest() + f"{masking}\n".encode()


def update_context(
    context: bytes, model_digest: bytes, ranges: Sequence[int], *, is_adaptive: bool, compaction: Compaction = FULL
) -> bytes:
    """Extend a round's `context` by the model's digest and the fixed-point ranges, for deriving pairwise masks.

    Masks then cancel only between sites that received the same model, ranges and compaction. Otherwise the hub could
    send different ones, so that only one site's update is not zero.
    """
    encoding = b"adaptive" + compaction.canonical() if is_adaptive else b""
    return context + model_digest + str(list(ranges)).encode() + encoding


def derive(key: bytes, purpose: bytes, length: int = 16) -> bytes:
    """Derive a key with HKDF-SHA256."""
    return HKDF(hashes.SHA256(), length, salt=None, info=purpose).derive(key)


def agree(private: bytes, public: bytes, purpose: bytes) -> bytes:
    """Derive the key that two sites share, from one's private and the other's public X25519 key.

    Raises:
        ValueError: the public key is invalid.
    """
    shared = X25519PrivateKey.from_private_bytes(private).exchange(X25519PublicKey.from_public_bytes(public))
    return derive(shared, purpose)


def split(secret: bytes, threshold: int, count: int) -> list[bytes]:
    """Split 32 bytes into `count` shares, any `threshold` of which restore them (Shamir, 1979)."""
    coefficients = [int.from_bytes(secret), *(secrets.randbelow(_PRIME) for _ in range(threshold - 1))]
    values = (sum(c * pow(x, power, _PRIME) for power, c in enumerate(coefficients)) for x in range(1, count + 1))
    return [(value % _PRIME).to_bytes(SHARE_NBYTES) for value in values]


def combine(shares: Mapping[int, bytes]) -> bytes:
    """Restore a secret from enough shares, each keyed by its index in the list that `split` returned.

    Raises:
        ValueError: they are not shares of one secret.
    """
    total = 0
    for place, share in shares.items():
        others = [other for other in shares if other != place]
        numerator = math.prod(other + 1 for other in others)
        denominator = math.prod(other - place for other in others)
        total += int.from_bytes(share) * numerator * pow(denominator, -1, _PRIME)
    if (secret := total % _PRIME) >> (8 * _SECRET_NBYTES):
        raise ValueError("the shares do not belong together")
    return secret.to_bytes(_SECRET_NBYTES)


@dataclass(frozen=True, slots=True)
class Mask:
    """A stream of random 32-bit integers from AES-128-CTR that hides an update by being added or subtracted."""

    key: bytes
    is_negative: bool = False

    def add_to(self, words: Words, first: int, *, is_narrow: bool = False) -> None:
        """Apply the mask in place to `words`, the part of the vector that begins at the index `first`."""
        stream = self._words(first, words.size)
        if is_narrow:
            stream = stream & _UPPER_HALF
        (np.subtract if self.is_negative else np.add)(words, stream, out=words)

    def round_to_upper_half(self, words: Words, first: int) -> None:
        """Round `words` in place at random, so that a small site's values count on average even below one step."""
        words += self._words(first, words.size) & _LOWER_HALF
        words &= _UPPER_HALF

    @property
    def of_weight(self) -> int:
        """The number that this mask adds to a weight in the adaptive encoding."""
        number = int.from_bytes(self._words(_WORD_OF_WEIGHT, WEIGHT_NBYTES // 4).tobytes())
        return -number if self.is_negative else number

    def _words(self, first: int, count: int) -> Words:
        block, skipped = divmod(first, _WORDS_PER_BLOCK)
        stream = Cipher(algorithms.AES128(self.key), modes.CTR(block.to_bytes(16))).encryptor()
        return np.frombuffer(stream.update(bytes(4 * (skipped + count))), "<u4")[skipped:]


def rounding_stream(update: BlockSource, model: Layout, site: str, round_number: int) -> Mask:
    """Return the random numbers that round the narrow words of a site's filtered update.

    They must be secret: a hub that knew where only one site can round up would read that site's values from the sum.
    They follow from the update, so that a rerun gives the same model, and the ε of its noise covers them.
    """
    digest = hashlib.sha256(f"{site}/{round_number}\n".encode())
    for name, start, stop in blocks(model):
        if not is_statistic(name):
            digest.update(np.ascontiguousarray(update.read(name, start, stop)).data)
    return Mask(derive(digest.digest(), b"rounding"))


def mask_weight(weight: float, masks: Iterable[Mask]) -> bytes:
    """Encode a site's weight for the adaptive encoding, and add the masks."""
    masked = round(weight / _WEIGHT_UNIT) + sum(mask.of_weight for mask in masks)
    return (masked % _WEIGHT_MODULUS).to_bytes(WEIGHT_NBYTES)


def sum_weights(masked: Iterable[bytes], masks: Iterable[Mask]) -> float | None:
    """Return the sum of masked weights, given the masks that unmask it; None if the masks do not cancel out."""
    total = (sum(map(int.from_bytes, masked)) + sum(mask.of_weight for mask in masks)) % _WEIGHT_MODULUS
    if not 0 < total < math.isqrt(_WEIGHT_MODULUS):
        return None
    return total * _WEIGHT_UNIT


def pairwise(site: str, private: bytes, others: Mapping[str, bytes], context: bytes) -> list[Mask]:
    """Return the masks that a site shares with others, given their public keys; they cancel out in the sum."""
    return [Mask(agree(private, public, context), other < site) for other, public in others.items() if other != site]


def exponents(
    model: TensorFile, plan: Plan | None = None, *, has_fine_ranges: bool = False, has_wide_biases: bool = False
) -> list[int]:
    """Return for each tensor the exponent e of its fixed-point range: an update's values must lie within ±2^e.

    The ranges of an open round are computed again after a restart, also by a later release, so they must never change
    without a new argument. The aggregator's journal records which of them a round has.
    """
    layout = model.layout.encoded("fp32")
    private = plan.training.differential_privacy if plan else None
    if private and private.shared_noise:
        return [SHARED_NOISE_EXPONENT] * len(layout.specs)
    largest = {
        spec.name: _least_magnitude(spec.name, layout, has_fine_ranges, has_wide_biases) for spec in layout.specs
    }
    for name, start, stop in blocks(layout):
        values = model.read(name, start, stop)
        largest[name] = max(largest[name], float(values.max()), -float(values.min()))
    headroom = _HEADROOM + (_headroom_for_weights(plan) if plan else 0)
    return [math.ceil(math.log2(value)) + headroom for value in largest.values()]


def _least_magnitude(name: str, layout: Layout, has_fine_ranges: bool, has_wide_biases: bool) -> float:
    """Return the magnitude that sets a tensor's range while its own values are smaller."""
    if has_wide_biases and name.endswith(".bias"):
        # A bias starts at zero, and SGD with nnU-Net's momentum can move it by nearly 3 in a long first round.
        return 1.0
    if not is_transferred_as_statistic(name) or name in PROFILES:
        return 0.125
    # A wider range would round a pretrained encoder's smallest variances by as much as their own size.
    # This one has room for scans whose intensities spread ten times as widely as normalised ones.
    has_unit = f"{name.rpartition('.')[0]}.unit" in layout.offsets
    if has_fine_ranges and (has_unit or name == LARGEST_COMPONENT_VOTES):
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
    return math.ceil(math.log2(max(1.0, heaviest / reference_weight(plan, is_adaptive=True))))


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


class FixedPoint:
    """Converts an update's values to and from 32-bit integers, scaled so that their sum over all sites cannot overflow.

    Args:
        layout: The layout of an update. Its order does not depend on the file that the hub sends as the model.
        ranges: For each tensor the exponent e, such that a site with the reference weight has the range ±2^e.
        weight_factor: Lowers the weight of a site without findings, in the adaptive encoding.
    """

    def __init__(
        self,
        plan: Plan,
        layout: Layout,
        ranges: Sequence[int],
        *,
        is_adaptive: bool,
        weight_factor: float = 1.0,
        compaction: Compaction = FULL,
    ) -> None:
        self.compaction = compaction
        self._weight_factor = weight_factor
        self._sites = len(plan.training_sites)
        self._rule = plan.aggregation
        self._reference_weight = reference_weight(plan, is_adaptive=is_adaptive)
        self._limit = 2**31 / self._sites * (1 - 2**-20)
        self._weight_unit = self._reference_weight / ((2**32 - 1) // self._sites)
        self._units = {
            spec.name: resolution(plan, exponent) for spec, exponent in zip(layout.specs, ranges, strict=True)
        }
        starts = np.cumsum([1, *(spec.size for spec in layout.specs)]).tolist()
        self._starts = dict(zip(self._units, starts, strict=False))
        self.weight_word: int | None = None if self._rule.exponent == 1 else starts[-1]
        """The index of the weight in the fixed encoding; None if the number of training cases is the weight."""

    def word(self, name: str, start: int) -> int:
        """Return the index in the masked vector of element `start` of the tensor `name`."""
        return int(self._starts[name]) + start

    def encode_weight(self, samples: int) -> Words:
        """Encode the weight of a site with this number of `samples`, which is at most the cap, as one word."""
        return word(round(self._rule.weight_of(samples) / self._weight_unit))

    def decode_weight(self, total: int) -> float:
        """Convert the sum of the sites' encoded weights back into the sum of their weights."""
        return total * self._weight_unit

    def share_in_use(self, weight: float) -> float:
        """Return the share of the integers' range that sites with this sum of weights use for their values."""
        return weight / (self._reference_weight * self._sites)

    def missing_bits(self, peaks: Mapping[str, float], samples: int) -> dict[str, int]:
        """Return the tensors that do not fit the full encoding, with the bits by which their ranges must grow.

        `peaks` are an update's `largest_changes`.
        """
        missing = {}
        for name, peak in peaks.items():
            excess = self._largest_word(name, peak, samples) / self._limit
            if excess > 1:
                missing[name] = WIDENING_STEP * math.ceil(math.log2(excess) / WIDENING_STEP)
        return missing

    def fits_compaction(self, update: BlockSource, model: Layout, peaks: Mapping[str, float], samples: int) -> bool:
        """Return whether the compaction omits nothing of an update, and the sum of its narrow words cannot overflow."""
        compaction = self.compaction
        aliases = read_aliases(model)
        for name, peak in peaks.items():
            largest = self._largest_word(name, peak, samples)
            if name in compaction.unchanged and largest >= 0.5:
                return False
            if name in compaction.narrow and largest * self._narrowing(name) > self._limit_of(name):
                return False
        for name, start, stop in blocks(model):
            if name not in compaction.tied:
                continue
            if name not in aliases:
                return False
            if not np.array_equal(update.read(name, start, stop), update.read(aliases[name], start, stop)):
                return False
        return True

    def _largest_word(self, name: str, peak: float, samples: int) -> float:
        # The margin allows for the rounding of float32 in `encode`.
        return peak * self._factor(name, samples) * (1 + 2**-20)

    def _narrowing(self, name: str) -> float:
        return 2.0 ** self.compaction.narrow.get(name, 0)

    def _limit_of(self, name: str) -> float:
        """Return the largest word of one site. A narrow one may still be rounded away from zero."""
        return self._limit - 2**16 if name in self.compaction.narrow else self._limit

    def _factor(self, name: str, samples: int) -> float:
        return self._rule.weight_of(samples) * self._weight_factor / self._reference_weight / self._units[name]

    def encode(self, name: str, values: Values, samples: int) -> Words:
        """Encode a block of the tensor `name` as fixed-point integers, times the weight of the site's `samples`.

        Raises:
            RefusedError: FILTER_FAILED, the sum could overflow.
        """
        scaled = values * np.float32(self._factor(name, samples) * self._narrowing(name))
        limit = self._limit_of(name)
        if not -limit <= scaled.min() <= scaled.max() <= limit:
            detail = f"{name} contains NaN or changes by more than can be added up; lower training.optimizer.lr, start "
            detail += "from trained weights, or exclude the tensor with a filter"
            raise RefusedError(Reason.FILTER_FAILED, detail)
        np.rint(scaled, out=scaled)
        return scaled.astype(np.int32).view(np.uint32)

    def decode(self, name: str, total: Words, samples: float) -> Values:
        """Convert a block of the tensor `name`, summed over the sites, back into the weighted mean of their updates.

        `samples` is the sum of the sites' weights.
        """
        unit = self._units[name] / self._narrowing(name)
        return total.view(np.int32) * np.float32(unit * self._reference_weight / samples)


def sent_spans(plan: Plan, layout: Layout, round_number: int) -> dict[str, range]:
    """Return the tensors of which the adaptive encoding sends only a part, each with the flat indices of that part.

    The parts follow from the plan, so they reveal nothing, and the hub cannot choose them.
    """
    spans = {}
    for name, row in changed_rows(plan, round_number).items():
        if name in layout.offsets:
            size = math.prod(layout.spec(name).shape[1:])
            spans[name] = range(row * size, (row + 1) * size)
    return spans


def within_span(values: Values, start: int, span: range | None) -> Values:
    """Set to zero what lies outside of `span` in a block that begins at the index `start`, and return the block."""
    if span is not None:
        values[: max(0, span.start - start)] = 0
        values[max(0, span.stop - start) :] = 0
    return values


def word(number: int) -> Words:
    """Return `number` as an array of one uint32, to which masks can be applied."""
    return np.array([number], np.uint32)


def apply_masks(masks: Iterable[Mask], words: Words, first: int, *, is_narrow: bool = False) -> Words:
    """Apply all `masks` in place to `words`, the part of an encoded update that begins at the index `first`."""
    for mask in masks:
        mask.add_to(words, first, is_narrow=is_narrow)
    return words
