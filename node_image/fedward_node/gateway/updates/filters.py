"""Privacy filters: functions that change an update in place and return what they guarantee.

To add a filter, add its settings to `fedward_protocol.plan` and its function to `_FILTERS`.
"""

from __future__ import annotations

import hashlib
import logging
import math
import os
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from fractions import Fraction
from pathlib import Path
from typing import IO, Any

import numpy as np

from fedward_node.gateway.budgets.accounting import Cost, gaussian_cost
from fedward_node.gateway.updates.keys import derive_key
from fedward_node.noise import Random, Reals
from fedward_protocol.encodings import migrations
from fedward_protocol.encodings.packed import is_packed
from fedward_protocol.encodings.updates import (
    Without,
    check_finite,
    frozen_tensors,
    open_update,
    unshared_tensors,
    write_update,
)
from fedward_protocol.files import refusing_when_full
from fedward_protocol.normalisation import added_local_tensors
from fedward_protocol.plan import Encoding, Exclude, Filter, GaussianNoise, Model, NormClip, Percentile, SparseVector
from fedward_protocol.privacy.loss import DEFAULT_DELTA, Loss
from fedward_protocol.profiles import COVARIANCE_PROFILE_LENGTH, SCAN_PROFILE
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import BlockSource, Layout, Values

_log = logging.getLogger(__name__)

_BLOCK = 1 << 18
"""Elements that are processed at a time."""

_ROUNDING = 1 - 2.0**-22
"""Keeps a scaled norm below its bound although each value is rounded to float32."""


class Update:
    """All values of an update in one array, in a scratch file: memory does not grow with the model.

    Attributes:
        values: the flat float32 array of all tensors.
        tensors: each tensor's slice of `values`; empty for frozen tensors.
    """

    def __init__(self, source: BlockSource, model: Layout, folder: Path, frozen: Collection[str] = ()) -> None:
        self._folder = folder
        self.tensors: dict[str, slice] = {}
        size = 0
        for spec in model.specs:
            length = 0 if spec.name in frozen else spec.size
            self.tensors[spec.name] = slice(size, size + length)
            size += length
        self.values = self.scratch(size)
        for name, place in self.tensors.items():
            for start in range(0, place.stop - place.start, _BLOCK):
                stop = min(start + _BLOCK, place.stop - place.start)
                self.values[place.start + start : place.start + stop] = source.read(name, start, stop)

    def scratch(self, size: int) -> Values:
        """Return a new float32 array of `size` values that is mapped to a temporary file to save memory."""
        with tempfile.TemporaryFile(dir=self._folder) as file:
            # Reserved first, because a full disk would otherwise kill the process at the first access.
            _reserve(file, 4 * max(size, 1))
            return np.memmap(file, np.float32, "r+", shape=(max(size, 1),))[:size]

    def blocks(self) -> Iterator[Values]:
        """Return the values in blocks that can be changed in place."""
        return _blocks(self.values)

    def read(self, name: str, start: int, stop: int) -> Values:
        """Return the flattened elements from `start` to `stop` of the tensor `name`."""
        first = self.tensors[name].start
        return self.values[first + start : first + stop]

    def check_finite(self) -> None:
        """Raise RefusedError if the update contains NaN or infinity.

        The filters would let NaN pass, because every comparison with it is false.
        """
        for name, place in self.tensors.items():
            if not all(np.isfinite(block).all() for block in _blocks(self.values[place])):
                raise RefusedError(Reason.FILTER_FAILED, f"{name} contains NaN or infinity")


def _reserve(file: IO[bytes], nbytes: int) -> None:
    if hasattr(os, "posix_fallocate"):
        os.posix_fallocate(file.fileno(), 0, nbytes)
    else:  # macOS
        file.writelines(bytes(min(_BLOCK, nbytes - start)) for start in range(0, nbytes, _BLOCK))
        file.flush()


def _blocks(values: Values) -> Iterator[Values]:
    for start in range(0, values.size, _BLOCK):
        yield values[start : start + _BLOCK]


