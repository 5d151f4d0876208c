"""The regions whose marked size decides whether a scan is positive. The operator needs this without numpy."""

from __future__ import annotations

from fedward_protocol.classifier import MOST_SCORED_CLASSES
from fedward_protocol.plan import Plan
from fedward_protocol.scores.brats import is_brats


def sized_regions(plan: Plan) -> tuple[str, ...]:
    """Return the regions for which a job answers whether a scan has them. In BraTS, every patient is ill."""
    task = plan.model.built_in_task
    regions = plan.data.region_names
    if task is None or not task.has_regions or is_brats(regions) or len(regions) > MOST_SCORED_CLASSES:
        return ()
    return regions
