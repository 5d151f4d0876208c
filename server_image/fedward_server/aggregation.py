"""Aggregation rules, computed block by block.

To add a rule: describe its settings in `fedward_protocol.plan`, write a function here, and add it to `RULES`.
Give it a row in `ALL_RULES` of the tests, and in docs/explanation/architecture.md.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_protocol.encodings.updates import Without, open_update, unshared_tensors
from fedward_protocol.files import FileDigest
from fedward_protocol.healthy_sites import limit_weights
from fedward_protocol.normalisation import add_step, is_statistic, norm_of, weight_names
from fedward_protocol.plan import (
    Aggregation,
    FedAdam,
    FedAvg,
    FedAvgM,
    FedYogi,
    Krum,
    Median,
    NormClippedMean,
    Plan,
    TrimmedMean,
)
from fedward_protocol.profiles import PROFILES, SCAN_PROFILE
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import BlockSource, Layout, TensorFile, Values, blocks, writing
from fedward_server.clipping import mark_clipped
from fedward_server.events import Changes, Measure, UpdateArrived
from fedward_server.models import Models
from fedward_server.screening import Directions, screen, trained_tensors
from fedward_server.state import JobState
from fedward_server.unmasking import UnmaskedMean

LARGEST_BLOCK = 65_536
"""The most elements in a block: 256 KiB of fp32, so that a sum, a product and an update's block fit a core's cache."""
ALL_BLOCKS = 1 << 20
"""The most elements read from all sites' updates at a time. More sites mean smaller blocks, not more memory."""
SMALLEST_BLOCK = 4_096


@dataclass(frozen=True, slots=True)
class Update:
    """One site's update, with its weight in the average, which follows from its number of training cases."""

    site: str
    values: BlockSource
    weight: float


