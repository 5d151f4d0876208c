"""Refuse a training without any finding."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from fedward_autoconfig.segmentation.resolution import trained_labels
from fedward_autoconfig.spec.draft import show_names
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.plan import Data


def lack_of_findings(sites: Collection[str], statistics: Mapping[str, Statistics], data: Data) -> str:
    """Return why these training sites have nothing to learn from; "" if one of them may have a region of the job.

    A count that a site withholds is unknown, and so are those of a site without statistics.
    """
    if data.targets or data.is_unlabelled or data.format == "files":
        return ""  # such a job does not learn from these masks
    if not all(site in statistics for site in sites):
        return ""
    labels = [label for site in sites for label in trained_labels(data.regions, statistics[site])]
    labels = [label for label in labels if label.name != "ignore"]
    if not labels or any(label.cases != 0 for label in labels):
        return ""
    names = show_names(dict.fromkeys(label.name for label in labels))
    return (
        f"no case at {show_names(sites)} has {names}, so there is nothing to learn; add a training site with "
        "findings, or check that the masks are the right files"
    )