@dataclass(frozen=True, slots=True)
class Guarantee:
    """The differential-privacy guarantee of a filter's output: its privacy cost, and the δ at which to state its ε."""

    cost: Cost
    delta: float

    @property
    def epsilon(self) -> float:
        """The ε of `cost` at `delta`."""
        return self.cost.epsilon(self.delta)


def exclude(rule: Exclude, update: Update, _: Random) -> None:
    """Set the tensors that match a pattern to zero."""
    for pattern in rule.tensors:
        names = [name for name in update.tensors if fnmatchcase(name, pattern)]
        if not names:  # a misspelt pattern would release the tensor
            raise RefusedError(Reason.FILTER_FAILED, f"exclude: no tensor of the model matches {pattern!r}")
        for name in names:
            update.values[update.tensors[name]] = 0


def _exclude_copies(filters: Sequence[Filter], update: Update) -> None:
    """Set to zero each tensor that repeats an excluded one: a tied tensor would leave under its other name.

    Call it before all filters: they make copies differ, and zeros after noise would reveal that they were equal.
    """
    patterns: list[str] = []
    for rule in filters:
        if isinstance(rule, Exclude):
            patterns.extend(rule.tensors)
    tensors = {name: update.values[place] for name, place in update.tensors.items()}
    excluded = {name for name in tensors if any(fnmatchcase(name, pattern) for pattern in patterns)}
    sizes = {tensors[name].size for name in excluded}
    digests = {hashlib.sha256(tensors[name].data).digest() for name in excluded}
    for name, values in tensors.items():
        if name in excluded or values.size not in sizes:  # the size is compared first, because hashing is slow
            continue
        if hashlib.sha256(values.data).digest() in digests:
            values[:] = 0


def norm_clip(rule: NormClip | GaussianNoise, update: Update, _: Random) -> None:
    """Scale the update so that the L2 norm over all tensors is at most `max_norm`."""
    doubles = (block.astype(np.float64) for block in update.blocks())
    norm = math.sqrt(sum(float(np.dot(block, block)) for block in doubles))
    if norm > rule.max_norm:
        if isinstance(rule, NormClip):
            # The share is only logged at the hospital, because the update does not show it.
            _log.info("update clipped", extra={"max_norm": rule.max_norm, "share_kept": f"{rule.max_norm / norm:.1g}"})
        for block in update.blocks():
            block *= np.float64(rule.max_norm / norm * _ROUNDING)


def gaussian_noise(rule: GaussianNoise, update: Update, random: Random) -> Guarantee:
    """Clip the update's L2 norm to `max_norm`, and add Gaussian noise of `multiplier` × `max_norm` to each value.

    Return the resulting differential-privacy guarantee. It covers replacing the update by any other one, because two
    clipped updates lie at most 2 × `max_norm` apart.
    """
    norm_clip(rule, update, random)
    for block in update.blocks():
        block += rule.multiplier * rule.max_norm * random.normal(block.size)
    return Guarantee(gaussian_cost(rule), rule.delta)


def percentile(rule: Percentile, update: Update, _: Random) -> None:
    """Keep the share `keep` of all values with the largest magnitude, and clip these."""
    magnitudes = np.abs(update.values, out=update.scratch(update.values.size))
    _keep_largest(update, magnitudes, rule.keep)
    if rule.clip is not None:
        np.clip(update.values, -rule.clip, rule.clip, out=update.values)


