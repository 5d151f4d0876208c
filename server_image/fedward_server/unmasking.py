"""The aggregator's part in secure aggregation: it receives masked updates, and removes the masks from their sum."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from fedward_protocol import secure_aggregation as secagg
from fedward_protocol.encodings.updates import open_update
from fedward_protocol.normalisation import is_variance
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import TensorFile, Values, blocks
from fedward_protocol.tied_tensors import read_aliases, unsent_aliases
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.compaction import changes_after, checked_aliases
from fedward_server.state import Masking

Step = pb.MaskingStep

_MIN_SHARE_IN_USE = 2**-17
"""With less of the integers' range, a tensor's mean would be rounded by over 0.05 % of its largest value."""


class UnmaskedMean:
    """The weighted mean of masked updates, computed block by block.

    Args:
        masking: what the sites posted in the round.
        arrived: the masked updates, with their files.
        model: the round's global model.
        digest: the SHA-256 of `model`.

    Raises:
        RefusedError: SECURE_AGGREGATION_FAILED, a site has posted wrong shares or another model's masks, or the
            weights are too small for their cap.
    """

    def __init__(
        self,
        plan: Plan,
        masking: Masking,
        arrived: Sequence[tuple[events.UpdateArrived, Path]],
        model: TensorFile,
        digest: bytes,
    ) -> None:
        self._plan = plan
        self._masking = masking
        self._model = model
        self._peaks: dict[str, float] = {}
        self._files = [open_update(path, model.layout, "fp32") for _, path in arrived]
        ranges = masking.exponents(model, plan)
        compaction = masking.compaction(model.layout, plan, ranges)
        self._numbers = secagg.FixedPoint(
            plan, model.layout.encoded("fp32"), ranges, is_adaptive=masking.is_adaptive, compaction=compaction
        )
        tied = {alias: name for alias, name in read_aliases(model.layout).items() if alias in compaction.tied}
        self._aliases = unsent_aliases(model.layout, plan.model) | tied
        first = arrived[0][0]
        self._spans = secagg.sent_spans(plan, model.layout, first.round) if masking.is_adaptive else {}
        context = secagg.round_context(plan, first.attempt, first.round, masking.repeat)
        shared = secagg.update_context(context, digest, ranges, is_adaptive=masking.is_adaptive, compaction=compaction)
        try:
            self._masks = _masks_of_sum(plan, masking, {update.site for update, _ in arrived}, context, shared)
        except (ValueError, KeyError) as error:
            raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, f"a site posted wrong shares: {error}") from error
        updates = [update for update, _ in arrived]
        if masking.is_adaptive:
            weight = secagg.sum_weights((each.masking.weight for each in updates if each.masking), self._masks)
        else:
            weight = self._fixed_weight(plan, updates)
        if weight is None:
            raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, "the masks do not cancel out")
        self.weight = weight
        """The sum of the sites' weights."""

    def _fixed_weight(self, plan: Plan, updates: Sequence[events.UpdateArrived]) -> float | None:
        """Return the sum of the weights in the fixed encoding; None if the masks do not cancel out."""
        samples = self._sum_of([update.masked_samples for update in updates], 0)
        if not 0 < samples <= (plan.weight_cap or 0) * len(updates):
            return None
        weight = float(samples)
        if self._numbers.weight_word is not None:
            total = self._sum_of([update.masked_weight for update in updates], self._numbers.weight_word)
            weight = self._numbers.decode_weight(total)
        # A begun job goes on if its large sites miss a round.
        least_share = _MIN_SHARE_IN_USE if updates[0].round == 1 else 0
        if self._numbers.share_in_use(weight) <= least_share:
            detail = (
                f"the sites have far fewer cases than the cap of {plan.weight_cap}, so rounding would spoil "
                "their sum; start a new job whose training.weightCap is about the largest site's number of cases"
            )
            raise RefusedError(Reason.SECURE_AGGREGATION_FAILED, detail)
        return weight

    def _sum_of(self, masked: Sequence[int], index: int) -> int:
        """Return the unmasked sum of one word of each site, which has this index in their vectors."""
        total = np.array(masked, np.uint32).sum(dtype=np.uint32, keepdims=True)
        return int(secagg.apply_masks(self._masks, total, index)[0])

    def read(self, name: str, start: int, stop: int) -> Values:
        """Return the mean of elements start…stop of a tensor."""
        # Only some stored updates of an open round hold an alias, so its masks do not cancel out.
        name = self._aliases.get(name, name)
        compaction = self._numbers.compaction
        if name in compaction.unchanged:
            return np.zeros(stop - start, np.float32)
        total = np.zeros(stop - start, np.uint32)
        for file in self._files:
            total += file.read(name, start, stop).view(np.uint32)
        secagg.apply_masks(self._masks, total, self._numbers.word(name, start), is_narrow=name in compaction.narrow)
        mean = secagg.within_span(self._numbers.decode(name, total, self.weight), start, self._spans.get(name))
        if is_variance(name):
            # Rounding must not take a variance of nearly zero below it, where batch normalisation gives NaN.
            lowest = -self._model.read(name, start, stop)
            largest_error = self._numbers.decode(name, secagg.word(len(self._files)), self.weight)
            np.maximum(mean, lowest, out=mean, where=mean > lowest - largest_error)
        self._peaks[name] = max(self._peaks.get(name, 0.0), float(mean.max()), -float(mean.min()))
        return mean

    def changes(self) -> events.Changes | None:
        """Return the record of the job's changes with this round added. Call it once all tensors have been read."""
        if not self._masking.is_adaptive:
            return None
        layout = self._model.layout
        before = self._masking.changes
        aliases = checked_aliases(self._plan, layout, before)
        untied = set()
        for name, start, stop in blocks(layout):
            was_sent = name in aliases and name not in self._aliases
            if was_sent and not np.array_equal(self.read(name, start, stop), self.read(aliases[name], start, stop)):
                untied.add(name)
        peaks = {name: self.weight * self._peaks.get(self._aliases.get(name, name), 0.0) for name in layout.offsets}
        return changes_after(self._plan, layout, before, peaks, untied)


def _masks_of_sum(plan: Plan, masking: Masking, arrived: set[str], context: bytes, shared: bytes) -> list[secagg.Mask]:
    """Return the masks whose addition unmasks the sum of the updates from the sites in `arrived`.

    They are derived from the revealed secret shares: of the self-mask's seed for a site with an update, and of the
    pairwise key for a site that dropped out.
    """
    keys = {
        site: pb.MaskingKeys.FromString(post).mask_key for site, post in masking.received(Step.ADVERTISE_KEYS).items()
    }
    revealed = {
        plan.sites.index(site): pb.Shares.FromString(post).shares
        for site, post in sorted(masking.received(Step.UNMASK).items())[: plan.rounds.quorum]
    }
    masks = []
    for site in masking.received(Step.SHARE_KEYS):
        secret = secagg.combine({place: shares[site] for place, shares in revealed.items()})
        if site in arrived:
            masks.append(secagg.Mask(secagg.derive(secret, context), is_negative=True))
        else:  # what the site would have added cancels out what the others have added for it
            masks += secagg.pairwise(site, secret, {other: keys[other] for other in arrived}, shared)
    return masks
