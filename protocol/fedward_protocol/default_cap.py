"""The cap on a site's weight that secure aggregation applies if a job sets none, and the warning about it.

Training programs import this module, so it is kept apart from the cryptography of secure aggregation.
"""

from __future__ import annotations

from fedward_protocol.advice import Advice
from fedward_protocol.plan import Plan

MOST_SAMPLES = 1024
"""The most training cases with which a site is weighted, if the plan has no `weightCap`."""

WEIGHT_CAPPED = "WeightCapped"
CAPPED_WARNING = Advice(
    f"secure aggregation counts no site for more than {MOST_SAMPLES:,} training cases, so a larger site had less "
    "weight than it would have without secure aggregation",
    "set training.weightCap to about the largest site's number of cases",
)


def is_capped_by_default(plan: Plan, samples: int) -> bool:
    """Return whether secure aggregation gives a site with these samples less weight than plain aggregation would."""
    rule = plan.aggregation
    if not rule.is_secure or plan.training.weight_cap:
        return False
    return rule.weight_of(samples) > rule.weight_of(MOST_SAMPLES)