def sparse_vector(rule: SparseVector, update: Update, random: Random) -> Guarantee:
    """Release the share `keep` of all values by the sparse vector technique, clipped and with Laplace noise.

    Li et al.: Privacy-preserving Federated Brain Tumour Segmentation. MLMI 2019. https://arxiv.org/abs/1910.00962

    The paper compares each value's noisy magnitude with a noisy threshold, pass after pass, until enough are released.
    A comparison that succeeds with probability p does so in pass T, where T is geometric. So one draw of T for each
    value gives the same distribution in a single pass: the first to be released have the smallest T, in random order.
    """
    threshold = rule.threshold + rule.clip / rule.epsilon1 * float(random.laplace(1)[0])
    selection_scale = 2 * rule.clip / rule.epsilon2
    value_scale = 2 * rule.clip / rule.epsilon3
    scores = update.scratch(update.values.size)
    for block, score in zip(update.blocks(), _blocks(scores), strict=True):
        magnitudes = np.minimum(np.abs(block).astype(np.float64), rule.clip)
        distance = (threshold - magnitudes) / selection_scale
        passes = np.maximum(np.ceil(random.exponential(block.size) / _rate(distance)), 1.0)
        # An earlier pass gives a higher score, and the uniform number orders the values within a pass.
        score[:] = 1.0 / (passes - 1.0 + random.uniform(block.size))

        clipped = np.clip(block.astype(np.float64), -rule.clip, rule.clip)
        noisy = clipped + value_scale * random.laplace(block.size)
        block[:] = np.clip(noisy, -rule.clip, rule.clip)
    count = _keep_largest(update, scores, rule.keep)
    # The threshold costs ε1 once, each released value ε2 for its selection and ε3 for its noise (Lyu et al., 2017).
    return Guarantee(Cost(pure=rule.epsilon1 + count * (rule.epsilon2 + rule.epsilon3)), DEFAULT_DELTA)


def _rate(distance: Reals) -> Reals:
    """Return -ln(1 - p), where p is the probability that standard Laplace noise is at least `distance`.

    Dividing a standard exponential random number by this rate, and rounding up, samples how many tries it takes until
    the noise first reaches `distance`.
    """
    half = 0.5 * np.exp(-np.minimum(np.abs(distance), 80.0))  # e⁻⁸⁰ never succeeds, but is still a float32
    return np.where(distance >= 0, -np.log1p(-half), math.log(2) - distance)


def _keep_largest(update: Update, scores: Values, share: float) -> int:
    """Zero all values except the `share` with the largest scores, and return how many are kept. Earlier ties win.

    Raises:
        ValueError: the share is not between 0 and 1.
    """
    count = math.ceil(Fraction(str(share)) * scores.size)  # `share` as the decimal number that it was written as
    if not 0 <= count <= scores.size or share <= 0:
        raise ValueError(f"keep is {share}")
    if count == scores.size:
        return count
    ranked = update.scratch(scores.size)
    ranked[:] = scores
    ranked.partition(scores.size - count)
    threshold = ranked[-count]
    # Of the scores that equal the threshold, only as many are kept as `count` has room for.
    ties = sum(int(np.count_nonzero(block == threshold)) for block in _blocks(ranked[-count:]))
    for block, score in zip(update.blocks(), _blocks(scores), strict=True):
        is_kept = score > threshold
        tied = np.flatnonzero(score == threshold)[:ties]
        is_kept[tied] = True
        ties -= tied.size
        block[~is_kept] = 0
    return count


_FILTERS: Mapping[type, Callable[[Any, Update, Random], Guarantee | None]] = {
    Exclude: exclude,
    NormClip: norm_clip,
    GaussianNoise: gaussian_noise,
    Percentile: percentile,
    SparseVector: sparse_vector,
}


@dataclass(frozen=True, slots=True)
class Release:
    """Describes the file of an update that has passed the privacy filters and may leave the site.

    Attributes:
        digest: SHA-256 of its file, in hexadecimal.
        nbytes: length of its file.
        filters: names of the filters, in order.
        cost: the privacy cost to charge to the ledger; None if no filter gives differential privacy.
        epsilon: the ε of this update; 0 without differential privacy.
        delta: the δ at which `epsilon` holds.
        meaningful: whether the update has differential privacy with an ε that is small enough to protect anyone.
        seconds: how long filtering took.
        nbytes_in: length of a whole update in fp32. That of the trainer's file would reveal how many values changed.
    """

    digest: str
    nbytes: int
    filters: tuple[str, ...] = ()
    cost: Cost | None = None
    epsilon: float = 0.0
    delta: float = 0.0
    meaningful: bool = False
    seconds: float = 0.0
    nbytes_in: int = 0