@dataclass(frozen=True, slots=True)
class Updates:
    """A round's updates in site order; iterating reads all of them once.

    Yields the same block of every update: shape (sites, block).
    """

    updates: Sequence[Update]
    layout: Layout

    def __len__(self) -> int:
        return len(self.updates)

    def __iter__(self) -> Iterator[list[Values]]:
        for name, start, stop in self.blocks():
            yield self.read(name, start, stop)

    def read(self, name: str, start: int, stop: int) -> list[Values]:
        """Return the flat elements start…stop of a tensor in each update."""
        return [update.values.read(name, start, stop) for update in self.updates]

    def blocks(self) -> Iterator[tuple[str, int, int]]:
        """Yield (tensor name, start, stop) for each block of the model's elements."""
        size = min(LARGEST_BLOCK, ALL_BLOCKS // len(self))
        return blocks(self.layout, max(SMALLEST_BLOCK, size))

    def shares(self) -> list[float]:
        """Return the weights, scaled to a sum of 1."""
        weights = [update.weight for update in self.updates]
        return [weight / math.fsum(weights) for weight in weights]


Combine = Callable[[Sequence[Values]], Values]
"""A function that aggregates the same block of all sites' updates: (sites, block) → (block,).

It works element by element, so the result does not depend on the size of the blocks.
"""


@dataclass(frozen=True, slots=True)
class Combination:
    """An aggregation rule, prepared for one round's updates.

    Attributes:
        shares: the weight of each update in the aggregate, in site order; they add up to 1.
        combine: aggregates a block.
        by_tensor: the functions that take the place of `combine` for some tensors, by name.
    """

    shares: Sequence[float]
    combine: Combine
    by_tensor: Mapping[str, Combine] = field(default_factory=dict)


def weighted_sum(factors: Sequence[float]) -> Combine:
    """Return a function that computes the sum of the sites' blocks, each times its factor, in float32.

    With n sites, the rounding error is at most n × 2⁻²⁴ of the updates' size. That is far less than the error of adding
    the sum to float32 weights, and it takes half the time of float64.
    """

    def combine(rows: Sequence[Values]) -> Values:
        total = np.zeros_like(rows[0])
        for row, factor in zip(rows, factors, strict=True):
            if factor:
                total += row * np.float32(factor)
        return total

    return combine


def fedavg(_: Aggregation, updates: Updates) -> Combination:
    """Weighted mean (McMahan et al., 2017)."""
    shares = updates.shares()
    return Combination(shares, weighted_sum(shares))


def median(_: Median, updates: Updates) -> Combination:
    """Coordinate-wise median (Yin et al., 2018)."""
    return _mean_without_extremes(len(updates), (len(updates) - 1) // 2)


def trimmed_mean(rule: TrimmedMean, updates: Updates) -> Combination:
    """Coordinate-wise trimmed mean (Yin et al., 2018)."""
    # 0.29 × 100 is 28.999…96 in binary, and means 29.
    return _mean_without_extremes(len(updates), math.floor(rule.trim * len(updates) + 1e-9))


def _mean_without_extremes(count: int, cut: int) -> Combination:
    """Average each element over `count` updates, without its `cut` smallest and its `cut` largest values."""
    left = count - 2 * cut
    mean = weighted_sum([1 / left] * left)
    return Combination([1 / count] * count, lambda rows: mean(sort_columns(rows)[cut : count - cut]))


def sort_columns(rows: Sequence[Values]) -> list[Values]:
    """Sort each column by odd-even transposition: for tens of sites faster than `np.sort` along the short axis."""
    ordered = list(rows)
    for step in range(len(ordered)):
        for low in range(step % 2, len(ordered) - 1, 2):
            first, second = ordered[low : low + 2]
            ordered[low : low + 2] = np.minimum(first, second), np.maximum(first, second)
    return ordered


def krum(rule: Krum, updates: Updates) -> Combination:
    """(Multi-)Krum (Blanchard et al., 2017): the mean of the `keep` updates that are closest to their neighbours."""
    count = len(updates)
    distances = squared_distances(updates)
    to_others = distances[~np.eye(count, dtype=bool)].reshape(count, count - 1)
    neighbours = count - rule.byzantine - 2
    scores = np.sort(to_others, axis=1)[:, :neighbours].sum(axis=1)
    chosen = np.argsort(scores, kind="stable")[: rule.keep]  # ties go by site order
    shares = [1 / rule.keep if place in chosen else 0.0 for place in range(count)]
    return Combination(shares, weighted_sum(shares), _for_statistics(updates, shares))


def squared_distances(updates: Updates) -> NDArray[np.float64]:
    """Return the squared Euclidean distances between the weights of all pairs, shape (sites, sites).

    Products of float32 are exact in float64, so a huge update blurs its own distances only.
    """
    products = np.zeros((len(updates), len(updates)))
    measured = weight_names(updates.layout)
    for name, start, stop in updates.blocks():
        if name not in measured:
            continue
        wide = np.stack(updates.read(name, start, stop), dtype=np.float64)
        products += wide @ wide.T
    # |a - b|² = |a|² + |b|² - 2 a·b
    squared_norms = np.diag(products)
    scale = squared_norms[:, np.newaxis] + squared_norms
    distances = scale - 2 * products
    distances[distances <= 1e-12 * scale] = 0.0  # equal updates tie, whatever the last bits of the products
    return distances


def norm_clipped_mean(rule: NormClippedMean, updates: Updates) -> Combination:
    """Weighted mean of updates whose L2 norm is clipped first (Sun et al., 2019).

    The norm is the one that reports show, so it leaves out statistics.
    """
    measured = weight_names(updates.layout)
    shares = updates.shares()
    factors = []
    for update, share in zip(updates.updates, shares, strict=True):
        norm = norm_of(update.values, updates.layout, measured, is_precise=True)
        factors.append(share * (rule.max_norm / max(norm, rule.max_norm)))
    return Combination(shares, weighted_sum(factors), _for_statistics(updates, shares))


def _for_statistics(updates: Updates, shares: Sequence[float]) -> dict[str, Combine]:
    """Return how a rule that measures only the weights combines statistics, so that a minority cannot set them."""
    middle = _mean_without_extremes(len(updates), (len(updates) - 1) // 2).combine
    by_tensor = dict.fromkeys(filter(is_statistic, updates.layout.offsets), middle)
    # Profiles can only be read as weighted means, and change no prediction.
    return by_tensor | dict.fromkeys(PROFILES, weighted_sum(shares))


RULES: Mapping[type, Callable[[Any, Updates], Combination]] = {
    FedAvg: fedavg,
    FedAvgM: fedavg,
    FedAdam: fedavg,
    FedYogi: fedavg,
    Median: median,
    TrimmedMean: trimmed_mean,
    Krum: krum,
    NormClippedMean: norm_clipped_mean,
}


def initial_moments(rule: Aggregation) -> tuple[float, ...]:
    """Return the initial value of each state tensor of the server optimiser, such as its momentum, if it has any."""
    match rule:
        case FedAvgM():
            return (0.0,)
        case FedAdam() | FedYogi():
            return (0.0, rule.tau**2)
        case _:
            return ()


def optimize(rule: Aggregation, moments: Sequence[Values], average: Values) -> Values:
    """Return the optimiser's step for a block of the averaged update, and advance its moments in place.

    Args:
        rule: FedAvgM, FedAdam or FedYogi; others return the average.
        moments: one block for each of `initial_moments`, shape (block,).
        average: a block of the averaged update, shape (block,).
    """
    match rule:
        case FedAvgM():
            (velocity,) = moments
            velocity *= rule.server_momentum
            velocity += average
            return velocity * np.float32(rule.server_learning_rate)
        case FedAdam() | FedYogi():
            mean, variance = moments
            square = average * average
            if isinstance(rule, FedYogi):
                variance -= (1 - rule.beta2) * square * np.sign(variance - square)
            else:
                variance *= rule.beta2
                variance += (1 - rule.beta2) * square
            mean *= rule.beta1
            mean += (1 - rule.beta1) * average
            return (rule.server_learning_rate * mean / (np.sqrt(variance) + rule.tau)).astype(np.float32)
        case _:
            return average


@dataclass(frozen=True, slots=True)
class Aggregated:
    """The result of aggregating a round's updates.

    `model` is the digest of the new global model. By site, `shares` has the update's weight in the aggregate, and
    `measures` its L2 norm and its cosine similarity to the other updates. With secure aggregation, only
    `total_weight`, the sum of the sites' weights, and the `changes` of their sums are known.
    """

    model: FileDigest
    shares: dict[str, float]
    measures: dict[str, Measure] = field(default_factory=dict)
    total_weight: float = 0.0
    changes: Changes | None = None


def check_enough(rule: Aggregation, updates: int) -> None:
    """Check that this number of updates is enough for the aggregation rule.

    Raises:
        RefusedError: QUORUM_LOST; the detail says how many the rule needs.
    """
    if updates < rule.fewest_updates:
        # With fewer, a robust rule would silently lose its protection; a trimmed mean would trim nothing.
        needs = f"{rule.algorithm} as configured takes {rule.fewest_updates} updates, not {updates}"
        raise RefusedError(Reason.QUORUM_LOST, needs)


def prepare(rule: Aggregation, updates: Updates) -> Combination:
    """Return the weights and the block function with which an aggregation rule combines this round's updates.

    Raises:
        RefusedError: QUORUM_LOST.
    """
    check_enough(rule, len(updates))
    return RULES[type(rule)](rule, updates)


def aggregate(
    rule: Aggregation,
    updates: Sequence[Update],
    model: TensorFile,
    moments: Sequence[TensorFile],
    out: Path,
    moments_out: Sequence[Path],
    witness: Callable[[str, Sequence[Values]], None] | None = None,
) -> Aggregated:
    """Write model + rule(updates) to `out`, in fp32 and with the model's layout.

    The result depends on the model, the updates and their weights only: a rerun gives the same bytes, and so does any
    order of the updates.

    Args:
        rule: the plan's aggregation rule.
        updates: one per site, with finite values.
        model: this round's global model, fp32.
        moments: the server optimiser's moments after the previous round; empty in the first round.
        out: the next global model; it appears as a whole, after the moments.
        moments_out: the moments after this round, one file for each of `initial_moments`.
        witness: called with each block's tensor name and the updates' values, in site order.

    Raises:
        RefusedError: QUORUM_LOST; NOT_FINITE, the sum grew beyond float32; STORAGE_FULL.
    """
    ordered = Updates(sorted(updates, key=lambda update: update.site), model.layout)
    combination = prepare(rule, ordered)
    try:
        with np.errstate(over="raise", invalid="raise"), ExitStack() as files:
            writer = files.enter_context(writing(out, model.layout))
            moment_writers = [files.enter_context(writing(path, model.layout)) for path in moments_out]
            for name, start, stop in ordered.blocks():
                rows = ordered.read(name, start, stop)
                if witness is not None:
                    witness(name, rows)
                combine = combination.by_tensor.get(name, combination.combine)
                step = combine(rows)
                del rows  # before the next block is read
                moment_blocks = _read_moments(rule, moments, name, start, stop)
                # Statistics are only averaged, because an optimiser's step could make a variance negative.
                if not is_statistic(name):
                    step = optimize(rule, moment_blocks, step)
                elif name == SCAN_PROFILE and model.layout.has_room_for_covariance:
                    step = -model.read(name, start, stop)  # erases what sites of version 0.5 have sent
                for block, moment_writer in zip(moment_blocks, moment_writers, strict=True):
                    moment_writer.write(block)
                writer.write(add_step(name, model.read(name, start, stop), step))
    except FloatingPointError as error:
        raise RefusedError(Reason.NOT_FINITE, f"the aggregate is too large for float32 ({error})") from error
    sites = [update.site for update in ordered.updates]
    return Aggregated(writer.digest(), dict(zip(sites, combination.shares, strict=True)))


def _read_moments(rule: Aggregation, files: Sequence[TensorFile], name: str, start: int, stop: int) -> list[Values]:
    """Return a writable block of each of the optimiser's moments. Without `files`, they have their initial values."""
    moments = [np.full(stop - start, value, np.float32) for value in initial_moments(rule)]
    for block, file in zip(moments, files, strict=False):
        block[:] = file.read(name, start, stop)
    return moments


def aggregate_round(
    state: JobState, round_number: int, arrived: Sequence[tuple[UpdateArrived, Path]], models: Models
) -> Aggregated:
    """Aggregate a round's updates, given with their files, and write that round's model.

    An update is left out if its norm is vastly larger than those of the others.

    Raises:
        RefusedError: STORAGE_FULL, after which the call may be repeated; or the plan's aggregation rule cannot make a
            model from these updates.
        OSError: a file cannot be read.
    """
    if not arrived:
        return _keep_model(state, round_number, models)
    plan = state.plan
    model = TensorFile(models.path(round_number - 1))
    trained = trained_tensors(model.layout, plan)
    model_norm = cache(lambda: norm_of(model, model.layout, trained))
    arrivals = [update for update, _ in arrived]
    measures = mark_clipped(screen(arrivals, state.conducts, plan, model_norm), arrivals, state)
    refused = {site for site, measure in measures.items() if measure.is_refused}

    mean = None
    if state.masking is not None:
        # Secure aggregation reveals only the weighted mean, which stands in for all updates.
        mean = UnmaskedMean(state, {update.site: path for update, path in arrived}, model)
        updates = [Update("", mean, 1.0)]
    else:
        accepted = [(update, path) for update, path in arrived if update.site not in refused]
        updates = [_open_weighted(update, path, model.layout, plan) for update, path in accepted]
        weights = limit_weights({update.site: update.weight for update in updates}, state.sites_without_findings)
        updates = [replace(update, weight=weights[update.site]) for update in updates]
    # Whatever a site has sent for these must not change the model.
    unshared = unshared_tensors(model.layout, plan.model)
    updates = [replace(update, values=Without(update.values, unshared)) for update in updates]

    rule = plan.aggregation
    moment_count = len(initial_moments(rule))
    if isinstance(rule, FedAvgM):
        rule = rule.in_round(round_number, plan.rounds.count)  # applies the schedule of its learning rate
    moments = []
    if state.is_trained:
        moments = [TensorFile(path) for path in models.moment_paths(round_number - 1, moment_count)]

    directions = Directions(model.layout, trained, sorted(update.site for update in updates))
    made = aggregate(
        rule,
        updates,
        model,
        moments,
        out=models.path(round_number),
        moments_out=models.moment_paths(round_number, moment_count),
        witness=directions.take if measures else None,
    )
    if mean is not None and state.closed is not None:
        return replace(made, measures=dict(state.closed.refused), total_weight=mean.weight, changes=mean.changes())
    return replace(made, measures=directions.add_to(measures, made.shares))


def _keep_model(state: JobState, round_number: int, models: Models) -> Aggregated:
    """End a void round. An update of zeros would not do, because the optimiser's momentum would move the model."""
    assert state.closed is not None, "the round has closed"
    moment_count = len(initial_moments(state.plan.aggregation)) if state.is_trained else 0
    model = models.carry_over(round_number, moment_count)
    return Aggregated(model, {}, dict(state.closed.refused), state.total_weight, state.changes)


def _open_weighted(update: UpdateArrived, path: Path, layout: Layout, plan: Plan) -> Update:
    """Open a site's update, and weight it by its training cases, up to `training.weightCap`."""
    values = open_update(path, layout, plan.transport.encoding)
    return Update(update.site, values, plan.aggregation.weight_of(plan.counted_cases(update.samples)))
