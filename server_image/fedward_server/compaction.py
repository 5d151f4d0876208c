"""Choose the compaction of a round's masked updates from the sums of the earlier rounds.

The choice uses nothing about a single site. The gateways check it, and a round that it does not fit is sent in full.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence

from fedward_protocol.encodings.updates import unshared_tensors
from fedward_protocol.narrow_words import has_narrow_words
from fedward_protocol.plan import Plan
from fedward_protocol.privacy import shared_noise
from fedward_protocol.secure_aggregation import (
    FULL,
    MAX_NARROWING,
    Compaction,
    can_be_narrow,
    can_be_unchanged,
    reference_weight,
)
from fedward_protocol.tensors import Layout
from fedward_protocol.tied_tensors import shared_aliases, unsent_aliases
from fedward_server.events import Changes

_HEADROOM = 16
"""One of n sites may add this many times the last sum's largest value, over √n.

Sites that change a tensor independently each add 1 / √n of it, and a site that outweighs all others adds all of it.
"""


def choose_compaction(plan: Plan, model: Layout, ranges: Sequence[int], changes: Changes | None) -> Compaction:
    """Return the compaction of a round whose full encoding has these `ranges`."""
    if shared_noise.settings_of(plan):
        return FULL
    tied = frozenset(checked_aliases(plan, model, changes))
    if changes is None:
        return Compaction(tied)

    unsent = tied | unshared_tensors(model, plan.model) | unsent_aliases(model, plan.model).keys()
    is_rounded = has_narrow_words(plan)
    unchanged = set()
    narrow = {}
    for spec, full, needed in zip(model.encoded("fp32").specs, ranges, changes.ranges, strict=True):
        if spec.name in unsent:
            continue
        if needed is None:
            if can_be_unchanged(plan, spec.name):
                unchanged.add(spec.name)
        elif is_rounded and can_be_narrow(spec) and needed <= full:
            narrow[spec.name] = min(full - needed, MAX_NARROWING)
    return Compaction(tied, frozenset(unchanged), narrow)


def checked_aliases(plan: Plan, model: Layout, changes: Changes | None) -> dict[str, str]:
    """Return the aliases of a program's model that have changed as their tensors have, in every round so far."""
    left_out = unshared_tensors(model, plan.model) | unsent_aliases(model, plan.model).keys()
    if changes is not None:
        left_out |= set(changes.untied)
    return {alias: name for alias, name in shared_aliases(model, plan.model).items() if alias not in left_out}


def changes_after(
    plan: Plan, model: Layout, before: Changes | None, peaks: Mapping[str, float], untied: Collection[str]
) -> Changes:
    """Add a round to the record of a job's changes. `peaks` has the largest magnitudes in its weighted sum."""
    specs = model.encoded("fp32").specs
    if before is None:
        before = Changes(ranges=(None,) * len(specs))
    headroom = _HEADROOM / math.sqrt(len(plan.training_sites)) / reference_weight(plan)
    ranges = []
    for spec, earlier in zip(specs, before.ranges, strict=True):
        needed = earlier
        if peak := peaks.get(spec.name):
            needed = math.ceil(math.log2(peak * headroom))
            if earlier is not None:
                needed = max(needed, earlier - 1)  # one quiet round must not make the range too small for the next
        ranges.append(needed)
    return Changes(ranges=tuple(ranges), untied=tuple(sorted({*before.untied, *untied})))
