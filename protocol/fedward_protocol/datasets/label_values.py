"""Give regions the values that their labels have in a data set, so that predictions look like its label maps."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Mapping, Sequence

from fedward_protocol.datasets.labels import label_name


def matching_labels(names: Sequence[str], declared: Collection[str]) -> set[str]:
    """Return the labels of a data set that these names stand for: the same name, or else its synonyms."""
    others = {label_name(name) for name in names if name not in declared}
    return {label for label in declared if label in names or label_name(label) in others}


def paint_regions(regions: Mapping[str, Sequence[str]], labels: Mapping[str, int]) -> dict[str, int]:
    """Return a value for each region, in painting order: a region comes before those that lie inside it.

    A region gets the lowest value among its labels that no later region covers, or else an unused value.

    Args:
        regions: the names of each region's labels, of which the data set has at least one.
        labels: the data set's values by name, in its own painting order.
    """
    declared = list(labels.values())
    positions = {}
    for region, names in regions.items():
        wanted = matching_labels(names, labels)
        positions[region] = [index for index, name in enumerate(labels) if name in wanted]

    def depth(region: str) -> tuple[int, int, str]:
        return -len(positions[region]), positions[region][0], region

    spare = (value for value in itertools.count(1) if value not in declared)
    covered: set[int] = set()
    values = {}
    for region in sorted(regions, key=depth, reverse=True):
        visible = {declared[index] for index in positions[region]} - covered
        values[region] = min(visible) if visible else next(spare)
        covered |= visible
    return dict(reversed(values.items()))
