"""Tell organs that touch from labels that overlap. Contours that were drawn one by one often share a few voxels."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import cache
from itertools import combinations

from fedward_imaging.datasets.cases import Labels
from fedward_imaging.datasets.checking.scans import Scan
from fedward_imaging.datasets.checking.shades import count_values, distinct_values
from fedward_imaging.datasets.regions import share_values

_MAX_OVERLAP = 0.2
"""Labels only touch if they share at most this fraction of the smaller one. A tumour lies mostly in its organ."""


def have_overlap(scan: Scan, names: Collection[str]) -> bool:
    """Return whether some of these labels share more voxels than they would by touching."""
    legend = {name: values for name, values in without_contacts(scan, names).items() if name in names}
    if not share_values(legend):
        return False
    present = distinct_values(scan.labels)
    return share_values({name: values & present for name, values in legend.items()})


def without_contacts(scan: Scan, names: Iterable[str]) -> Labels:
    """Return a scan's values by label, with the voxels that two touching labels share given only to the smaller label.

    Only the labels in `names` are compared. Labels that overlap substantially keep their shared voxels.
    """
    chosen = {name: scan.legend[name] for name in sorted(names) if name in scan.legend}
    if not share_values(chosen):
        return scan.legend
    counts = count_values(scan.labels)

    @cache
    def size(values: frozenset[int]) -> int:
        return sum(counts.get(value, 0) for value in values)

    legend = dict(scan.legend)
    for smaller, larger in combinations(sorted(chosen, key=lambda name: size(chosen[name])), 2):
        shared = chosen[smaller] & chosen[larger]
        if 0 < size(shared) <= _MAX_OVERLAP * size(chosen[smaller]):
            legend[larger] -= shared
    return legend
