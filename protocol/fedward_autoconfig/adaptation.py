"""Choose whether each site adapts the delivered model to its own patients."""

from __future__ import annotations

from fedward_autoconfig.draft import Draft
from fedward_autoconfig.pool import Pool

_SHARE_OF_ROUNDS = 0.15
_FEWEST_ROUNDS = 15
"""A shorter job is a trial."""


def choose_adaptation(draft: Draft, pool: Pool) -> None:
    """Choose `training.adaptationRounds`. Its gain was measured for slice networks at quick effort."""
    is_private = draft.has_noise or draft.get("evaluation.noise") is not None
    if is_private or draft.has_sites_of_0_3 or draft.get("model.local") or len(pool.sites) < 2:
        return
    rounds = draft.get("rounds.count")
    if draft.is_quick and draft.has_slice_network and rounds >= _FEWEST_ROUNDS:
        reason = "each site then trains its own copy, and keeps it if its validation patients score higher"
        draft.choose("training.adaptationRounds", min(round(_SHARE_OF_ROUNDS * rounds), 1000), reason)