_OWN_REASONS = (Reason.FILTER_FAILED, Reason.STORAGE_FULL)
"""The reasons that `filter_update` passes on unchanged. All other errors become FILTER_FAILED."""


def filter_update(
    raw: Path,
    model: Layout,
    filters: Sequence[Filter],
    encoding: Encoding,
    out: Path,
    key: bytes,
    settings: Model | None = None,
) -> Release:
    """Filter the update in the file `raw` and write it to `out`, which does not exist after any failure.

    Args:
        raw: what the trainer sent.
        model: the layout of the model that it is an update of.
        filters: the plan's filters, followed by the site's own.
        encoding: the encoding in which `out` is written.
        out: the file to write.
        key: the key from which noise is drawn; never used for another update or other filters.
        settings: the plan's model settings, which name the tensors that are not shared.

    Raises:
        RefusedError: FILTER_FAILED, whatever went wrong; STORAGE_FULL.
    """
    started = time.monotonic()
    guarantees = []
    settings = settings or Model()
    try:
        # Parameters beyond arithmetic raise, instead of becoming infinities that a later clip would hide.
        with np.errstate(over="raise", invalid="raise", divide="raise"), refusing_when_full():
            source = open_submitted(raw, model, encoding)
            if filters:
                source = update = Update(source, model, out.parent, frozen_tensors(model, settings))
                guarantees = _apply_filters(filters, update, key)
            source = shared_part(source, model, settings)
            # Only fp16 and fp32 can also be written as a safetensors file.
            packs = is_packed(raw) or encoding in migrations.ENCODINGS
            with out.open("wb") as file:
                written = write_update(file, source, model, encoding, packs=packs)
            check_finite(open_update(out, model, encoding), model)  # noise may overflow fp16
        # Only the last filter's output leaves. Filters after a private one cannot weaken it, and those before it cannot
        # either, since it hides which of any two updates came in: the strongest guarantee holds for the whole chain.
        best = min(guarantees, key=lambda guarantee: guarantee.epsilon, default=None)
        return Release(
            digest=written.digest.hex(),
            nbytes=written.nbytes,
            filters=tuple(rule.name for rule in filters),
            cost=best.cost if best else None,
            epsilon=best.epsilon if best else 0.0,
            delta=best.delta if best and best.cost.gaussian else 0.0,
            meaningful=best is not None and Loss(best.epsilon, best.delta).is_meaningful,
            seconds=time.monotonic() - started,
            nbytes_in=model.encoded("fp32").nbytes,
        )
    except BaseException as error:
        out.unlink(missing_ok=True)
        if not isinstance(error, Exception):
            raise
        if isinstance(error, RefusedError) and error.reason in _OWN_REASONS:
            raise
        detail = str(error) if isinstance(error, RefusedError) else f"{type(error).__name__}: {error}"
        raise RefusedError(Reason.FILTER_FAILED, detail) from error


def shared_part(update: BlockSource, model: Layout, settings: Model) -> BlockSource:
    """Return an update with zeros for the tensors that stay at the site."""
    return Without(update, unshared_tensors(model, settings) | added_local_tensors(model, settings))


def open_submitted(raw: Path, model: Layout, encoding: Encoding) -> BlockSource:
    """Open a trainer's update. Refuse one that could hold a covariance, which would show who has trained."""
    update = open_update(raw, model, encoding)
    if model.has_room_for_covariance and update.read(SCAN_PROFILE, 0, COVARIANCE_PROFILE_LENGTH).any():
        raise RefusedError(Reason.FILTER_FAILED, f"the update changes {SCAN_PROFILE}, which could hold a covariance")
    return update


def _apply_filters(filters: Sequence[Filter], update: Update, key: bytes) -> list[Guarantee]:
    """Run the filters in order, each with noise of its own, and return the guarantees of those that give one."""
    update.check_finite()
    _exclude_copies(filters, update)
    guarantees = []
    for index, rule in enumerate(filters):
        apply = _FILTERS[type(rule)]
        random = Random(derive_key(key, index, rule.name))
        if guarantee := apply(rule, update, random):
            guarantees.append(guarantee)
        update.check_finite()
    return guarantees
