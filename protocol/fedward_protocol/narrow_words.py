"""Which masked jobs send words of 16 bits. The operator's estimates ask that too, so this module needs no NumPy."""

from __future__ import annotations

from fedward_protocol.classifier import has_exact_head
from fedward_protocol.plan import Plan
from fedward_protocol.privacy import shared_noise

MAX_SITES = 32
"""The sites divide a word's range among them, so the rounding error of their mean grows with their number."""


def has_narrow_words(plan: Plan) -> bool:
    """Return whether a masked job sends words of 16 bits from its second round on."""
    if plan.transport.encoding != "int8" or len(plan.training_sites) > MAX_SITES:
        return False
    # An exact head sums gradients that cancel out, so their sum says nothing about the range of its parts.
    return not has_exact_head(plan) and shared_noise.settings_of(plan) is None
