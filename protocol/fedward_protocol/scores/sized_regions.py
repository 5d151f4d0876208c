"""The regions whose marked size decides whether a scan is positive. The operator needs this without numpy."""

from __future__ import annotations

from fedward_protocol.classifier import MOST_SCORED_CLASSES
from fedward_protocol.plan import Plan
from fedward_protocol.scores.brats import is_brats

ANY_FINDING = "_any"
"""The union of several regions, in the names of sums. No region's name begins with an underscore."""
_OF_PATIENTS = "_patients."


def sized_regions(plan: Plan) -> tuple[str, ...]:
    """Return the names of all histograms of marked sizes that a job has.

    They are those of its regions, of the union of several, and of each of these with one size for each patient.
    """
    regions = regions_with_smallest_size(plan)
    of_scans = (*regions, ANY_FINDING) if len(regions) > 1 else regions
    names = (*of_scans, *map(of_patients, of_scans))
    return names if len(names) <= MOST_SCORED_CLASSES else regions


def of_patients(region: str) -> str:
    """Return the name of a region's histogram that has the largest marked size of each patient."""
    return _OF_PATIENTS + region


def is_single_region(name: str) -> bool:
    """Return whether one of the `sized_regions` counts the scans of a single region."""
    return not name.startswith((ANY_FINDING, _OF_PATIENTS))


def regions_with_smallest_size(plan: Plan) -> tuple[str, ...]:
    """Return the regions for which a job answers whether a scan has them. In BraTS, every patient is ill."""
    task = plan.model.built_in_task
    regions = plan.data.region_names
    if task is None or not task.has_regions or is_brats(regions) or len(regions) > MOST_SCORED_CLASSES:
        return ()
    return regions
