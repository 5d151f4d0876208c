"""The encoding of a round's masked updates, and the mean that the aggregator reads from their secure sum."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from fedward_protocol import secure_aggregation as secagg
from fedward_protocol.normalisation import is_variance
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.secure_sum.total import Total
from fedward_protocol.tensors import Layout, TensorFile, Values, blocks
from fedward_server import events
from fedward_server.compaction import changes_after, checked_aliases, choose_compaction
from fedward_server.state import JobState, Step


@dataclass(frozen=True, slots=True)
class Encoding:
    """The exponent of each tensor's fixed-point range, and the compaction of a round's masked updates."""

    ranges: Sequence[int]
    compaction: secagg.Compaction

    def fitted(self, model: Layout, begun: events.SumBegun) -> Encoding:
        """Return the encoding of a sum for which this one was proposed."""
        if begun.is_compact:
            return self
        return Encoding(secagg.widen(model, self.ranges, begun.added_bits), secagg.FULL)


def propose_encoding(state: JobState, model: TensorFile) -> Encoding:
    """Return the encoding that the open round's model and the earlier sums suggest."""
    headroom = secagg.headroom_for_sum(state.plan, state.total_weight)
    ranges = [exponent + headroom for exponent in secagg.exponents(model, state.plan)]
    return Encoding(ranges, choose_compaction(state.plan, model.layout, ranges, state.changes))


def vector_of(state: JobState, model: Layout, proposed: Encoding) -> secagg.UpdateVector:
    """Return what the members of the open sum send."""
    assert state.masking is not None, "the round is masked"
    assert state.masking.sum is not None, "its members have been named"
    encoding = proposed.fitted(model, state.masking.sum)
    return secagg.UpdateVector(state.plan, model, state.round, encoding.ranges, encoding.compaction)


class UnmaskedMean:
    """The weighted mean of a closed round's masked updates, computed block by block.

    Args:
        files: Each member's masked update.
        model: The round's global model.

    Attributes:
        weight: The sum of the members' weights.

    Raises:
        RefusedError: SECURE_AGGREGATION_FAILED, a member has posted wrong shares or used wrong masks.
    """

    def __init__(self, state: JobState, files: Mapping[str, Path], model: TensorFile) -> None:
        assert state.masking is not None, "the round is masked"
        self._state = state
        self._model = model
        self._members = len(files)
        self._peaks: dict[str, float] = {}
        self._vector = vector_of(state, model.layout, propose_encoding(state, model))
        vectors = {site: np.asarray(np.memmap(path, np.uint8, "r")) for site, path in files.items()}
        try:
            self._total = Total(vectors, state.masking.posts_of(Step.REVEAL), state.plan.rounds.quorum)
        except ValueError as error:
            raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, f"a site posted wrong shares: {error}") from error
        weight = self._vector.total_weight(self._total)
        if weight is None:
            raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, "the sites' uploads do not add up to a valid sum")
        self.weight = weight

    def read(self, name: str, start: int, stop: int) -> Values:
        """Return the mean of elements start…stop of a tensor."""
        mean = self._vector.mean(self._total, self.weight, name, start, stop)
        if is_variance(name):
            # Rounding must not take a variance of nearly zero below it, where batch normalisation gives NaN.
            lowest = -self._model.read(name, start, stop)
            largest_error = self._members * self._vector.step(name, self.weight)
            np.maximum(mean, lowest, out=mean, where=mean > lowest - largest_error)
        self._peaks[name] = max(self._peaks.get(name, 0.0), float(mean.max()), -float(mean.min()))
        return mean

    def changes(self) -> events.Changes:
        """Return the record of the job's changes with this round added. Call it once all tensors have been read."""
        plan = self._state.plan
        layout = self._model.layout
        before = self._state.changes
        aliases = checked_aliases(plan, layout, before)
        untied = set()
        for name, start, stop in blocks(layout):
            was_sent = name in aliases and name not in self._vector.aliases
            if was_sent and not np.array_equal(self.read(name, start, stop), self.read(aliases[name], start, stop)):
                untied.add(name)
        peaks = {name: self.weight * peak for name, peak in self._peaks.items()}
        return changes_after(plan, layout, before, peaks, untied)
